"""The lease keeper: what a member may believe of its own authority, and when it must stop.

A pure machine. Whoever drives it passes the time (`now`, in ms on the member's own steady clock,
`ports.Clock.member_ms`), tells it what the coordinator said, and carries out the actions that it
returns, in their order. It is one member's, over all its sessions.

The rules:

1. A heartbeat's time is read BEFORE it is sent. Its acknowledgement, whenever it comes, makes the
   lease run until that time + ttl * (1 - drift). Nothing else does: not an answer's arrival, not
   the session's opening, not being told of a slot.
2. The member is primary of a slot while it holds a term for it AND the lease runs. A broken stream
   or a leaderless coordinator takes nothing away; the clock alone does.
3. When the lease has run out, the terms held are lost for ever, even if an acknowledgement comes
   late: it makes the lease run for later terms.
4. A term that was given up (released, run out, session over) is never taken up again.
5. News older than what is known, of another session, or with a term below the highest seen, is
   ignored.
6. A slot's next term is taken up only when the work under its last one has been stopped.

A slot's way:  told --lease runs--> held --lost, asked for--> stopping --stopped--> released
"""

from collections import OrderedDict, deque
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field, replace
from heapq import heappop, heappush
from itertools import islice
from math import inf
from typing import TypeAlias

from coord.core.leases import holder_deadline_ms

REMEMBERED_BEATS = 64
"""Unacknowledged heartbeats whose send times are kept. A lease sees about six (two an interval,
three intervals); those older than the lease could prolong nothing."""
REMEMBERED_SESSIONS = 16
"""Ended sessions whose late messages are told from a new session's."""
STOP_TIMEOUT_MS = 10_000
"""How long work may take to stop before the member lets its session run out, so that the slot does
not stay with somebody who neither works nor lets go. As long as a group's releases may take."""
URGENT_MS = 50
"""Between a heartbeat and an urgent one, for members that change their mind all the time."""
UNCONFIRMED_MAX = 1_000
"""Promotions before the next heartbeat must be acknowledged. This renews the lease between batches
of callbacks, and keeps a heartbeat at 15 KB, where nodes read up to 256 KiB."""
REPEATED_MAX = 1_000
"""Releases repeated with a heartbeat while no node answers. All those of the largest group would
keep the event loop too busy for the other members in it."""
FROZEN_MS = 500
"""Woken this much later than asked for, the process (or its machine) stood still."""


@dataclass(frozen=True, slots=True)
class SendBeat:
    """Send a heartbeat, now. Its time has been noted: being sent late only shortens the lease."""

    session: bytes
    sequence: int
    taken: tuple[tuple[int, int], ...]
    """(slot, term) taken up since the last acknowledged heartbeat."""
    hedge: bool
    """To another node than the last one: that one has not answered in time."""


@dataclass(frozen=True, slots=True)
class Promote:
    """Start to work under this term."""

    slot: int
    term: int


@dataclass(frozen=True, slots=True)
class Demote:
    """Stop all work under this term, then call `stopped`. It has no authority any more."""

    slot: int
    term: int
    why: str


@dataclass(frozen=True, slots=True)
class WarnAtRisk:
    """The lease will run out if no heartbeat is acknowledged soon. Said once for each such time."""

    left_ms: int


@dataclass(frozen=True, slots=True)
class SendReleased:
    session: bytes
    slot: int
    term: int
    stepping_down: bool


@dataclass(frozen=True, slots=True)
class SendClose:
    session: bytes


@dataclass(frozen=True, slots=True)
class Reopen:
    """Ask for a new session."""

    why: str


@dataclass(frozen=True, slots=True)
class Remark:
    """Something that people should read in the log."""

    text: str


Action: TypeAlias = (
    SendBeat | Promote | Demote | WarnAtRisk | SendReleased | SendClose | Reopen | Remark
)


@dataclass(frozen=True, slots=True)
class Authority:
    """What the member may claim; any thread may read it without a lock. Each change makes a new
    one, but `terms` is one dictionary for a session's life (there may be thousands). Terms leave it
    before a later deadline is written, so nobody ever sees an old term with a new deadline."""

    until_ms: int = 0
    """On the member's clock; this instant no longer counts."""
    terms: Mapping[int, int] = field(default_factory=dict)
    """Slot -> term."""

    def term(self, slot: int, now: int) -> int | None:
        return self.terms.get(slot) if now < self.until_ms else None


@dataclass(frozen=True, slots=True)
class _Sent:
    at_ms: int
    taken: tuple[tuple[int, int], ...]


@dataclass(frozen=True, slots=True)
class Stopping:
    term: int
    released: bool
    """Tell the coordinator afterwards (it does not know yet)."""
    stepping_down: bool


class StoppingWork:
    """By slot. Nothing here looks at all slots: a member may have to stop thousands at once."""

    def __init__(self) -> None:
        self._by_slot: dict[int, Stopping] = {}
        self._limits: list[tuple[int, int, int]] = []
        """A heap of (when it must have stopped, slot, term), also of work that has."""

    @property
    def slots(self) -> Collection[int]:
        return self._by_slot.keys()

    def begin(self, slot: int, stopping: Stopping, *, by_ms: int) -> None:
        self._by_slot[slot] = stopping
        heappush(self._limits, (by_ms, slot, stopping.term))

    def is_under_way(self, slot: int, term: int) -> bool:
        stopping = self._by_slot.get(slot)
        return stopping is not None and stopping.term == term

    def end(self, slot: int, term: int) -> Stopping | None:
        """None: no such work was stopping."""
        return self._by_slot.pop(slot) if self.is_under_way(slot, term) else None

    def is_late(self, now: int) -> bool:
        """Should any of it have stopped by now?"""
        while self._limits:
            by_ms, slot, term = self._limits[0]
            if self.is_under_way(slot, term):
                return now >= by_ms
            heappop(self._limits)
        return False


class LeaseTracker:
    """Rules 1-6 for one member. Every method returns the actions to carry out now."""

    def __init__(self, unconfirmed_max: float = inf) -> None:
        """`unconfirmed_max`: further promotions wait while so many are not yet acknowledged."""
        self._unconfirmed_max = unconfirmed_max
        self._terms: dict[int, int] = {}
        self.authority = Authority(0, self._terms)
        self.session: bytes | None = None
        """The session that the member lives in, if it has one."""
        self.lease_ms = 0
        self.heartbeat_ms = 0
        self._drift_ppm = 0
        self._deadline: int | None = None
        self._sequence = 0
        self._sent: dict[int, _Sent] = {}
        self._beating = False
        self._beat_at = 0
        self._confirmed_at = -URGENT_MS
        self._repeat_at = 0
        self._hedge_at: int | None = None
        self._warned = False
        self._expected_at: int | None = None
        self._index = -1
        # By slot; a group's slots are few enough to remember all that were ever this member's.
        self._told: dict[int, int] = {}
        self._fresh: OrderedDict[int, None] = OrderedDict()  # Candidates for promotion.
        self._highest: dict[int, int] = {}
        self._given_up: dict[int, int] = {}
        self._stopping = StoppingWork()
        self._unconfirmed: dict[int, int] = {}
        self._releases: dict[int, tuple[int, bool]] = {}
        self._ended: deque[bytes] = deque(maxlen=REMEMBERED_SESSIONS)
        self._leaving = False
        self._closing = False
        self._reopen: str | None = None
        self._farewell: bytes | None = None

    def is_primary(self, slot: int, now: int) -> bool:
        """Rule 2: a comparison with the clock, and nothing else."""
        return self.authority.term(slot, now) is not None

    @property
    def stopping(self) -> Collection[int]:
        """Slots without authority whose work has not come to its end."""
        return self._stopping.slots

    def wake_at(self) -> int | None:
        """When to call `tick`, if nothing happens before; None: only when something happens."""
        times = []
        if self._beating:
            times = [at for at in (self._beat_at, self._hedge_at) if at is not None]
        if self.authority.terms:
            times.append(self.authority.until_ms)
            if not self._warned:
                times.append(self.authority.until_ms - self.lease_ms // 3)
        return min(times, default=None)

    # What happened.

    def tick(self, now: int) -> list[Action]:
        """Time passed. May be called at any time, and must be at `wake_at`."""
        return self._expire(now) + self._due(now)

    def opened(
        self, now: int, session: bytes, *, lease_ms: int, heartbeat_ms: int, drift_ppm: int
    ) -> list[Action]:
        """A session began. Its lease does not run before the first acknowledged heartbeat."""
        actions = self._expire(now)
        if session == self.session or session in self._ended:
            return actions + self._due(now)
        if self.session is not None:
            actions += self._end_session(now, "a newer session took this one's place")
        self.session = session
        self.lease_ms, self.heartbeat_ms = lease_ms, heartbeat_ms
        self._drift_ppm = drift_ppm
        self._index = -1
        self._reopen = None
        self._beat_at = now
        return actions + self._idle() + self._due(now)

    def acked(self, now: int, session: bytes, sequence: int) -> list[Action]:
        """A majority has the heartbeat. Rule 3 comes first: what ran out stays lost."""
        actions = self._expire(now)
        sent = self._sent.get(sequence) if session == self.session else None
        if sent is not None:
            until = holder_deadline_ms(sent.at_ms, self.lease_ms, self._drift_ppm)
            self._deadline = until if self._deadline is None else max(self._deadline, until)
            self.authority = replace(self.authority, until_ms=self._deadline)
            self._sent = {number: beat for number, beat in self._sent.items() if number > sequence}
            for slot, term in sent.taken:
                if self._unconfirmed.get(slot) == term:
                    del self._unconfirmed[slot]
            newest = next(reversed(self._sent.values()), None)
            self._hedge_at = newest.at_ms + self.heartbeat_ms // 2 if newest else None
            self._warned = self._warned and self._deadline - now <= self.lease_ms // 3
        return actions + self._due(now)

    def roles(self, now: int, session: bytes, index: int, owned: Mapping[int, int]) -> list[Action]:
        """All that the session owns (slot -> term) in the coordinator's state at `index`."""
        actions = self._expire(now)
        if session != self.session or index < self._index:
            return actions + self._due(now)
        self._index = index
        self._told = {}
        for slot, term in owned.items():
            highest = self._highest.get(slot, 0)
            if term < highest:
                actions.append(
                    Remark(
                        f"ignored term {term} of slot {slot}: term {highest} was seen before. Was "
                        f"coord restored without a new epoch, or is this another cluster?"
                    )
                )
                continue
            self._highest[slot] = term
            if term > self._given_up.get(slot, 0) and self.authority.terms.get(slot) != term:
                self._told[slot] = term
        self._fresh = OrderedDict.fromkeys(self._told)
        lost = [
            slot
            for slot, term in self.authority.terms.items()
            if slot not in owned or owned[slot] > term
        ]
        actions += self._give_up(now, lost, "the coordinator took the slot away", released=False)
        # What is no longer listed has been noted as released.
        self._releases = {
            slot: known for slot, known in self._releases.items() if owned.get(slot) == known[0]
        }
        return actions + self._due(now)

    def release_requested(
        self, now: int, session: bytes, slot: int, term: int, timeout_ms: int, reason: str
    ) -> list[Action]:
        """The coordinator wants a slot back. The lease keeps running while the work is stopped."""
        actions = self._expire(now)
        # A node that has just restarted may repeat requests of long ago.
        is_news = term >= self._highest.get(slot, 0)
        if session == self.session and not self._closing and is_news:
            why = reason or "the coordinator asked for the slot"
            if self.authority.terms.get(slot) == term:
                actions += self._give_up(now, [slot], why, timeout_ms=timeout_ms)
            elif not self._stopping.is_under_way(slot, term):
                actions += self._release(slot, term)
        return actions + self._due(now)

    def step_down(self, now: int, slot: int) -> list[Action]:
        """The member itself wants to be rid of a slot."""
        actions = self._expire(now)
        if slot in self.authority.terms:
            actions += self._give_up(now, [slot], "this member stepped down", stepping_down=True)
        elif slot in self._told:
            actions += self._release(slot, self._told[slot], stepping_down=True)
        return actions + self._due(now)

    def stopped(self, now: int, slot: int, term: int) -> list[Action]:
        """The work that a Demote ended has come to its end."""
        actions = self._expire(now)
        stopping = self._stopping.end(slot, term)
        if stopping is not None:
            self._fresh[slot] = None
            last = self._leaving and not self.stopping
            if stopping.released and self.session is not None and not last:
                actions += self._release(slot, term, stepping_down=stopping.stepping_down)
            actions += self._idle()
        return actions + self._due(now)

    def closed(self, now: int, session: bytes, cause: str, reason: str) -> list[Action]:
        """The session is over, or its renewals are refused from now on."""
        actions = self._expire(now)
        if session == self.session:
            why = f"the session ended: {reason or cause}"
            if cause == "refused" and not self._closing:
                # It still stands until its lease ends: a goodbye spares the others that wait.
                self._farewell = session
            actions += self._end_session(now, why)
            self._reopen = why
            actions += self._idle()
        return actions + self._due(now)

    def stream_lost(self, now: int) -> list[Action]:
        """Takes nothing away. A heartbeat leaves at once, to attach the session elsewhere."""
        actions = self._expire(now)
        self._beat_at = self._repeat_at = now
        return actions + self._due(now)

    def hurry(self, now: int) -> list[Action]:
        """The member has something to say that should not wait for the next heartbeat's turn."""
        last = self._beat_at - self.heartbeat_ms
        self._beat_at = min(self._beat_at, max(now, last + URGENT_MS))
        return self.tick(now)

    def leave(self, now: int) -> list[Action]:
        """Gives everything up, then says goodbye. Final."""
        actions = self._expire(now)
        self._leaving = True
        actions += self._give_up(now, list(self.authority.terms), "this member is leaving")
        return actions + self._idle() + self._due(now)

    # What follows from it.

    def _expire(self, now: int) -> list[Action]:
        """Before anything else is believed: what has the clock taken away meanwhile?"""
        actions: list[Action] = []
        if self._expected_at is not None and now - self._expected_at > FROZEN_MS:
            late = now - self._expected_at
            actions.append(Remark(f"this process stood still, or was kept busy, for {late} ms"))
        self._expected_at = None
        if self.authority.terms and now >= self.authority.until_ms:
            why = "the lease ran out: no heartbeat was acknowledged in time"
            actions += self._give_up(now, list(self.authority.terms), why)
        return actions

    def _due(self, now: int) -> list[Action]:
        """What can be done now that could not before."""
        actions = self._take_up(now)
        # Where work does not stop in time, the session is left to run out.
        stuck = self._stopping.is_late(now)
        self._beating = self.session is not None and not self._closing and not stuck
        if self._beating:
            if now >= self._beat_at:
                actions += self._send_heartbeat(now)
            if self._hedge_at is not None and now >= self._hedge_at:
                actions += self._send_heartbeat(now, hedge=True)
        left = self.authority.until_ms - now
        if self.authority.terms and not self._warned and left <= self.lease_ms // 3:
            self._warned = True
            actions.append(WarnAtRisk(left))
        self._expected_at = self.wake_at()
        return actions

    def _take_up(self, now: int) -> list[Action]:
        if not self._fresh or self._leaving or self._deadline is None or now >= self._deadline:
            return []
        taken: dict[int, int] = {}
        while self._fresh and len(self._unconfirmed) + len(taken) < self._unconfirmed_max:
            slot, _ = self._fresh.popitem(last=False)
            if slot in self._told and slot not in self.stopping:
                taken[slot] = self._told.pop(slot)
        if taken:
            self._terms.update(taken)
            self.authority = Authority(self._deadline, self._terms)
            self._unconfirmed.update(taken)
            # The confirmation leaves at once; where slots come one by one, the next ones gather.
            self._beat_at = min(self._beat_at, max(now, self._confirmed_at + URGENT_MS))
        return [Promote(slot, term) for slot, term in taken.items()]

    def _send_heartbeat(self, now: int, *, hedge: bool = False) -> list[Action]:
        assert self.session is not None
        self._sequence += 1
        taken = tuple(self._unconfirmed.items())
        if taken:
            self._confirmed_at = now
        self._sent[self._sequence] = _Sent(now, taken)
        if len(self._sent) > REMEMBERED_BEATS:
            del self._sent[next(iter(self._sent))]
        actions: list[Action] = [SendBeat(self.session, self._sequence, taken, hedge)]
        if hedge:
            self._hedge_at = now + self.heartbeat_ms
            return actions
        self._beat_at = now + self.heartbeat_ms
        if self._hedge_at is None:
            self._hedge_at = now + self.heartbeat_ms // 2
        # A Released has no answer but the next roles: until then it is said again, each interval.
        if now >= self._repeat_at:
            self._repeat_at = self._beat_at
            limit = None if now < self.authority.until_ms else REPEATED_MAX
            for slot, (term, stepping_down) in islice(self._releases.items(), limit):
                actions.append(SendReleased(self.session, slot, term, stepping_down))
        return actions

    def _give_up(
        self,
        now: int,
        slots: Iterable[int],
        why: str,
        *,
        released: bool = True,
        stepping_down: bool = False,
        timeout_ms: int = STOP_TIMEOUT_MS,
    ) -> list[Action]:
        """Rule 4 begins here: authority ends before the work is told to stop."""
        actions: list[Action] = []
        for slot in slots:
            term = self._terms.pop(slot)
            self._given_up[slot] = term
            self._unconfirmed.pop(slot, None)
            stopping = Stopping(term, released, stepping_down)
            self._stopping.begin(slot, stopping, by_ms=now + timeout_ms)
            actions.append(Demote(slot, term, why))
        self.authority = replace(self.authority)
        return actions

    def _release(self, slot: int, term: int, *, stepping_down: bool = False) -> list[Action]:
        """Tells the coordinator that no work is or will be done under this term."""
        assert self.session is not None
        self._given_up[slot] = max(term, self._given_up.get(slot, 0))
        if self._told.get(slot, term + 1) <= term:
            del self._told[slot]
        self._releases[slot] = (term, stepping_down)
        return [SendReleased(self.session, slot, term, stepping_down)]

    def _end_session(self, now: int, why: str) -> list[Action]:
        assert self.session is not None
        self._ended.append(self.session)
        actions = self._give_up(now, list(self.authority.terms), why, released=False)
        self._terms = {}
        self.authority = replace(self.authority, terms=self._terms)
        self.session = self._deadline = self._hedge_at = None
        self._closing = False
        self._told, self._sent, self._unconfirmed, self._releases = {}, {}, {}, {}
        return actions

    def _idle(self) -> list[Action]:
        """What had to wait until all work is stopped: goodbyes, and the next life."""
        if self.stopping:
            return []
        actions: list[Action] = []
        if self._farewell is not None:
            actions.append(SendClose(self._farewell))
            self._farewell = None
        if self._leaving:
            if self.session is not None and not self._closing:
                self._closing = True
                actions.append(SendClose(self.session))
        elif self._reopen is not None:
            actions.append(Reopen(self._reopen))
            self._reopen = None
        return actions
