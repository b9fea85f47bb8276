"""Which ends of a commit's wait count as a cancellation, and whose answers are discarded."""

import asyncio
from collections import defaultdict
from unittest.mock import AsyncMock, Mock, call

import pytest

from coord.agent.databases import signs
from coord.agent.databases.mysql.replication import commit_waits as mariadb
from coord.agent.databases.postgres.replication.commit_waits import PostgresCancellations
from coord.agent.databases.sessions import cancelled_commits
from coord.agent.databases.sessions.cancelled_commits import HOLD_SAMPLES, CancelledCommits, Sample
from coord.agent.databases.signs import Sign, Signs
from coord.errors import Unavailable
from tests.support.clocks import simulated
from tools.polling import eventually

HOLD, RELEASE, RESET = call.hold_answers(on=True), call.hold_answers(on=False), call.reset()


def sample(word):
    """The waiting sessions, and then the number of confirmations. A capital is a later commit."""
    *sessions, confirmations = word
    return Sample({(ord(one.lower()), one) for one in sessions}, confirmations)


def stall(word):
    return f"{word} " * (HOLD_SAMPLES + 1)


class Watcher(CancelledCommits):
    _sample = _position = None

    def __init__(self):
        self.lineage = Mock(refresh=AsyncMock())
        self.sockets = defaultdict(lambda: Mock(traffic=lambda: Mock(unsent=0)))
        self._position = AsyncMock(return_value="end")
        super().__init__(self.lineage)

    async def _sockets(self, sessions):
        return {one: self.sockets[chr(one)] for one in sessions}

    async def see(self, samples):
        """Returns whether a position is to be recorded, and what was done to each socket."""
        for word in samples.split():
            self._sample = AsyncMock(return_value=sample(word))
            await self.check()
        done = {name: socket.mock_calls for name, socket in self.sockets.items()}
        return self._unrecorded.is_set(), done


@pytest.mark.parametrize("samples", ["0 a0 0", "a0 a0 0", "0 ab0 b0"])
async def test_a_short_wait_that_ends_without_a_confirmation_is_only_recorded(samples):
    assert await Watcher().see(samples) == (True, {})


@pytest.mark.parametrize("samples", ["0 a0 a0 1", "0 a1 1", "0 a0 ab0", "0 " * 20 + "a0 a0 1"])
async def test_other_commits_are_neither_recorded_nor_delayed(samples):
    assert await Watcher().see(samples) == (False, {})


@pytest.mark.parametrize("samples", ["0 0 a0 a0 a0 0", "0 a1 a1 a1 a1 1"], ids=["idle", "busy"])
async def test_a_few_samples_of_a_stall_suffice_for_a_reset(samples):
    assert await Watcher().see(samples) == (True, {"a": [HOLD, RESET, RELEASE]})


async def test_only_the_answer_to_the_cancelled_commit_is_discarded():
    done = {"a": [HOLD, RESET, RELEASE], "b": [HOLD, RELEASE]}
    assert await Watcher().see(stall("ab0") + "b0 1") == (True, done)


@pytest.mark.parametrize("end", ["1", "a1 1", "a1 a1 a1 1"])
async def test_a_confirmed_commit_is_answered_however_late_it_wakes_up(end):
    assert (await Watcher().see(stall("a0") + end))[1] == {"a": [HOLD, RELEASE]}


async def test_a_session_that_waits_again_is_reset_only_if_it_has_an_answer():
    watcher = Watcher()
    watcher.sockets["a"].traffic = lambda: Mock(unsent=11)
    assert await watcher.see(stall("ab0") + "AB0") == (True, {"a": [HOLD, RESET], "b": [HOLD]})


async def test_a_statement_that_is_seen_once_in_a_stall_is_left_alone():
    assert (await Watcher().see(stall("a0") + "ab0 a0"))[1] == {"a": [HOLD]}


async def test_after_a_cancellation_short_waits_are_covered_until_a_confirmation():
    _, done = await Watcher().see(stall("a0") + "0 0 b0 b0 0 " + stall("1") + "c1 c1 1")
    assert done == {"a": [HOLD, RESET, RELEASE], "b": [HOLD, RESET, RELEASE]}


async def test_the_first_of_several_cancellations_is_logged(caplog):
    watcher = Watcher()
    for _ in range(2):
        await watcher.see("0 a0 0")
        assert caplog.text.count("a commit was cancelled") == 1


async def test_connections_are_reset_while_the_record_waits_for_the_nodes(monkeypatch):
    monkeypatch.setattr(cancelled_commits, "CYCLE_S", 0)
    monkeypatch.setattr(cancelled_commits, "WAITING_CYCLE_S", 0)
    watcher, nodes = Watcher(), asyncio.Event()
    words = iter((stall("ab0") + stall("b0")).split())
    watcher._sample = AsyncMock(side_effect=lambda: sample(next(words, "0")))
    watcher._position.side_effect = [Unavailable("lost"), "first", "second"]

    async def refresh(**_):
        await nodes.wait()
        raise Unavailable("no node answers")

    watcher.lineage.refresh.side_effect = refresh
    running = asyncio.create_task(watcher.run(Signs()))
    await eventually(lambda: watcher.sockets["b"].reset.called)
    nodes.set()
    records = [call(confirmed=one, at_once=True) for one in ("first", "second")]
    await eventually(lambda: watcher.lineage.refresh.mock_calls == records)
    running.cancel()


class Running:
    """A watcher whose server is idle at first, in simulated time."""

    def __init__(self, monkeypatch):
        monkeypatch.setattr(signs, "monotonic_s", asyncio.get_running_loop().time)
        self.watcher, self.signs, self.word = Watcher(), Signs(), "0"
        self.sampled = self.watcher._sample = AsyncMock(side_effect=lambda: sample(self.word))
        self.signs.begin()
        self.task = asyncio.create_task(self.watcher.run(self.signs))

    async def show(self, word, seconds):
        """Returns the number of samples in that time."""
        self.word, before = word, self.sampled.call_count
        await asyncio.sleep(seconds)
        return self.sampled.call_count - before

    async def stall(self):
        await self.show("0", 20)
        self.signs.note(Sign.WORK)
        await self.show("a0", 0.4)
        assert self.watcher.sockets["a"].mock_calls == [HOLD]


@simulated
async def test_samples_are_frequent_from_a_wait_until_the_next_confirmation(monkeypatch):
    """The kernel holds an answer back for only 200 ms, and a stalled server writes no log."""
    running = Running(monkeypatch)
    await running.stall()
    assert await running.show("a0", 20) > 20 / 0.1
    assert await running.show("0", 20) > 20 / 0.1
    assert running.watcher.sockets["a"].mock_calls == [HOLD, RESET, RELEASE]
    assert running.watcher.lineage.refresh.mock_calls == [call(confirmed="end", at_once=True)]
    await running.show("1", 5)
    assert await running.show("1", 20) <= 3


@simulated
async def test_a_commit_that_ends_while_the_server_does_not_answer_is_left_alone(monkeypatch):
    running = Running(monkeypatch)
    await running.stall()
    answer, running.sampled.side_effect = running.sampled.side_effect, Unavailable("restarting")
    assert await running.show("0", 20) > 20
    assert running.watcher.sockets["a"].mock_calls == [HOLD, RELEASE]
    running.sampled.side_effect = answer
    await running.show("0", 5)
    running.watcher.lineage.refresh.assert_not_called()


@simulated
async def test_the_end_of_the_watch_leaves_no_answer_held_and_no_task(monkeypatch):
    others, running = asyncio.all_tasks(), Running(monkeypatch)
    await running.stall()
    running.task.cancel()
    await asyncio.sleep(1)
    assert running.watcher.sockets["a"].mock_calls == [HOLD, RELEASE]
    assert asyncio.all_tasks() == others


@simulated
async def test_a_position_that_cannot_be_read_is_asked_for_at_intervals(monkeypatch):
    running = Running(monkeypatch)
    running.watcher._position.side_effect = [Unavailable("lost")] * 8 + ["end"]
    await running.stall()
    await running.show("0", 1)
    running.watcher.lineage.refresh.assert_not_called()
    await running.show("0", 2)
    running.watcher.lineage.refresh.assert_called_once_with(confirmed="end", at_once=True)


async def test_a_socket_that_is_gone_or_not_found_does_not_spare_the_others():
    watcher = Watcher()
    watcher.sockets["a"].reset.side_effect = OSError
    await watcher.see(stall("abc0"))
    watcher.sockets["a"].hold_answers.side_effect = OSError
    _, done = await watcher.see("c0 1")
    assert (done["b"], done["c"]) == ([HOLD, RESET, RELEASE], [HOLD, RELEASE])


@pytest.mark.parametrize("error", [OSError(), ValueError(), Unavailable("lost")])
async def test_a_cancellation_is_recorded_without_access_to_the_sockets(error):
    watcher = Watcher()
    watcher._sockets = AsyncMock(side_effect=error)
    assert await watcher.see(stall("a0") * 2 + "0") == (True, {})
    watcher._sockets.assert_called_once()


async def test_a_postgres_standby_that_disconnects_confirms_nothing():
    watcher = PostgresCancellations(Mock())

    async def read(position, *, names="FIRST 1 (b)"):
        rows = [[(7, "xid")], [(names, 200, position, position, position)]]
        watcher._server.query = AsyncMock(side_effect=rows)
        return await watcher._sample()

    first = await read(100)
    assert first == await read(None) == await read(100)
    assert first != await read(100, names="FIRST 1 (c)")
    assert first != await read(101)
    assert first.waiting
    assert not (await read(101, names="")).waiting
    assert not (await read(200)).waiting
    assert not (await read(None)).waiting


async def test_a_mariadb_standby_may_confirm_only_when_it_connects():
    watcher = mariadb.MariadbCancellations(Mock())

    async def read(clients):
        watcher._status = AsyncMock(return_value=defaultdict(int, {mariadb.CLIENTS: clients}))
        return await watcher._sample()

    assert await read(1) == await read(0) != await read(1)
