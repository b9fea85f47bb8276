"""Replacing a data directory: crashes at every step, disk layouts and retention."""

import asyncio
import itertools
import os
import shutil
import subprocess
import threading
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from coord.agent.databases.settings import Database, SynchronousMode
from coord.agent.databases.storage import files
from coord.agent.databases.storage.data_directory import (
    MYSQL,
    POSTGRES,
    DataDirectory,
    DataDirectoryLock,
)
from coord.errors import StorageError

SEGMENT = "pg_wal/000000010000000000000001"
DATABASE = ("global/pg_control", "base/1", SEGMENT, "pg_tblspc/7/PG_15_1/2")
OWN = ("postgresql.conf", "server.key", "log/today", "lost+found/9", "pg_backups/dump")


class Crash(BaseException):
    pass


@pytest.fixture(autouse=True)
def no_fsync(monkeypatch):
    monkeypatch.setattr(os, "fsync", lambda _: None)


@contextmanager
def crash_at(step):
    """Fails this change to the disk and all later ones. Yields a list that says whether it did."""
    calls, crashed = itertools.count(), []

    def failing(function):
        def call(*args, **kwargs):
            if next(calls) >= step:
                crashed.append(function)
                raise Crash
            return function(*args, **kwargs)

        return call

    with pytest.MonkeyPatch.context() as patch, suppress(Crash):
        for name in ("rename", "replace", "mkdir", "rmdir", "unlink", "symlink", "fchmod"):
            patch.setattr(os, name, failing(getattr(os, name)))
        yield crashed


def put(root, names, text):
    for name in names:
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)


def read(root, names=DATABASE):
    return {(root / name).read_text() for name in names}


def directory_at(data, layout=POSTGRES):
    unused = dict.fromkeys(("account", "role", "password", "host", "listen"), "")
    settings = Database(
        data=data, programs=data, port=0, synchronous_mode=SynchronousMode.ON, **unused
    )
    return DataDirectory(settings, layout)


class Member:
    """A data directory that is a link, with a WAL disk and a tablespace."""

    def __init__(self, root):
        self.root, self.data = root, root / "data"
        for name in ("disk/pg_tblspc", "wal", "space"):
            (root / name).mkdir(parents=True)
        self.data.symlink_to("disk")
        (self.data / "pg_wal").symlink_to("../wal")
        (self.data / "pg_tblspc/7").symlink_to(root / "space")
        put(self.data, ["PG_VERSION"], "15")
        put(self.data, DATABASE, "old")
        put(self.data, OWN, "own")
        put(root, ["space/PG_14_1/2", "wal/notes"], "own")
        self.directory = directory_at(self.data)

    async def clone(self, text="new", expendable=False):
        new = await self.directory.stage(expendable=expendable)
        space = await self.directory.stage_external(self.root / "space", "pg_tblspc/7", ["PG_15_1"])
        (new / "pg_tblspc").mkdir()
        (new / "pg_tblspc/7").symlink_to(space)
        put(new, ["PG_VERSION"], "15")
        put(new, (*DATABASE, "postgresql.conf", "server.key", "pg_hba.conf"), text)
        await self.directory.install("test", expendable=expendable)

    async def rewind(self):
        target = await self.directory.check_out()
        assert not any((target / name).exists() for name in OWN)
        put(target, (*DATABASE, "postgresql.conf"), "rewound")
        await self.directory.check_in()

    def set_aside(self):
        return sorted(path.parent for path in self.root.rglob("replaced/*/global"))

    def check_layout(self):
        assert str(self.data.readlink()) == "disk"
        assert str((self.data / "pg_wal").readlink()) == "../wal"
        assert read(self.data, OWN) == read(self.root, ["space/PG_14_1/2", "wal/notes"]) == {"own"}
        if not self.directory.is_empty():
            assert (self.data / "pg_tblspc/7").resolve() == self.root / "space"


@pytest.fixture
def member(tmp_path):
    return Member(tmp_path)


@pytest.fixture(params=["beside", "inside"])
def work_directory(request, monkeypatch):
    """Inside: the parent is unwritable, which for root has to be simulated."""
    if request.param == "inside":
        access = os.access
        monkeypatch.setattr(os, "access", lambda path, mode: mode != os.W_OK and access(path, mode))


async def crashes(tmp_path, operation):
    """Yields a recovered member for each step at which the operation can crash."""
    for step in itertools.count():
        member = Member(tmp_path / str(step))
        with crash_at(step) as crashed:
            await operation(member)
        if (member.data / POSTGRES.marker).exists():
            assert len(read(member.data)) == 1, "a mixture could be started"
        member.directory = directory_at(member.data)
        with crash_at(step % 11):
            await member.directory.recover()
        await member.directory.recover()
        member.check_layout()
        yield member
        if not crashed:
            return


@pytest.mark.slow
async def test_clone_survives_a_crash_at_every_step(tmp_path, work_directory):
    outcomes = set()
    async for member in crashes(tmp_path, Member.clone):
        outcomes |= read(member.data)
        if read(member.data) == {"old"}:
            if not member.directory.staged():
                assert not list(member.root.rglob("new"))
                continue
            await member.clone()
        assert read(member.data, (*DATABASE, "pg_hba.conf")) == {"new"}
        assert [read(path) for path in member.set_aside()] == [{"old"}]
        assert not list(member.root.rglob("new"))
    assert outcomes == {"old", "new"}


@pytest.mark.slow
async def test_rewind_survives_a_crash_at_every_step(tmp_path, work_directory):
    outcomes = set()
    async for member in crashes(tmp_path, Member.rewind):
        if member.directory.is_empty():
            await member.clone()
            assert ["rewound" in read(path) for path in member.set_aside()] == [True]
        [text] = read(member.data)
        outcomes.add(text)
    assert outcomes == {"old", "rewound", "new"}


async def test_unchanged_data_come_back_from_a_failed_rewind(member):
    await member.directory.check_out()
    await member.directory.recover()
    assert read(member.data) == {"old"}


@pytest.mark.slow
async def test_data_that_may_be_unique_are_never_deleted(member):
    for text in "abc":
        await member.clone(text)
    with pytest.raises(StorageError, match=r"keep_replaced.*0001-data"):
        await member.clone("d")
    for text in "def":
        await member.clone(text, expendable=True)
    assert [read(path) for path in member.set_aside()] == [{"old"}, {"a"}, {"b"}, {"e"}]
    assert len(list(member.root.glob("wal.coord/replaced/*"))) == 4
    shutil.rmtree(member.set_aside()[0])
    await member.clone("g")
    assert read(member.data) == {"g"}


async def test_a_damaged_record_protects_its_data(member):
    await member.clone("a", expendable=True)
    member.set_aside()[0].with_suffix(".json").write_text("{")
    await member.clone("b", expendable=True)
    assert read(member.set_aside()[0]) == {"old"}


async def test_without_free_space_only_expendable_data_is_deleted(member):
    await member.clone("a")
    await member.clone("b", expendable=True)
    with pytest.raises(StorageError, match=r"no space.*reinit --discard"):
        await member.directory.stage(2**60)
    assert read(member.data) == {"b"}
    assert [read(path) for path in member.set_aside()] == [{"old"}]


async def test_a_copy_that_filled_the_disk_waits_for_more_space(member, monkeypatch):
    new, free = await member.directory.stage(), 2 * files.FREE_BYTES_MIN
    put(new, ["huge"], "")
    monkeypatch.setattr(files, "free_bytes", lambda _: 0 if (new / "huge").exists() else free)
    await member.directory.discard_staged()
    with pytest.raises(StorageError, match="no space"):
        await member.clone()
    free *= 2
    await member.clone()


@pytest.mark.parametrize(("request_text", "kept"), [("", 2), ("discard", 1)])
async def test_reinit_is_done_once(member, request_text, kept):
    await member.clone("a")
    put(member.data, ["coord.reinit"], request_text)
    assert (member.data / "coord.reinit").exists()
    await member.clone()
    assert not (member.data / "coord.reinit").exists()
    assert len(member.set_aside()) == kept
    member.check_layout()


@pytest.mark.parametrize("rebooted", [False, True])
async def test_an_interrupted_rewind_that_seems_to_have_changed_nothing_counts_after_a_reboot(
    member, tmp_path, monkeypatch, rebooted
):
    """After a power loss, a file may have new contents and its old time."""
    await member.directory.check_out()
    if rebooted:
        (tmp_path / "boot_id").write_text("other")
        monkeypatch.setattr("coord.system.process.BOOT_ID", tmp_path / "boot_id")
    await member.directory.recover()
    assert (member.directory.is_empty(), len(member.set_aside())) == (rebooted, rebooted)


async def test_a_reinit_request_survives_a_rewind(member):
    put(member.data, ["coord.reinit"], "")
    (await member.directory.check_out() / "coord.reinit").unlink(missing_ok=True)
    await member.directory.check_in()
    assert (member.data / "coord.reinit").exists()


@pytest.mark.slow
async def test_wal_is_kept_once_for_any_number_of_failovers(member):
    for number in range(64):
        put(member.data, [SEGMENT], str(number // 2))
        await member.directory.keep_log([member.data / SEGMENT], "test", expendable=False)
    assert len(list(member.root.rglob("replaced/*-wal-*.json"))) == 32


@pytest.mark.parametrize("disk", ["wal", "disk"])
async def test_a_missing_disk_stops_the_replacement_before_the_copy(member, disk):
    (member.root / disk).rename(member.root / "unmounted")
    with pytest.raises(StorageError, match="mount its disk"):
        await member.directory.stage()


async def test_mysql_keeps_what_is_not_the_servers(tmp_path):
    data, logs = tmp_path / "data", tmp_path / "logs"
    own = ("data/my.cnf", "data/tls/key.pem", "data/backups/dump.sql", "logs/error.log")
    own += ("data/dump.sql.gz", "data/full/ibdata1", "data/full/backup-my.cnf")
    database = ("coord.database", "auto.cnf", "shop/t.ibd", "mysql/slow_log.CSV")
    put(tmp_path, own, "own")
    put(data, (*database, "errant/t.ibd", "../logs/bin.2"), "old")
    directory = directory_at(data, MYSQL)
    put(await directory.stage(), database, "new")
    put(await directory.stage_external(logs, only=["bin.*"]), ["bin.1"], "new")
    await directory.install("test")
    assert read(tmp_path, own) == {"own"}
    assert read(data, database) == {"new"}
    assert not (data / "errant").exists()
    assert sorted(os.listdir(logs)) == ["bin.1", "error.log"]


@pytest.mark.parametrize(
    ("name", "empty"),
    [("lost+found/1", True), ("server.crt", True), ("base/1", False), ("thesis.txt", False)],
)
def test_what_counts_as_empty(tmp_path, name, empty):
    put(tmp_path, [name], "")
    assert directory_at(tmp_path).is_empty() == empty


@pytest.mark.slow
async def test_leftovers_of_a_mysql_replacement(tmp_path):
    for step in itertools.count():
        root = tmp_path / str(step)
        put(root, ["data.last/coord.database"], "old")
        put(root, ["data.created/coord.database", "data.copying/copier/ibdata1"], "new")
        directory = directory_at(root / "data", MYSQL)
        with crash_at(step) as crashed:
            await directory.recover()
        await directory.recover()
        assert read(directory.staged(), ["coord.database"]) == {"new"}
        assert sorted(os.listdir(root)) == ["data", "data.coord", "data.last"]
        assert len(list(root.glob("data.coord/replaced/*.json"))) == 1
        if not crashed:
            break


async def test_a_leftover_clone_replaces_half_deleted_data(tmp_path):
    put(tmp_path / "data", ["base/1"], "old")
    put(tmp_path / "data.cloned", (*DATABASE, "standby.signal"), "new")
    await directory_at(tmp_path / "data").recover()
    assert read(tmp_path / "data") == {"new"}
    assert not (tmp_path / "data.cloned").exists()


async def test_a_slow_disk_does_not_block_the_event_loop(member, monkeypatch):
    threads = set()
    monkeypatch.setattr(os, "fsync", lambda _: threads.add(threading.current_thread()))
    await member.clone()
    await member.rewind()
    assert threads
    assert threading.current_thread() not in threads


async def test_recover_waits_for_the_work_of_a_cancelled_call(member, monkeypatch):
    entered, proceed = threading.Event(), threading.Event()
    monkeypatch.setattr(os, "fsync", lambda _: entered.is_set() or entered.set() or proceed.wait(9))
    call = asyncio.create_task(member.directory.check_out())
    await asyncio.to_thread(entered.wait)
    call.cancel()
    recovery = asyncio.create_task(member.directory.recover())
    done, _ = await asyncio.wait([recovery], timeout=0.1)
    proceed.set()
    await recovery
    assert not done
    assert read(member.data) == {"old"}


def test_one_agent_per_directory(member, work_directory):
    DataDirectoryLock(member.data, "pid").acquire()
    with pytest.raises(StorageError, match="another agent"):
        DataDirectoryLock(member.root / "disk", "pid").acquire()


def test_a_data_directory_is_refused_if_another_agent_or_server_uses_it(tmp_path: Path) -> None:
    data = tmp_path / "data"
    data.mkdir()
    pid_file = data / "postmaster.pid"
    other = subprocess.Popen(("sleep", "1000"), cwd=data)
    try:
        pid_file.write_text(f"{other.pid}\n{data}\n")
        with pytest.raises(StorageError, match=f"process {other.pid}"):
            DataDirectoryLock(data, pid_file.name).acquire()
    finally:
        other.kill()
        other.wait()
    # The pid has been reused by an unrelated process.
    pid_file.write_text(f"{os.getpid()}\n{data}\n")
    first = DataDirectoryLock(data, pid_file.name)
    first.acquire()
    first.acquire()
    with pytest.raises(StorageError, match="another agent manages"):
        DataDirectoryLock(data, pid_file.name).acquire()
