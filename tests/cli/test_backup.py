"""`coordctl backup`: file format, permissions, corruption checks and restore."""

import json
import os
import stat
import subprocess
import sys
from hashlib import sha256
from pathlib import Path

import pytest

from coord.api.v1 import admin_pb2
from coord.core.ids import GroupName
from coord.core.state import Group, Settings, State
from coord.wire.states import encode_state
from tests.support.cli.restore import write_new_config

FILE = Path("one.backup")


@pytest.fixture(autouse=True)
def state(node) -> bytes:
    name = GroupName("payments")
    settings = Settings(cluster_id="3f1c9a52", cluster_name="shop")
    groups = {name: Group(name=name)}
    stored = encode_state(State(settings=settings, highest_term=43, groups=groups))
    digest = sha256(stored).hexdigest()
    node.responses["Backup"] = admin_pb2.BackupResponse(state=stored, sha256=digest)
    return stored


def test_inspect_works_offline(coordctl) -> None:
    assert coordctl("backup", "save", str(FILE)).exit_code == 0
    result = coordctl("backup", "inspect", str(FILE), "-o", "json", "-e", "127.0.0.1:1")
    summary = json.loads(result.stdout)
    assert summary["cluster_name"] == "shop"
    assert summary["groups"] == ["payments"]
    assert summary["highest_term"] == 43
    assert summary["highest_term_text"] == "43"


def test_file_is_a_json_header_followed_by_the_state(coordctl, state) -> None:
    coordctl("backup", "save", str(FILE))
    header, _, stored = FILE.read_bytes().partition(b"\n")
    assert json.loads(header)["sha256"] == sha256(state).hexdigest()
    assert stored == state
    assert stat.S_IMODE(FILE.stat().st_mode) == 0o600
    assert [*Path().iterdir()] == [FILE]


@pytest.mark.slow
def test_a_backup_passes_through_standard_output_or_the_command_fails(coordctl, node) -> None:
    save = [Path(sys.executable).with_name("coordctl"), "-e", node.endpoint, "backup", "save"]
    done = subprocess.run([*save, "-", "-o", "json"], capture_output=True, check=True)
    assert coordctl("backup", "inspect", "-", input=done.stdout).exit_code == 0
    assert b"sha256" in done.stderr
    assert not [*Path().iterdir()]
    reader, writer = os.pipe()
    os.close(reader)
    with open(writer, "wb") as broken:
        assert subprocess.run([*save, "-"], stdout=broken).returncode == 1


def test_save_writes_into_a_named_pipe(coordctl, state) -> None:
    os.mkfifo(FILE)
    with open(os.open(FILE, os.O_RDONLY | os.O_NONBLOCK), "rb") as reader:
        assert coordctl("backup", "save", "--force", str(FILE)).exit_code == 0
        assert reader.read().endswith(state)
    assert FILE.is_fifo()


def test_save_keeps_a_link(coordctl, state) -> None:
    FILE.symlink_to("target")
    assert coordctl("backup", "save", str(FILE)).exit_code == 2
    assert coordctl("backup", "save", "--force", str(FILE)).exit_code == 0
    assert FILE.is_symlink()
    assert Path("target").read_bytes().endswith(state)


def test_save_overwrites_only_with_force(coordctl) -> None:
    FILE.write_text("old")
    assert coordctl("backup", "save", str(FILE)).exit_code == 2
    assert FILE.read_text() == "old"
    assert coordctl("backup", "save", str(FILE), "--force").exit_code == 0


@pytest.mark.parametrize(
    ("damage", "message"),
    [
        (lambda content: content[:-1], "is damaged"),
        (lambda content: content[:-1] + bytes([content[-1] ^ 1]), "is damaged"),
        (lambda content: b"PNG" + content, "is not a coord backup"),
        (lambda content: b"", "is not a coord backup"),
        (lambda content: b'{"format": "coord backup 1"}\n', "is not a coord backup"),
        (lambda content: b"[]\n", "is not a coord backup"),
    ],
)
def test_damaged_file_is_rejected(coordctl, damage, message) -> None:
    coordctl("backup", "save", str(FILE))
    FILE.write_bytes(damage(FILE.read_bytes()))
    result = coordctl("backup", "inspect", str(FILE))
    assert result.exit_code == 1
    assert message in result.stderr


def test_state_corrupted_in_transit_is_not_saved(coordctl, node) -> None:
    node.responses["Backup"] = admin_pb2.BackupResponse(state=b"x", sha256="0" * 64)
    assert coordctl("backup", "save", str(FILE)).exit_code == 1
    assert not FILE.exists()


def test_missing_directory_is_not_created(coordctl) -> None:
    assert coordctl("backup", "save", "nowhere/one.backup").exit_code == 2
    assert not Path("nowhere").exists()


def test_restore_writes_the_same_snapshot_for_every_node(coordctl) -> None:
    coordctl("backup", "save", str(FILE))
    restore = (
        "backup",
        "restore",
        str(FILE),
        "--config",
        write_new_config(),
        "--yes",
        "-o",
        "json",
    )
    first = json.loads(coordctl(*restore, "--node", "n1").stdout)
    assert [command.split()[-1] for command in first["next"]] == ["n2", "n3"]
    others = coordctl(*restore, "--epoch", str(first["epoch"]), "--node", "n2", "--node", "n3")
    assert others.exit_code == 0
    snapshots = {(Path("data") / node / "snapshot").read_bytes() for node in ("n1", "n2", "n3")}
    assert len(snapshots) == 1


def test_a_restore_asks_whether_the_old_cluster_is_stopped(coordctl) -> None:
    coordctl("backup", "save", str(FILE))
    result = coordctl("backup", "restore", str(FILE), "--config", write_new_config())
    assert result.exit_code == 1
    assert "permanently stopped" in result.stderr
    assert not Path("data").exists()


def test_restore_rejects_the_old_cluster_id_and_non_empty_directories(coordctl) -> None:
    coordctl("backup", "save", str(FILE))
    restore = ("backup", "restore", str(FILE), "--yes", "--config")
    same = coordctl(*restore, write_new_config("3f1c9a52"))
    assert same.exit_code == 2
    assert 'id = "3f1c9a52-2"' in same.stderr
    assert coordctl(*restore, write_new_config()).exit_code == 0
    repeated = coordctl(*restore, write_new_config())
    assert repeated.exit_code == 1
    assert "is not empty" in repeated.stderr
