"""A standby's relay log over several starts: under one agent, under the next, and after a reboot.

The driver and the files are real. No server runs, so the tests make its changes to the files.
"""

import asyncio
import threading
from dataclasses import replace
from unittest.mock import AsyncMock, Mock
from uuid import uuid4

import pytest

from coord.agent.databases.lineage.group_record import GroupState
from coord.agent.databases.mysql import driver
from coord.agent.databases.mysql.config.configuration import INIT_FILE, NAME
from coord.agent.databases.mysql.config.settings import Mariadb, Mysql
from coord.agent.databases.mysql.mariadb import MariadbDriver
from coord.agent.databases.mysql.mysql import MysqlDriver
from coord.agent.databases.mysql.replication import unsynced
from coord.agent.databases.mysql.replication.context import Source
from coord.agent.databases.mysql.server.state import UNPROVEN, ReplicaStatus, ServerState
from coord.agent.databases.replication.history import History
from coord.agent.databases.storage.flags import Flag
from coord.agent.databases.storage.layout import MYSQL, work_directories
from coord.agent.databases.storage.set_aside import SetAside
from coord.agent.settings import Identity
from coord.errors import StorageError
from coord.system import SystemClock
from tests.support.agent.mysql import mysql
from tests.support.agent.relay_logs import NEW, transaction

LOG = NEW + b"".join(map(transaction, (1, 2, 3)))
PRIMARY = History.mariadb("0-1-3")
BEHIND = History.mariadb("0-1-1")


class Standby:
    """A standby that has caught up once `begin` has returned."""

    def __init__(self, folder):
        self.data, self.boot_id = folder / "data", folder / "boot_id"
        self.index = self.data / "coord-relay.index"
        (self.data / "mysql").mkdir(parents=True)
        (self.data / NAME).write_text("shop")
        (self.data / INIT_FILE).touch()
        (self.data / Flag.BEHIND).touch()

    async def begin(self, kind=Mariadb, **keys):
        self.settings = mysql(self.data, kind, **keys)
        self.reboot()
        await self.start()
        await self.follow(PRIMARY)

    def keep_agent(self):
        """Only the server has ended."""

    def replace_agent(self):
        kind = MysqlDriver if isinstance(self.settings, Mysql) else MariadbDriver
        identity = Identity(group="shop", id="b", endpoints=("127.0.0.1:1",))
        self.driver = kind(identity, self.settings, Mock(), Mock(), SystemClock())
        self.context = self.driver._context
        self.context.server.query = AsyncMock(side_effect=self._set_note)

    def reboot(self):
        self.boot_id.write_text(str(uuid4()))
        self.replace_agent()

    async def _set_note(self, statement):
        self.is_unproven = f"CONCAT('{UNPROVEN}'" in statement

    async def start(self):
        """Sets `is_unproven`, which is what the server tells the other members."""
        await self.driver.prepare(Mock(term=0))
        await self._set_note((self.data / INIT_FILE).read_text())
        self.add_file(NEW)

    async def follow(self, received):
        """One cycle of the monitors while a primary runs."""
        self.context.tracker.observe(received, PRIMARY)
        self.context.tracker.marker.wait()
        await self.update()

    async def update(self):
        syncs = self.settings.sync_relay_log
        own = ServerState(unproven=self.is_unproven, syncs_relay_log=syncs, ack_active=True)
        await unsynced.update(self.context, own)

    def add_file(self, content):
        stored = (int(path.suffix[1:]) for path in self.data.glob("coord-relay.0*"))
        file = self.data / f"coord-relay.{max(stored, default=0) + 1:06}"
        file.write_bytes(content)
        with self.index.open("a") as index:
            index.write(f"./{file.name}\n")
        return file

    def receive(self, content=LOG):
        """Replaces the log as a change of source does, which deletes only the listed files."""
        for path in self.context.server.relay_log().files():
            path.unlink(missing_ok=True)
        self.index.write_text("")
        self.add_file(NEW)
        return self.add_file(content)

    def stored(self, folder=None):
        return {path.name: path.read_bytes() for path in (folder or self.data).glob("coord-relay*")}

    def copies(self, *, expendable=False):
        entries = SetAside(self.settings, work_directories(self.data, MYSQL)).entries()
        return [self.stored(one.paths[0]) for one in entries if one.expendable == expendable]

    async def replay(self):
        """Returns what MariaDB is made to apply after a start."""
        control = self.context.control
        status = {"Relay_Log_File": self.index.read_text().split()[0][2:], "Relay_Log_Pos": 4}
        control.server.query_each = AsyncMock(return_value=[[status], [{"applied": ""}]])
        control.read = AsyncMock(return_value=ServerState(writer="2"))
        control.execute, control.wait_applied = AsyncMock(), AsyncMock()
        await control._replay_relay_log()
        return control.wait_applied.await_args and control.wait_applied.await_args.args[0]


@pytest.fixture
def standby(tmp_path, monkeypatch):
    monkeypatch.setattr("coord.system.process.BOOT_ID", tmp_path / "boot_id")
    monkeypatch.setattr("os.fsync", Mock())  # A start has dozens, and no test cuts the power.
    monkeypatch.setattr(driver, "DataDirectoryLock", Mock())
    monkeypatch.setattr(driver.Startup, "run", AsyncMock())
    monkeypatch.setattr(driver.SemisyncDriver, "_require_port", AsyncMock())
    monkeypatch.setattr(driver.SemisyncDriver, "_start_server_tasks", Mock())
    return Standby(tmp_path)


def overwrite(file, offset, length):
    with file.open("r+b") as opened:
        opened.seek(offset)
        opened.write(bytes(length))


DAMAGE = {
    "middle": lambda file: overwrite(file, len(NEW + transaction(1)) + 50, 100),
    "header": lambda file: overwrite(file, 0, 4),
    "missing": lambda file: file.unlink(),
    "empty index": lambda file: file.with_suffix(".index").write_text(""),
    "zeros in the index": lambda file: overwrite(file.with_suffix(".index"), 0, 30),
}
RESTARTS = (Standby.keep_agent, Standby.replace_agent, Standby.reboot)
each_restart = pytest.mark.parametrize("restart", RESTARTS)


@each_restart
@pytest.mark.parametrize("damage", DAMAGE)
async def test_damage_counts_until_the_standby_has_caught_up_also_if_the_repair_hides_it(
    standby, damage, restart
):
    await standby.begin()
    DAMAGE[damage](standby.receive())
    found = standby.stored()
    for step in (restart, *RESTARTS):
        step(standby)
        await standby.start()
        assert standby.is_unproven
        await standby.follow(BEHIND)
        assert standby.is_unproven
        assert standby.copies() == [found]
        assert len(standby.copies(expendable=True)) <= 1


@each_restart
@pytest.mark.parametrize("kind", [Mariadb, Mysql])
@pytest.mark.parametrize("damage", DAMAGE)
async def test_the_same_damage_a_second_time_counts_again_and_gets_its_own_copy(
    standby, damage, kind, restart
):
    await standby.begin(kind)
    found = []
    for number in (4, 5):
        DAMAGE[damage](standby.receive(LOG + transaction(number)))
        found.append(standby.stored())
        restart(standby)
        await standby.start()
        assert standby.is_unproven
        standby.receive()
        await standby.follow(PRIMARY)
        assert not standby.is_unproven
    # Without its file, the second log is the same as the first.
    assert standby.copies() == found[: 1 if damage == "missing" else 2]
    standby.reboot()
    await standby.start()
    assert not standby.is_unproven


@each_restart
@pytest.mark.parametrize("end", [transaction(4)[:100], transaction(4)[:-8] + bytes(8)], ids=len)
async def test_zeros_at_the_end_are_harmless_only_after_a_reboot(standby, restart, end):
    await standby.begin()
    standby.receive(LOG + end)
    is_damage = end.endswith(bytes(8)) and restart is not Standby.reboot
    for _ in range(2):
        restart(standby)
        await standby.start()
        assert (standby.is_unproven, len(standby.copies())) == (is_damage, is_damage)
        assert await standby.replay() == PRIMARY


@each_restart
async def test_an_unsynced_log_is_suspect_after_each_reboot_and_only_then(standby, restart):
    await standby.begin(sync_relay_log=False)
    for _ in range(2):
        standby.receive()
        restart(standby)
        await standby.start()
        assert standby.is_unproven == (restart is Standby.reboot)
        await standby.follow(PRIMARY)
        assert not standby.is_unproven
    assert standby.copies() == []


async def test_power_cuts_that_damage_an_unsynced_log_leave_only_one_copy(standby):
    await standby.begin(sync_relay_log=False)
    for number in (4, 5):
        DAMAGE["middle"](standby.receive(LOG + transaction(number)))
        found = standby.stored()
        standby.reboot()
        await standby.start()
        assert (standby.copies(), standby.copies(expendable=True)) == ([], [found])
        assert await standby.replay() == BEHIND
        await standby.follow(PRIMARY)


@each_restart
async def test_a_log_that_could_not_be_copied_is_repaired_at_a_later_start(
    standby, monkeypatch, restart
):
    await standby.begin()
    file = standby.receive()
    DAMAGE["header"](file)
    found = file.read_bytes()
    with monkeypatch.context() as patch:
        patch.setattr("shutil.copy", Mock(side_effect=OSError("no space")))
        await standby.start()
    assert standby.is_unproven
    assert file.read_bytes() == found
    restart(standby)
    await standby.start()
    assert standby.is_unproven
    assert file.read_bytes().startswith(b"\xfebin")
    assert [copy[file.name] for copy in standby.copies(expendable=True)] == [found]


@each_restart
async def test_damage_that_only_the_replay_finds_stops_each_replay(standby, restart):
    await standby.begin()
    DAMAGE["middle"](standby.receive())
    standby.add_file(NEW + transaction(4))
    for _ in range(2):
        restart(standby)
        await standby.start()
        with pytest.raises(StorageError, match=r"damaged in coord-relay\.000002"):
            await standby.replay()


async def test_each_loss_of_master_info_in_a_power_cut_counts(standby):
    await standby.begin()
    found = []
    for number in (4, 5):
        standby.receive(LOG + transaction(number))
        (standby.data / "master.info").write_bytes(bytes(100))
        found.append(standby.stored())
        for _ in range(2):
            standby.reboot()
            await standby.start()
            assert standby.is_unproven
        await standby.follow(PRIMARY)
        assert not standby.is_unproven
    assert standby.copies() == found


UNREADABLE = {"Master_Host": "a", "Master_Port": 1, "SQL_Delay": 0, "Last_IO_Errno": 0}
UNREADABLE |= {"Slave_IO_Running": "Yes", "Slave_SQL_Running": "No"}
UNREADABLE |= {"Last_SQL_Errno": 1594, "Last_SQL_Error": "Relay log read failure"}


@each_restart
@pytest.mark.parametrize("occasion", ["the applier stops", "a new term", "a new password"])
async def test_a_running_standby_is_unproven_before_it_discards_an_unreadable_log(
    standby, occasion, restart
):
    await standby.begin()
    control, discarded = standby.context.control, []
    control.server.uses_source = lambda *_: True
    control.drain = AsyncMock(side_effect=StorageError("it cannot apply what it had received"))
    control.change_source = control.reconnect = AsyncMock(
        side_effect=lambda _: discarded.append(standby.is_unproven)
    )
    own = ServerState(replica=ReplicaStatus(UNREADABLE), ack_enabled=True, ack_active=True)
    source = Source("a:1", 2, replace(own, replica=None, writable=True))
    for _ in range(2):
        await standby.follow(PRIMARY)
        assert not standby.is_unproven
        monitor = standby.driver._standby()
        monitor._listed, monitor._term = True, 1 if occasion == "a new term" else 2
        monitor.credentials_changed = occasion == "a new password"
        await monitor._follow(own, source, GroupState("shop", ("a", "b")))
    assert discarded == [True, True]
    restart(standby)
    await standby.start()
    assert standby.is_unproven


async def test_a_standby_stays_unproven_if_it_gives_up_its_log_while_that_is_being_synced(
    standby, monkeypatch
):
    """It has caught up once it reports everything as received. Its applier can fail after that."""
    await standby.begin(Mysql)
    DAMAGE["missing"](standby.receive())
    await standby.start()
    syncing, given_up = threading.Event(), threading.Event()
    monkeypatch.setattr(unsynced, "sync_path", lambda _: syncing.set() or given_up.wait(10))
    cycle = asyncio.create_task(standby.follow(PRIMARY))
    assert await asyncio.to_thread(syncing.wait, 10)
    await unsynced.give_up_relay_log(standby.context)
    given_up.set()
    await cycle
    await standby.update()
    assert standby.is_unproven
