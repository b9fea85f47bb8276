"""Drives a lease keeper: tells it what the coordinator says, and does what it answers, in order.

Decides nothing about authority. Runs in one event loop.
"""

import asyncio
import logging
from collections import deque
from collections.abc import Callable
from itertools import groupby
from typing import assert_never

from google.protobuf.duration_pb2 import Duration

from coord.api.v1 import member_pb2
from coord.client import drill
from coord.client.callbacks import Callback, Callbacks
from coord.client.claim import Claim
from coord.client.handoff import HandoffTracker
from coord.client.records import Grant, Primary, primary_of
from coord.client.registration import Registration
from coord.client.session import (
    STOP_TIMEOUT_MS,
    Action,
    Demote,
    LeaseTracker,
    Promote,
    Remark,
    Reopen,
    SendBeat,
    SendClose,
    SendReleased,
    WarnAtRisk,
)
from coord.client.stream import ChannelPool, Streams
from coord.errors import (
    BY_REASON,
    CoordError,
    Rejected,
    SessionLost,
    TooMuch,
    Unavailable,
)
from coord.logqueue import sdk_logger

log = sdk_logger("coord.client")

OPEN_TIMEOUT_MS = 2_000
"""A node that opens no session within this time (an election or two) is left for another."""
PATIENCE_DOUBLES = 4
"""So often at most, to half a minute: nodes that are slow because hundreds join at once would never
answer anybody if all came anew every two seconds."""
RESUME_TIMEOUT_MS = 15_000
"""The same while the member's last session may still have to end: a node waits 10 s itself."""
REOPEN_MS = 1_000
"""Between tries to open a session that the state refuses, for example while another process has
this member's id. Such things are mended by people."""
GATHER_MS = 10
"""Between two messages about released slots. The first leaves at once: others may wait for it."""
SLOTS_PER_GATHER_MS = 200
"""An owner of many slots waits longer: the node answers each message with all that it owns."""
RELEASED_MAX = 1_000
"""Slots in one such message: about 20 KB, where nodes read up to 256 KiB."""
CLOSE_TIMEOUT_MS = 1_000
"""How long to wait for a goodbye to be heard. Unheard, the slots move when the lease ends."""


class SessionDriver:
    def __init__(
        self,
        wish: member_pb2.Open,
        joining: Registration,
        nodes: ChannelPool,
        *,
        on_promote: Callback | None,
        on_demote: Callback | None,
        on_at_risk: Callback | None,
        tracker: LeaseTracker | None = None,
    ) -> None:
        self._open_request = wish
        self._joining = joining
        self._nodes = nodes
        self._tracker = tracker or LeaseTracker()
        self.claim = Claim(self._tracker, nodes.clock)
        self._callbacks = Callbacks(
            on_promote, on_demote, on_at_risk, failed=self._failed, stopped=self._stopped
        )
        self._streams = Streams(
            nodes, on_message=self._heard, on_fresh=self._say_again, on_error=self._refused
        )
        self.report = member_pb2.Beat()
        """Health, detail and progress to go with the heartbeats."""
        self.owners: dict[int, Primary] = {}
        self.on_news: Callable[[], object] = lambda: None
        """Called after whatever the coordinator said has been heeded."""
        self.perform_drill: Callable[[str, int, str], object] = drill.perform
        self._actions: deque[Action] = deque()
        self._unlogged: deque[tuple[int, str, tuple[object, ...]]] = deque()
        self._acting = False
        self._news = asyncio.Event()
        self._wake: asyncio.TimerHandle | None = None
        self._patience: asyncio.TimerHandle | None = None
        self._released: list[SendReleased] = []
        self._telling: asyncio.TimerHandle | None = None
        self._told_at = 0
        self._goodbye: SendClose | None = None
        self._refusal: CoordError | None = None
        self._trouble = "no answer"
        self._first = True
        self._hops = 0
        """Nodes that were left because they opened no session, since the last one that did."""

    # Coming and going.

    async def open(self, timeout_ms: int) -> None:
        """Returns with a session. Raises Rejected as the state says; Unavailable."""
        if isinstance(self._tracker, HandoffTracker):
            self._do(self._tracker.inherit(self._now()))
        if self._tracker.session is None:
            self._ask()
        else:
            self._first = False
        self._streams.connect()
        opened = await self.until(
            lambda: self._tracker.session is not None or self._refusal is not None, timeout_ms
        )
        if self._refusal is not None:
            raise self._refusal
        if not opened:
            wish, tried = self._open_request, ", ".join(self._nodes.endpoints)
            raise Unavailable(
                f"no node confirmed a session for member '{wish.member}' of group '{wish.group}' "
                f"within {timeout_ms} ms (tried {tried}; last: {self._trouble}); are more than "
                f"half of the nodes running? If a session was opened, it ends with its lease"
            )

    async def leave(self) -> None:
        """Stops the work, says goodbye, and waits briefly for it to be heard."""
        self._do(self._tracker.leave(self._now()))
        # Heartbeats go on while the work is being stopped.
        if not await self.until(lambda: not self._tracker.stopping, STOP_TIMEOUT_MS):
            log.error("work did not stop in time; its slots move when the lease ends")
            return
        heard = await self.until(lambda: self._goodbye is None, CLOSE_TIMEOUT_MS // 2)
        if not heard:
            self._streams.hop()
            heard = await self.until(lambda: self._goodbye is None, CLOSE_TIMEOUT_MS // 2)
        if heard:
            self._joining.left()

    async def close(self) -> None:
        for timer in (self._wake, self._patience, self._telling):
            if timer is not None:
                timer.cancel()
        self._callbacks.cancel()
        await self._streams.close()
        await self._nodes.close()

    async def step_down(self, slot: int) -> None:
        self._do(self._tracker.step_down(self._now(), slot))
        await self.until(lambda: slot not in self._tracker.stopping)

    def cut_off(self, for_ms: int) -> None:
        self._streams.cut_off(for_ms)

    def hurry(self) -> None:
        self._do(self._tracker.hurry(self._now()))

    async def until(self, reached: Callable[[], bool], timeout_ms: int | None = None) -> bool:
        """Waits for a state; False if it did not come in time."""
        try:
            async with asyncio.timeout(None if timeout_ms is None else timeout_ms / 1000):
                while not reached():
                    await self._news.wait()
        except TimeoutError:
            return reached()
        return True

    # What the keeper says.

    def _do(self, actions: list[Action]) -> None:
        """Carries actions out in order, with those that follow from them."""
        self._actions.extend(actions)
        if self._acting:
            return
        self._acting = True
        try:
            while self._actions:
                self._execute(self._actions.popleft())
        finally:
            self._acting = False
        if self._released and self._telling is None:
            gather_ms = max(GATHER_MS, len(self._tracker.authority.terms) // SLOTS_PER_GATHER_MS)
            wait_s = max(0, self._told_at + gather_ms - self._now()) / 1000
            self._telling = asyncio.get_running_loop().call_later(wait_s, self._tell_released)
        self._set_alarm()
        while self._unlogged:
            level, message, args = self._unlogged.popleft()
            # Queued behind the first step of callbacks that are coroutines.
            asyncio.get_running_loop().call_soon(log.log, level, message, *args)

    def _execute(self, action: Action) -> None:
        match action:
            case SendBeat():
                self._send_beat(action)
            case Promote(slot, term):
                # The process may have stood still since this was decided.
                if self.claim.term(slot) == term:
                    self._log(logging.INFO, "promoted: %s", self._place(slot, term))
                    self._callbacks.promote(self._grant(slot, term))
                    self._tell_waiters()
            case Demote(slot, term, why):
                self._log(logging.INFO, "demoted: %s: %s", self._place(slot, term), why)
                self._callbacks.demote(self._grant(slot, term, why))
            case WarnAtRisk(left_ms):
                why = f"no heartbeat was acknowledged lately; the lease ends in {left_ms} ms"
                self._log(
                    logging.WARNING,
                    "at risk: %s/%s: %s",
                    self._open_request.group,
                    self._open_request.member,
                    why,
                )
                for slot, term in self.claim.terms().items():
                    self._callbacks.at_risk(self._grant(slot, term, why))
            case SendReleased():
                self._released.append(action)
            case SendClose():
                self._released.clear()  # The goodbye says it.
                self._goodbye = action
                self._say_goodbye(action)
            case Reopen(why):
                self._log(
                    logging.INFO,
                    "joining again: %s/%s: %s",
                    self._open_request.group,
                    self._open_request.member,
                    why,
                )
                self._ask()
            case Remark(text):
                self._log(
                    logging.WARNING,
                    "%s/%s: %s",
                    self._open_request.group,
                    self._open_request.member,
                    text,
                )
            case _:
                assert_never(action)

    def _log(self, level: int, message: str, *args: object) -> None:
        """Logs once the present actions are done: a demotion may be among them."""
        self._unlogged.append((level, message, args))

    def _send_beat(self, beat: SendBeat) -> None:
        message = member_pb2.Beat()
        message.CopyFrom(self.report)
        message.session_id = beat.session
        message.sequence = beat.sequence
        message.taken.extend(member_pb2.SlotTerm(slot=s, term=t) for s, t in beat.taken)
        beats = member_pb2.Beats(beats=[message])
        self._streams.send(member_pb2.SessionRequest(beats=beats), hedge=beat.hedge)

    def _tell_released(self) -> None:
        """Slots whose work ends together travel together: a message each would overrun the node."""
        self._telling, self._told_at = None, self._now()
        released, self._released = self._released, []
        for (session, stepping_down), alike in groupby(
            released, lambda one: (one.session, one.stepping_down)
        ):
            terms = [member_pb2.SlotTerm(slot=one.slot, term=one.term) for one in alike]
            for start in range(0, len(terms), RELEASED_MAX):
                message = member_pb2.Released(
                    session_id=session,
                    slot_terms=terms[start : start + RELEASED_MAX],
                    stepping_down=stepping_down,
                )
                self._streams.send(member_pb2.SessionRequest(released=message))

    def _say_goodbye(self, goodbye: SendClose) -> None:
        close = member_pb2.Close(session_id=goodbye.session)
        self._streams.send(member_pb2.SessionRequest(close=close))

    def _set_alarm(self) -> None:
        if self._wake is not None:
            self._wake.cancel()
            self._wake = None
        at = self._tracker.wake_at()
        if at is not None:
            wait_s = max(0, at - self._now()) / 1000
            self._wake = asyncio.get_running_loop().call_later(wait_s, self._tick)

    def _tick(self) -> None:
        self._do(self._tracker.tick(self._now()))

    def _stopped(self, tenure: Grant) -> None:
        self._do(self._tracker.stopped(self._now(), tenure.slot, tenure.term))
        self._tell_waiters()

    def _failed(self, tenure: Grant) -> None:
        """Somebody else may be able to work as primary."""
        if self.claim.term(tenure.slot) == tenure.term:
            self._do(self._tracker.step_down(self._now(), tenure.slot))

    # What the coordinator says.

    def _heard(self, response: member_pb2.SessionResponse) -> None:
        self._heed(response)
        self.on_news()

    def _heed(self, response: member_pb2.SessionResponse) -> None:
        now, tracker = self._now(), self._tracker
        match response.WhichOneof("kind"):
            case "acks":
                for ack in response.acks.acks:
                    self._do(tracker.acked(now, ack.session_id, ack.sequence))
            case "roles":
                told = response.roles
                owned = {given.slot: given.term for given in told.owned}
                self._do(tracker.roles(now, told.session_id, told.index, owned))
                owners = (primary_of(slot) for slot in told.slots)
                self.owners = {owner.slot: owner for owner in owners if owner}
            case "release_requested":
                asked = response.release_requested
                slot, term = asked.slot_term.slot, asked.slot_term.term
                timeout_ms = _ms(asked.timeout)
                self._do(
                    tracker.release_requested(
                        now, asked.session_id, slot, term, timeout_ms, asked.reason
                    )
                )
            case "opened":
                self._opened(response.opened)
            case "open_failed":
                self._not_opened(response.open_failed)
            case "closed":
                ended = response.closed
                if self._goodbye is not None and ended.session_id == self._goodbye.session:
                    self._goodbye = None
                self._do(tracker.closed(now, ended.session_id, ended.cause, ended.reason))
                self._tell_waiters()
            case "drill_requested":
                asked_for = response.drill_requested
                if self._open_request.drillable and asked_for.session_id == tracker.session:
                    self.perform_drill(asked_for.kind, _ms(asked_for.duration), asked_for.drill_id)

    def _opened(self, opened: member_pb2.Opened) -> None:
        self._joining.opened(opened.resume_token)
        self._first, self._hops = False, 0
        self._do(
            self._tracker.opened(
                self._now(),
                opened.session_id,
                lease_ms=_ms(opened.lease),
                heartbeat_ms=_ms(opened.heartbeat),
                drift_ppm=opened.max_clock_drift_ppm,
            )
        )
        self._tell_waiters()

    def _not_opened(self, failed: member_pb2.OpenFailed) -> None:
        if self._joining.is_mine(failed.request_id):
            self._refused(BY_REASON.get(failed.reason, CoordError)(failed.message))

    def _refused(self, error: CoordError) -> None:
        """A session could not be opened, or not even a stream."""
        if not self._joining.wanted:
            return
        repeated, self._trouble = str(error) == self._trouble, str(error)
        if isinstance(error, SessionLost):
            self._ask()  # This wish was granted once, and is over; wish anew.
        elif isinstance(error, TooMuch) or not isinstance(error, Rejected):
            self._streams.hop()
        elif self._first:
            self._joining.wanted = False
            self._refusal = error
            self._tell_waiters()
        else:
            if not repeated:
                log.error("cannot join again, and goes on trying: %s", error)
            self._arm_patience(REOPEN_MS, self._ask)

    def _ask(self) -> None:
        """Wishes for a session, under a new request id."""
        self._joining.begin()
        self._wish_again()

    def _wish_again(self) -> None:
        self._streams.send(self._joining.message())
        timeout_ms = OPEN_TIMEOUT_MS << min(self._hops, PATIENCE_DOUBLES)
        if self._joining.resuming:
            timeout_ms = max(timeout_ms, RESUME_TIMEOUT_MS)
        self._arm_patience(timeout_ms, self._lose_patience)

    def _lose_patience(self) -> None:
        if self._joining.wanted:
            self._hops += 1
            self._streams.hop()

    def _arm_patience(self, wait_ms: int, then: Callable[[], None]) -> None:
        if self._patience is not None:
            self._patience.cancel()
        self._patience = asyncio.get_running_loop().call_later(wait_ms / 1000, then)

    def _say_again(self) -> None:
        """To a new stream: whatever has not been answered."""
        if self._joining.wanted:
            self._wish_again()
        if self._goodbye is not None:
            self._say_goodbye(self._goodbye)
        if self._tracker.session is not None:
            self._do(self._tracker.stream_lost(self._now()))

    # Small things.

    def _now(self) -> int:
        return self._nodes.clock.member_ms()

    def _tell_waiters(self) -> None:
        self._news.set()
        self._news = asyncio.Event()

    def _grant(self, slot: int, term: int, why: str = "") -> Grant:
        return Grant(self._open_request.group, slot, term, why)

    def _place(self, slot: int, term: int) -> str:
        return f"{self._open_request.group}/{self._open_request.member} slot {slot} term {term}"


def _ms(duration: Duration) -> int:
    return duration.seconds * 1000 + duration.nanos // 1_000_000
