"""`coordctl backup` on data directories: reading a stopped node's, and restoring into one."""

import json
import os
import shutil
import stat
from contextlib import closing
from pathlib import Path

import pytest

from coord.cli.backup_file import read_backup
from coord.core.commands import PutGroup
from coord.core.state import GroupSpec, Settings, State
from coord.engine.bootstrap import create_data_dir
from coord.engine.storage.journal import Journal
from coord.engine.stored_log import COMMAND
from coord.system import SystemDisk, SystemRandomSource
from coord.wire.commands import encode_command
from coord.wire.states import encode_state
from tests.support.cli.restore import write_new_config

DATA = Path("data/n1")
JOURNAL = DATA / "journal-0000000001"
FILE = Path("one.backup")
OWNER = (4321, 8765)


def create_groups(*names, raft_term=2, spec=GroupSpec()):
    """Appends to the journal, with one write per group."""
    with closing(SystemDisk(DATA)) as disk:
        journal = Journal(disk)
        journal.open()
        for name in names:
            command = encode_command(PutGroup(request_id=name, name=name, spec=spec))
            journal.add(COMMAND + command, journal[-1][1] + 1, raft_term)
            journal.sync()


def contents(directory=DATA):
    return {path.name: path.read_bytes() for path in directory.iterdir() if path.is_file()}


def flip(file, offset):
    data = bytearray(file.read_bytes())
    data[offset] ^= 1
    file.write_bytes(data)


@pytest.fixture(autouse=True)
def stopped_node(clean_environment):
    """A snapshot at index 10, followed by two entries."""
    settings = Settings(cluster_id="shop-1", epoch=3, lease_max_ms=5000)
    stored = encode_state(State(settings=settings, applied=10))
    with closing(SystemDisk(DATA)) as disk:
        rng = SystemRandomSource()
        create_data_dir(disk, rng, cluster_id="shop-1", node="n1", index=10, state=stored)
    create_groups("a", "b")


@pytest.fixture
def save(coordctl):
    return lambda directory=DATA, file=FILE: coordctl(
        "backup", "save", str(file), "--data-dir", str(directory)
    )


@pytest.fixture
def restore(coordctl, save):
    save()

    def run(*options, cluster_id="shop-2"):
        config = write_new_config(cluster_id)
        return coordctl("backup", "restore", str(FILE), "--config", config, "--yes", *options)

    return run


def test_the_snapshot_and_every_later_entry_are_saved(save):
    assert "may be stale" in save().stderr
    header, state = read_backup(FILE)
    assert (sorted(state.groups), header["applied_index"]) == (["a", "b"], 12)


def test_torn_writes_are_ignored_and_not_repaired(save):
    JOURNAL.write_bytes(JOURNAL.read_bytes()[:-3])
    (DATA / "journal-0000000002").write_bytes(b"\x89c")
    (DATA / "lock").unlink()
    before = contents()
    assert save().exit_code == 0
    assert list(read_backup(FILE)[1].groups) == ["a"]
    assert contents() == before


@pytest.mark.parametrize(
    ("damage", "message"),
    [
        (lambda: flip(JOURNAL, 70), "the journal is damaged"),
        (lambda: flip(DATA / "snapshot", 60), "snapshot is damaged"),
        (JOURNAL.unlink, "lost its journal"),
        ((DATA / "snapshot").unlink, "snapshot of the earlier entries is missing"),
        ((DATA / "diverged").touch, "differs from that of the other nodes"),
    ],
)
def test_damaged_data_gives_no_backup(save, damage, message):
    damage()
    result = save()
    assert (result.exit_code, FILE.exists()) == (1, False)
    assert message in result.stderr
    assert "Use another node's data directory" in result.stderr


def test_a_running_node_is_neither_read_nor_replaced(save, restore):
    with closing(SystemDisk(DATA)) as disk:
        disk.lock()
        before = contents()
        assert "use --stale" in save(file="two.backup").stderr
        assert "in use by process" in restore("--move-aside").stderr
        assert contents() == before


def test_wrong_paths_are_explained(save):
    assert f"one of these: {DATA}" in save(DATA.parent).stderr
    assert "No such file" in save("nowhere").stderr
    assert not Path("nowhere").exists()
    assert "inside the data directory" in save(file=DATA / FILE).stderr


def test_restore_accepts_the_root_of_a_volume(restore):
    shutil.rmtree(DATA)
    (DATA / "lost+found").mkdir(parents=True)
    assert restore().exit_code == 0


def test_restore_writes_no_node_if_one_directory_is_not_empty(restore):
    assert "--move-aside" in restore("--node", "n2", "--node", "n1").stderr
    assert not Path("data/n2").exists()


@pytest.mark.parametrize("interrupted", [False, True])
def test_old_data_is_kept_and_can_be_read(restore, save, interrupted):
    create_groups("c")
    before = contents()
    del before["lock"]
    if interrupted:
        (DATA / "replaced-incomplete").mkdir()
        (DATA / "identity").rename(DATA / "replaced-incomplete/identity")
    assert "goes further (log index 13)" in " ".join(restore("--move-aside").stderr.split())
    assert restore("--move-aside").exit_code == 0
    assert contents(DATA / "replaced-1") == before
    assert save(DATA / "replaced-1", "two.backup").exit_code == 0


def test_damaged_data_is_moved_aside(restore):
    flip(JOURNAL, 70)
    result = restore("--move-aside")
    assert result.exit_code == 0
    assert "node n1 cannot be read" in result.stderr


def test_a_second_restore_cannot_repeat_the_terms_of_the_first(restore):
    assert restore("--move-aside", "--epoch", "9").exit_code == 0
    create_groups("c")
    assert "has already run" in restore("--move-aside", "--epoch", "9").stderr
    assert "--epoch 10" in restore("--move-aside", "--epoch", "9", cluster_id="shop-3").stderr


def test_the_wait_covers_a_lease_limit_that_was_raised_after_the_backup(restore):
    assert json.loads(restore("--move-aside", "-o", "json").stdout)["quiet_ms"] > 60_000


def test_a_restore_is_refused_if_the_old_data_allowed_longer_leases(restore):
    shutil.rmtree(DATA)
    settings = Settings(cluster_id="shop-1", epoch=3, lease_max_ms=300_000)
    stored = encode_state(State(settings=settings, applied=20))
    with closing(SystemDisk(DATA)) as disk:
        rng = SystemRandomSource()
        create_data_dir(disk, rng, cluster_id="shop-1", node="n1", index=20, state=stored)
    before = contents()
    result = restore("--move-aside")
    assert result.exit_code == 2
    assert 'lease_max = "5m"' in " ".join(result.stderr.split())
    assert contents().keys() == before.keys()
    assert not Path("data/n2").exists()


@pytest.mark.needs("root")
def test_root_restores_for_the_owner_of_the_storage_directory(restore):
    os.chown("data", *OWNER)
    Path("data/n2/lost+found").mkdir(parents=True)
    assert restore("--move-aside").exit_code == 0
    for directory in Path("data").iterdir():
        for path in (directory, *(directory / name for name in contents(directory))):
            status = path.stat()
            assert (status.st_uid, status.st_gid) == OWNER, path
            assert stat.S_IMODE(status.st_mode) == (0o700 if path.is_dir() else 0o600), path
    assert Path("data/n2/lost+found").stat().st_uid == 0


def test_a_wait_that_only_one_machine_can_see_has_to_be_shared(restore, save):
    create_groups("late", spec=GroupSpec(failsafe_ms=3_600_000))
    refused = restore("--move-aside", "--node", "n1")
    assert refused.exit_code == 2
    assert "--old-data old.backup" in " ".join(refused.stderr.split())

    save(file="old.backup")
    options = ("--move-aside", "--epoch", "9", "--old-data", "old.backup", "-o", "json")
    for node in ("n1", "n1", "n2"):  # An attempt may be repeated.
        summary = json.loads(restore(*options, "--node", node).stdout)
        assert summary["failsafe_wait_ms"] == {"late": 3_636_000}
        assert "--old-data old.backup" in summary["next"][0]
    assert contents()["snapshot"] == contents(Path("data/n2"))["snapshot"]


def test_a_restore_of_all_nodes_uses_their_old_data(restore):
    create_groups("late", spec=GroupSpec(failsafe_ms=3_600_000))
    assert "late, once it is created, waits 1 h" in restore("--move-aside").stdout


def test_the_default_epoch_is_above_an_earlier_restore_whatever_the_clock_says(restore):
    assert restore("--move-aside", "--epoch", "8000000").exit_code == 0
    again = restore("--move-aside", "-o", "json", cluster_id="shop-3")
    assert json.loads(again.stdout)["epoch"] == 8_000_001


@pytest.mark.parametrize("source", ["new id", "moved data"])
def test_the_epoch_is_above_one_that_only_an_id_shows(restore, source):
    cluster_id = "shop-r8000000-2" if source == "new id" else "shop-3"
    if source == "moved data":
        (DATA / "replaced-1").mkdir()
        (DATA / "replaced-1/identity").write_text('{"cluster_id": "shop-r8000000"}')
    refused = restore("--move-aside", "--epoch", "8000000", cluster_id=cluster_id)
    assert "--epoch 8000001" in " ".join(refused.stderr.split())
    done = restore("--move-aside", "-o", "json", cluster_id=cluster_id)
    assert json.loads(done.stdout)["epoch"] == 8_000_001
