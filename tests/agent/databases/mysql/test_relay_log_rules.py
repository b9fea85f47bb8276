"""What follows from a relay log that is not synced, or is synced slowly."""

import asyncio
import struct
from contextlib import suppress
from dataclasses import replace
from unittest.mock import AsyncMock, Mock, call

import pytest

from coord.agent.databases.mysql.config.configuration import Configuration
from coord.agent.databases.mysql.config.layout import Log
from coord.agent.databases.mysql.mariadb import MariadbControl
from coord.agent.databases.mysql.replication import unsynced
from coord.agent.databases.mysql.server import relay_logs, replica_files
from coord.agent.databases.mysql.server.state import ServerState
from coord.agent.databases.mysql.synchronous import large_transactions
from coord.agent.databases.mysql.synchronous.large_transactions import LargeTransactions
from coord.agent.databases.mysql.synchronous.promotable import Promotable
from coord.agent.databases.replication.history import History
from coord.agent.databases.settings import SynchronousMode
from coord.agent.databases.signs import Sign
from coord.agent.databases.storage.flags import Flag
from coord.errors import StorageError, Unavailable
from tests.support.agent.mysql import mysql

OPTIONS = {"relay-log": "relay"}


def test_the_choice_brings_appliers_unless_their_number_is_given(tmp_path):
    def options(**keys):
        found = Configuration(mysql(tmp_path, **keys), "a").effective()
        return found["sync-relay-log"], found.get("replica-parallel-workers")

    assert options() == ("1", None)
    assert options(sync_relay_log=False) == ("10000", "16")
    assert options(sync_relay_log=False, file_options=("replica_parallel_workers=2",))[1] == "2"


@pytest.mark.parametrize(
    ("configured", "running", "unproven", "marks"),
    [
        (False, True, False, [True]),
        (True, False, False, [True]),
        (True, True, True, []),
        (True, True, False, [False]),
    ],
)
async def test_the_flag_covers_every_unsynced_commit(
    tmp_path, configured, running, unproven, marks
):
    server = Mock(syncs_relay_log=configured, relay_log=lambda: Log(tmp_path, OPTIONS))
    context = Mock(server=server, settings=mysql(tmp_path), tracker=Mock(unproven=unproven))
    await unsynced.update(context, ServerState(syncs_relay_log=running, unproven=unproven))
    assert [one.kwargs.get("on", True) for one in server.mark.mock_calls] == marks


def test_a_start_repairs_the_files_that_a_power_cut_has_outdated(tmp_path):
    source, position = tmp_path / "master.info", tmp_path / "relay-log.info"
    (tmp_path / Flag.BEHIND).touch()
    (tmp_path / "relay.index").write_text("./relay.8\n./relay.9\n")
    for name in ("relay.8", "relay.9"):
        (tmp_path / name).write_bytes(b"\xfebin")
    source.write_text("33\n")
    position.write_text("5\n./relay.7\n900\nbin.1\n800\n3600\n")
    replica_files.repair(mysql(tmp_path), {"relay-log": "relay"})
    assert position.read_text() == "5\n./relay.8\n4\nbin.1\n800\n3600\n"
    assert not (tmp_path / Flag.UNSYNCED).exists()

    source.write_text("")
    replica_files.repair(mysql(tmp_path), {"relay-log": "relay"})
    assert (tmp_path / Flag.UNSYNCED).exists()
    assert not source.exists()
    assert not position.exists()


@pytest.mark.parametrize("has_space", [True, False])
async def test_a_damaged_log_is_repaired_only_after_a_copy_was_kept(tmp_path, has_space):
    server = Mock(data=tmp_path, relay_log_damage=AsyncMock(return_value="damaged"))
    server.keep_relay_log = AsyncMock(side_effect=None if has_space else StorageError("full"))
    await unsynced.check_relay_log(Mock(server=server))
    steps = [name for name, *_ in server.method_calls if name != "marked"]
    assert steps[1:] == ["mark", "keep_relay_log", *["repair_relay_log"] * has_space]


def test_a_transaction_that_was_applied_out_of_order_is_not_repeated(tmp_path):
    def event(kind, body=b""):
        return struct.pack("<4xBII6x", kind, 1, 19 + len(body)) + body

    begins = (event(relay_logs.BEGIN, relay_logs.GTID.pack(5, domain, 0)) for domain in (0, 1))
    events = b"".join(begin + event(relay_logs.XID) for begin in begins)
    (tmp_path / "relay.1").write_bytes(b"\xfebin" + events)
    (tmp_path / "relay.index").write_text("./relay.1\n")
    assert relay_logs.unapplied(Log(tmp_path, OPTIONS), "relay.1", 4, "0-1-5,1-1-4").last == "1-1-5"
    with pytest.raises(StorageError, match="several GTID domains"):
        relay_logs.unapplied(Log(tmp_path, OPTIONS), "relay.1", 4, "0-1-4,1-1-5")


@pytest.mark.parametrize(
    ("grows_ms", "backlog", "dropped_ms"), [(0, 1, 1000), (20_000, 1, 24_000), (20_000, 5000, 1000)]
)
async def test_on_waits_only_while_a_current_standby_stores(grows_ms, backlog, dropped_ms):
    control = Mock(server=AsyncMock())
    large, listed = LargeTransactions(control), {"b": "b:1"}
    promotable = Promotable(SynchronousMode.ON, "a:1", listed, 0)
    standby = ServerState(history=History.mariadb("0-1-1"), ack_active=True)
    primary = ServerState(applied=History.mariadb(f"0-1-{1 + backlog}"), waiting=1)
    large.update(0, replace(primary, waiting=0), {"b": standby}, listed)
    for now in range(0, 30_000, 500):
        control.server.query_each.return_value = [[{"holder": 7}]]
        control.server.query_each.side_effect = None if now < grows_ms else Unavailable("silent")
        large.update(now, primary, {"b": None}, listed)
        await asyncio.sleep(0)
        if not promotable.update(now, primary, {"b": None}, 1, large.storing):
            break
    assert now == dropped_ms
    assert ("sync_relay_log" in str(large.warning)) == (dropped_ms > 1000)


async def test_a_check_that_is_slow_or_about_an_unknown_standby_gives_no_more_time():
    answer = asyncio.Event()

    async def holds_the_lock(*_, **__):
        await answer.wait()
        return [[{"holder": 7}]]

    large = LargeTransactions(Mock(server=Mock(query_each=holds_the_lock)))
    primary = ServerState(applied=History.mariadb("0-1-2"), waiting=1)
    standby = ServerState(history=History.mariadb("0-1-1"), ack_active=True)
    storing = []
    for now in (0, 500, 1000):
        large.update(now, primary, {"b": standby, "c": None}, {"b": "b:1", "c": "c:1"})
        storing.append(large.storing)
        if now:
            answer.set()
        await asyncio.sleep(0)
    large.close()
    assert storing == [set(), set(), {"b"}]


async def test_a_standby_announces_only_real_growth_of_its_relay_log(tmp_path, monkeypatch):
    ends = [("1", 5000), ("1", 5000), ("1", 5010), ("1", 9000), ("1", 9000), ("2", 4), ("2", 4)]
    control, announced, sample = Mock(storing=set()), [], None

    async def hold(*_, **__):
        announced.append((sample, set(control.storing)))

    def relay_log():
        nonlocal sample
        if not ends:
            raise asyncio.CancelledError
        name, size = sample = ends.pop(0)
        (tmp_path / name).write_bytes(bytes(size))
        (tmp_path / "relay.index").write_text(f"older\nold\n{name}\n")
        return Log(tmp_path, OPTIONS)

    control.server.query_each, control.server.relay_log = hold, relay_log
    monkeypatch.setattr(large_transactions, "Pace", pace := Mock(return_value=AsyncMock()))
    with suppress(asyncio.CancelledError):
        await large_transactions.announce_growth(control)
    assert announced == [(("1", 9000), {""}), (("2", 4), {""})]
    assert not control.storing
    pace.assert_called_once_with(control.server.signs, Sign.WORK)
    assert pace.return_value.pause.mock_calls == [call(large_transactions.SAMPLE_S)] * 5


async def test_only_a_standby_that_stores_gets_more_time_to_answer():
    control, timeout = MariadbControl(AsyncMock(), Mock()), Unavailable("timed out", errno=2013)
    control.server.query_each.side_effect = [timeout, timeout, "rows"]
    control.storing = {"b:1"}
    with pytest.raises(Unavailable):
        await control._query_state("c:1")
    assert await control._query_state("b:1") == "rows"
