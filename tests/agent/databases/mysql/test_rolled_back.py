"""What follows for a MariaDB copy that may have lost a commit in its crash recovery."""

import asyncio
import os
import time
from dataclasses import replace
from functools import partial
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from coord.agent.databases.lineage.group_record import GroupState
from coord.agent.databases.lineage.rules import LineageRecord
from coord.agent.databases.mysql.replication import rolled_back
from coord.agent.databases.mysql.replication.context import Context, Source
from coord.agent.databases.mysql.server.local import Server
from coord.agent.databases.mysql.server.state import EQUAL, ROLLED_BACK, ServerState
from coord.agent.databases.replication.history import History
from coord.agent.databases.storage.flags import Flag
from coord.agent.drivers.base import RetryLater
from tests.support.agent.mysql import mysql

APPLIED = History.mariadb("0-1-9")
STANDBY = ServerState(history=APPLIED, replica=Mock(running=False))
FETCHING = ServerState(history=History.mariadb("0-1-8"), replica=Mock(running=True, source="a:1"))
FIT = {"state": "live", "nofailover": False, "drained": "", "ineligible": ""}


class Notes:
    """A server, or a session on it, that has only its note."""

    def __init__(self, *marks):
        self.marks, self.read_only, self.close = set(marks), 0, Mock()

    @property
    def state(self):
        return ServerState(applied=APPLIED, writable=not self.read_only, note="".join(self.marks))

    async def run(self, *statements):
        for statement in statements:
            if isinstance(statement, str):
                return [{"note": self.state.note or None, "read_only": self.read_only}]
            mark, on = statement
            (self.marks.add if on else self.marks.discard)(mark)
        return []


@pytest.fixture
def context(tmp_path):
    """That of the member a, which has the flag."""
    context = Mock(member="a", address="a:1", may_offer_role=True, group_record=AsyncMock())
    context.notes = notes = Notes()
    context.server = Server.__new__(Server)
    vars(context.server).update(data=tmp_path, settings=mysql(tmp_path), query=notes.run)
    context.server.mark(Flag.ROLLED_BACK)
    context.control.read = AsyncMock(side_effect=lambda: notes.state)
    context.control.set_note = lambda mark, on: (mark, on)
    context.refuse = partial(Context.refuse, context)
    return context


def is_flagged(context):
    return context.server.marked(Flag.ROLLED_BACK)


@pytest.fixture
def promote(context, monkeypatch):
    """Returns the seconds for which the promotion in term 2 has waited before it goes on."""
    waited_s = 0

    async def sleep(seconds):
        nonlocal waited_s
        waited_s += seconds
        assert waited_s < 60

    monkeypatch.setattr(rolled_back, "asyncio", SimpleNamespace(sleep=sleep, gather=asyncio.gather))
    context.now = lambda: 1_000_000 + 1000 * waited_s

    async def promote(promotable="abc", *, term=1, forced=False, blocked=False, **members):
        """`members`: each one's successive states, of which the last stays, and its status."""
        started_s, members = waited_s, members or {"b": ([STANDBY], {})}
        record = LineageRecord(term=term, promotable=tuple(promotable))
        group_state = GroupState("shop", record.promotable, record, 2, forced, blocked)
        context.group_record.read.return_value = group_state
        context.group_record.members.return_value = [
            SimpleNamespace(id=name, address=name, **FIT | status)
            for name, (_, status) in members.items()
        ]
        answers = {name: list(states) for name, (states, _) in members.items()}
        context.try_read = AsyncMock(
            side_effect=lambda name: answers[name].pop(0) if answers[name][1:] else answers[name][0]
        )
        await rolled_back.before_promotion(context, 2)
        return waited_s - started_s

    return promote


def offers(context):
    return [call.args[0].rpartition("; ")[2] for call in context.set_problem.mock_calls]


async def test_the_role_is_offered_once_and_the_nodes_get_time_to_move_it(context, promote):
    assert [await promote(), await promote()] == [rolled_back.OFFER_S, 0]
    assert offers(context) == ["b should take over"]


async def test_a_copy_without_the_flag_is_promoted_at_once(context, promote):
    context.server.mark(Flag.ROLLED_BACK, on=False)
    assert (await promote(), await promote("ba"), offers(context)) == (0, 0, [])


@pytest.mark.parametrize("obstacle", [{"promotable": "a"}, {"forced": True}, {"blocked": True}])
async def test_a_primary_that_keeps_its_role_shows_the_flag_first(context, promote, obstacle):
    assert (await promote(**obstacle), offers(context)) == (0, [])
    assert context.notes.state.rolled_back


@pytest.mark.parametrize(
    ("state", "status"),
    [
        (None, {}),
        (replace(STANDBY, history=None), {}),
        (replace(STANDBY, history=FETCHING.history), {}),
        (replace(STANDBY, note=ROLLED_BACK), {}),
        (replace(STANDBY, unproven=True), {}),
        (replace(STANDBY, replica=None), {}),
        (replace(FETCHING, replica=Mock(running=True, source="c:1")), {}),
        (replace(FETCHING, replica=Mock(running=False, source="a:1")), {}),
        (STANDBY, {"state": "lost"}),
        (STANDBY, {"nofailover": True}),
        (STANDBY, {"drained": "maintenance"}),
        (STANDBY, {"ineligible": "lag"}),
    ],
)
async def test_a_standby_that_cannot_take_over_is_skipped(context, promote, state, status):
    assert await promote(b=([state], status)) == 0
    await promote(a=([STANDBY], {}), b=([state], status), c=([STANDBY], {}))
    assert offers(context) == ["c should take over"]


@pytest.mark.parametrize("finishes", [True, False])
async def test_a_standby_that_is_fetching_is_awaited_for_a_while(context, promote, finishes):
    stopped = replace(FETCHING, replica=STANDBY.replica)
    waited_s = await promote(b=([FETCHING] * 5 + [STANDBY] * finishes, {}), c=([stopped], {}))
    assert offers(context) == ["b should take over"] * finishes
    expected_s = rolled_back.OFFER_S + 0.5 if finishes else rolled_back.RECONNECT_MS / 1000
    assert waited_s == pytest.approx(expected_s, abs=0.2)


async def test_only_an_operator_promotes_a_copy_that_was_not_the_last_primary(promote):
    assert await promote("ba", forced=True) == 0
    with pytest.raises(RetryLater, match="rolled back a transaction"):
        await promote("ba")


async def test_an_operators_choice_does_not_cover_a_crash_later_in_that_term(context, promote):
    await promote(term=2, forced=True)
    assert offers(context) == ["b should take over"]


async def test_the_first_primary_of_a_group_needs_no_operator(promote):
    assert await promote("", term=0) == 0


def test_a_standby_with_the_flag_is_not_promotable_while_a_primary_runs(context):
    assert "wait until it has been compared" in rolled_back.why_not_promotable(context)
    context.server.mark(Flag.ROLLED_BACK, on=False)
    assert rolled_back.why_not_promotable(context) == ""


async def test_the_note_follows_the_flag_and_a_standbys_result_clears_only_one_recovery(context):
    async def update():
        await rolled_back.update(context, context.notes.state)
        return is_flagged(context), context.notes.marks

    for _ in range(2):
        assert await update() == await update() == (True, {ROLLED_BACK})
        context.notes.marks.add(EQUAL)
        assert await update() == (False, set())
        context.server.mark(Flag.ROLLED_BACK)
    await update()
    context.server.mark(Flag.ROLLED_BACK, on=False)
    assert await update() == (False, set())


@pytest.mark.parametrize(("hours", "warns"), [(0, True), (23, True), (25, False)])
def test_a_primary_warns_for_a_day(context, hours, warns):
    os.utime(context.server.data / Flag.ROLLED_BACK, (0, time.time() - hours * 3600))
    assert bool(rolled_back.primary_warning(context)) == warns
    context.server.mark(Flag.ROLLED_BACK, on=False)
    assert rolled_back.primary_warning(context) is None


class Comparison:
    """The member a as a standby, and its primary."""

    def __init__(self, context, monkeypatch):
        self.primary, self.own, self.pause = Notes(), context.notes, Mock()
        self.check = rolled_back.StandbyCheck(context, self.pause)
        context.server.session = AsyncMock(
            side_effect=lambda address="": {"": self.own, "b:1": self.primary}[address]
        )
        monkeypatch.setattr(rolled_back, "TableComparison", tables := Mock())
        self.tables = tables

    def source(self, term=2):
        return Source("b:1", term, self.primary.state)

    async def run(self, difference, source=None):
        self.tables.return_value.find_difference = AsyncMock(return_value=difference)
        await self.check.run(source or self.source())


@pytest.fixture
def comparison(context, monkeypatch):
    return Comparison(context, monkeypatch)


@pytest.mark.parametrize(
    ("own", "primary", "read_only", "is_due"),
    [
        (False, (), 0, False),
        (True, (), 0, True),
        (True, (), 1, False),
        (False, (ROLLED_BACK,), 0, True),
        (False, (ROLLED_BACK,), 1, False),
        (True, (ROLLED_BACK, EQUAL), 0, False),
    ],
)
async def test_tables_are_compared_if_either_has_the_flag_and_the_primary_is_open(
    context, comparison, own, primary, read_only, is_due
):
    outdated = comparison.source()
    context.server.mark(Flag.ROLLED_BACK, on=own)
    comparison.primary.marks, comparison.primary.read_only = set(primary), read_only
    assert comparison.check.is_due(comparison.source()) == is_due
    await comparison.run("", outdated)
    sessions = (comparison.own, comparison.primary)
    compared = [call.args for call in comparison.tables.call_args_list]
    assert compared == [(context.control, *sessions, comparison.pause)] * is_due
    assert [one.close.call_count for one in sessions] == [1, 1]


@pytest.mark.parametrize("primary", [set(), {ROLLED_BACK}])
async def test_equal_tables_clear_both_flags(context, comparison, primary):
    comparison.primary.marks |= primary
    await comparison.run("")
    assert not is_flagged(context)
    assert comparison.primary.marks == (primary and {ROLLED_BACK, EQUAL})
    check = comparison.check
    assert not any((check.clone_reason, check.warning(2), check.is_due(comparison.source())))


async def test_a_standby_that_differs_from_a_primary_without_the_flag_is_cloned(
    context, comparison
):
    await comparison.run("shop.t")
    assert "shop.t differs" in comparison.check.clone_reason
    assert is_flagged(context)
    assert not comparison.check.is_due(comparison.source())


@pytest.mark.parametrize("own", [True, False])
async def test_a_standby_that_differs_from_a_primary_with_the_flag_is_kept(
    context, comparison, own
):
    check = comparison.check
    context.server.mark(Flag.ROLLED_BACK, on=own)
    comparison.primary.marks.add(ROLLED_BACK)
    assert (check.warning(0), check.warning(1)) == (None, None)
    assert check.is_due(comparison.source(1))
    await comparison.run("shop.t")
    assert (check.clone_reason, is_flagged(context)) == ("", own)
    assert comparison.primary.marks == {ROLLED_BACK}
    assert check.warning(2).message.startswith("it differs from the primary in shop.t,")
    assert not check.is_due(comparison.source())
    assert check.is_due(comparison.source(3))
    assert check.warning(3) is None


async def test_the_warning_ends_when_the_tables_are_equal_after_all(comparison):
    comparison.primary.marks.add(ROLLED_BACK)
    await comparison.run("shop.t")
    comparison.primary.marks.clear()
    await comparison.run("")
    assert (comparison.check.warning(1), comparison.check.warning(2)) == (None, None)
