"""How a block's slot is taken again, with scripted members and a clock that the test advances."""

import asyncio
from contextvars import ContextVar
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from coord.api.v1 import member_pb2 as pb
from coord.client.locks.holding import GRANT_MS, Holding
from coord.client.locks.tracker import LockTracker
from coord.client.records import Grant
from coord.errors import Unavailable
from tests.support.client.trackers import S1, open_session, sequence

GRANT = Grant("g", 1, 7)
EXPIRED_MS = 4000


class Clock:
    now_ms = 0

    def member_ms(self):
        return self.now_ms

    async def until(self, condition, timeout_ms=None):
        start_ms = self.now_ms
        while not condition():
            if timeout_ms is not None and self.now_ms >= start_ms + timeout_ms:
                return
            await asyncio.sleep(0)

    async def sleep(self, seconds):
        await self.until(lambda: False, seconds * 1000)

    async def advance(self, elapsed_ms=0):
        """Then every task runs until it waits for the test."""
        self.now_ms += elapsed_ms
        for _ in range(30):
            await asyncio.sleep(0)


class Member:
    """It is its own runner too."""

    may_close = True

    def __init__(self, clock):
        self._clock = self.changes = clock
        self._rng = SimpleNamespace(fraction=lambda: 0.5)
        self._open_request, self.start = pb.Open(), AsyncMock()
        self.tracker, self.callbacks = LockTracker(), SimpleNamespace()
        self.on_slow_close, self.closed, self._terms = object(), False, {}

    def _require_runner(self):
        return self

    def _begin_closing(self):
        return asyncio.create_task(self._leave())

    async def _leave(self):
        await self._clock.until(lambda: self.may_close)
        self.closed = True

    def terms(self):
        return self._terms

    async def gets(self, slot, term=8, previous=0):
        self.previous_terms = {term: previous}
        now, self._terms = self._clock.now_ms, {slot: term}
        self.tracker.acked(now, S1, sequence(open_session(self.tracker, now)))
        self.tracker.roles(now, S1, 10, self._terms)
        await self._clock.advance()


class Block:
    def __init__(self, clock):
        self.clock, self.members, self.on_start = clock, [], None
        self.check_unused, self.on_demote = AsyncMock(return_value=GRANT.term), Mock()

    def new_member(self):
        self.members.append(member := Member(self.clock))
        member.start.side_effect = self.on_start
        return member

    async def begin(self, min_hold_ms=0):
        await self.new_member().gets(GRANT.slot, GRANT.term)
        self.holding = Holding(
            member=self.members[0],
            grant=GRANT,
            create=True,
            min_hold_ms=min_hold_ms,
            new_member=self.new_member,
            check_unused=self.check_unused,
            on_demote=self.on_demote,
        )

    async def lose_session(self, cause="expired"):
        """Returns the member's `on_demote`, to which the release timeout applies."""
        member, count = self.holding.member, len(self.members)
        demotion = asyncio.create_task(member.callbacks.on_demote(self.holding.grant))
        await self.clock.advance(EXPIRED_MS)
        assert len(self.members) == count
        member.tracker.closed(self.clock.now_ms, S1, cause, "")
        await self.clock.advance()
        return demotion

    def closed(self):
        return [member.closed for member in self.members]


@pytest.fixture
async def block(monkeypatch):
    block = Block(Clock())
    monkeypatch.setattr("coord.client.locks.holding.sleep", block.clock.sleep)
    yield block
    await block.holding.close()
    assert all(block.closed())
    assert block.holding.member.callbacks.on_demote is None


async def test_a_block_that_keeps_its_term_needs_no_other_member(block):
    await block.begin()
    await block.clock.advance(1000)
    assert (block.closed(), block.holding.is_overdue()) == ([False], False)


async def test_the_old_member_waits_until_a_new_one_has_the_same_slot(block):
    await block.begin()
    demotion = await block.lose_session()
    block.on_demote.assert_called_once_with(GRANT)
    demotion.cancel()
    await block.clock.advance(5 * GRANT_MS)
    await block.members[1].gets(0)
    assert (demotion.done(), block.closed()) == (False, [False] * 3)
    await block.members[2].gets(1, 9)
    assert (demotion.done(), block.closed()) == (True, [True, True, False])
    assert block.holding.grant == Grant("g", 1, 9)
    assert block.holding.member.on_slow_close is block.members[0].on_slow_close
    assert [member._open_request for member in block.members[1:]] == [
        pb.Open(lock=mode, create=True) for mode in (pb.LOCK_MODE_WAIT, pb.LOCK_MODE_NO_WAIT)
    ]


@pytest.mark.parametrize(
    ("unused_at", "term", "previous", "runs_on"),
    [
        (0, 8, 0, True),
        (0, 20, 7, True),
        (19, 20, 0, True),
        (0, 9, 0, False),
        (18, 20, 0, False),
        (7, 20, 12, False),
        (0, 20, 6, False),
        (0, 1 << 50, 7, False),
    ],
)
async def test_a_block_runs_on_only_with_evidence(block, unused_at, term, previous, runs_on):
    await block.begin()
    block.check_unused.return_value = unused_at
    demotion = await block.lose_session()
    await block.members[1].gets(1, term, previous)
    await block.clock.advance(10_000)
    assert (demotion.done(), block.holding.is_overdue()) == (runs_on, not runs_on)
    assert block.closed() == [runs_on, False]


@pytest.mark.parametrize("slots", [[2], [0, 2], [0, 0], [0]])
async def test_other_slots_are_given_back_and_gain_the_block_no_time(block, slots):
    await block.begin()
    demotion = await block.lose_session()
    for slot in slots:
        await block.members[-1].gets(slot)
    if slots == [0]:  # The second member gets no answer.
        await block.clock.advance(GRANT_MS)
    assert all(block.closed()[1:])
    await block.clock.advance(10_000)
    assert (demotion.done(), block.holding.is_overdue()) == (False, True)


async def test_a_failed_attempt_is_repeated_after_a_pause(block):
    await block.begin()
    block.on_start = Unavailable("no majority")
    await block.lose_session()
    await block.clock.advance(499)
    assert block.closed() == [False, True]
    await block.clock.advance(1)
    assert block.closed() == [False, True, True]


async def test_a_removed_member_is_not_replaced(block):
    await block.begin()
    assert not (await block.lose_session("removed")).done()
    assert block.closed() == [False]


async def test_a_grant_is_given_back_if_the_removal_becomes_known_meanwhile(block):
    await block.begin()
    demotion = await block.lose_session()
    block.holding.tracker.closed(EXPIRED_MS, S1, "removed", "")
    await block.members[1].gets(1)
    await block.clock.advance(1000)
    assert (demotion.done(), block.closed()) == (False, [False, True])


async def test_the_own_minimum_hold_gives_time_while_the_slot_is_known_to_be_vacant(block):
    await block.begin(min_hold_ms=60_000)
    await block.lose_session()
    block.check_unused.assert_called_with(GRANT)
    block.check_unused.side_effect = [0, Unavailable("no majority"), 7, 7]
    starts = []
    for elapsed_ms in (500, 500, 500, 54_000, 500):
        await block.clock.advance(elapsed_ms)
        starts.append(block.holding.tracker.stop_counts_from())
    assert starts == [4000, 4000, 5500, 50_000, 50_000]
    assert block.check_unused.call_count == 6


async def test_the_slot_is_taken_again_after_each_loss_but_without_the_minimum_hold(block):
    await block.begin(min_hold_ms=60_000)
    for term in (8, 9):
        demotion = await block.lose_session()
        await block.members[-1].gets(1, term)
        assert (demotion.done(), block.holding.grant.term) == (True, term)
        await block.clock.advance(500)
        block.check_unused.reset_mock()
    await block.lose_session()
    await block.clock.advance(500)
    block.check_unused.assert_called_once()


async def test_the_end_of_the_block_waits_for_its_member_to_close(block):
    await block.begin()
    await block.lose_session()
    block.members[0].may_close = False
    closing = asyncio.create_task(block.holding.close())
    await block.clock.advance()
    block.members[0].may_close = True
    assert not closing.done()
    await closing


async def test_a_new_member_does_not_inherit_the_context_of_the_callback(block):
    callback, seen = ContextVar("callback"), []
    callback.set("on_demote")
    block.on_start = lambda: seen.append(callback.get(None))
    await block.begin()
    await block.lose_session()
    assert seen == [None]
