"""The member's lease state machine: when it may act as primary, and when it must stop.

`LeaseTracker` does no I/O. Its runner passes in each event with the time (`now`, in ms on the
member's monotonic clock, `Clock.member_ms`) and executes the returned actions in order. One
tracker serves one member across all of its sessions. Other modules may read its attributes, but
change it only through methods.

The rules:

1. A heartbeat's time is read BEFORE it is sent. Its acknowledgement, whenever it arrives, extends
   the lease to that time + ttl * (1 - drift). Nothing else extends it: not the arrival time of a
   reply, not opening a session, not being granted a slot. The one exception is failsafe mode
   (`failsafe/tracker.py`). For a lock's session, Open counts as the first heartbeat.
2. The member is primary of a slot while it holds a term for it AND the lease is valid. A broken
   stream or a cluster without a leader revokes nothing; only the clock does.
3. When the lease runs out, the terms held are lost for good. A late acknowledgement extends the
   lease only for later terms.
4. A term that was given up (released, expired, session ended) is never accepted again.
5. A message is ignored if it is older than one already seen, belongs to another session, or has a
   term below the highest seen.
6. A slot's next term is accepted only after the work under its previous term has stopped.
7. A grant that rule 4 or 5 forbids is released, at the moment when another grant would have been
   accepted. To the coordinator, that is a promotion followed at once by stepping down.

Whether the member serves under a term is only reported. No rule depends on it.

States of a slot:

    offered --lease valid--> held --lost or release requested--> stopping --stopped--> released
"""

import itertools
from collections import OrderedDict, deque
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass, field, replace
from heapq import heappop, heappush
from math import inf
from typing import TypeAlias

from coord.client.failsafe.tracker import (
    FailsafeAction,
    FailsafeListener,
    FailsafeTracker,
    FailsafeView,
    LeaseFacts,
    Peer,
)
from coord.client.lease.cadence import heartbeat_wait_ms
from coord.client.lease.pace import Pace
from coord.client.transport.hedging import Lease
from coord.core.leases import holder_deadline_ms
from coord.core.restarts import RestartNotice, RestartStatus
from coord.interfaces import MemberMs, NodeMs

REMEMBERED_HEARTBEATS = 64
"""Unacknowledged heartbeats whose send times are kept. Three are sent per lease, and a hedge for
each node; one that is older than the lease cannot extend it."""
REMEMBERED_SESSIONS = 16
"""Ended sessions that are kept so that their late messages are not taken for a new session."""
STOP_TIMEOUT_MS = 10_000
"""A group's default release timeout. It applies until a node reports the group's own."""
URGENT_MS = 50
"""Minimum gap before an expedited heartbeat. Limits members whose health flaps."""
UNCONFIRMED_MAX = 1_000
"""Maximum promotions since the last acknowledged heartbeat, and terms in one heartbeat. This renews
the lease between batches of callbacks and keeps a heartbeat at 15 KB; nodes accept 256 KiB."""
REPEATED_MAX = 1_000
"""Maximum releases resent with a heartbeat while no node replies. Resending all slots of the
largest group would starve the other members in the same event loop."""


@dataclass(frozen=True, slots=True)
class SendHeartbeat:
    """Send a heartbeat now. Its time is already recorded, so a delay only shortens the lease."""

    session: bytes
    sequence: int
    taken: tuple[tuple[int, int], ...]
    """(slot, term) under which the member serves, until a heartbeat with it is acknowledged."""
    hedge: bool
    """Send it on a further path, because no node has replied in time."""


@dataclass(frozen=True, slots=True)
class Promote:
    """Start working under this term."""

    slot: int
    term: int


@dataclass(frozen=True, slots=True)
class Demote:
    """The term is no longer valid. Stop all work under it, then call `LeaseTracker.stopped`."""

    slot: int
    term: int
    why: str


@dataclass(frozen=True, slots=True)
class Refuse:
    """A grant was released because of its low term. The slot's next grant may be no better."""

    slot: int
    why: str


@dataclass(frozen=True, slots=True)
class WarnAtRisk:
    """The lease will run out unless a heartbeat is acknowledged soon. Emitted once per episode."""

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
    """Open a new session."""

    why: str


@dataclass(frozen=True, slots=True)
class LogWarning:
    """Write `text` to the log."""

    text: str


Action: TypeAlias = (
    SendHeartbeat
    | Promote
    | Demote
    | Refuse
    | WarnAtRisk
    | SendReleased
    | SendClose
    | Reopen
    | LogWarning
    | FailsafeAction
)


@dataclass(frozen=True, slots=True)
class Authority:
    """The terms that the member holds and when its lease ends. Readable from any thread without a
    lock.

    Each change creates a new instance, but all instances of a session share the `terms` dictionary,
    which may have thousands of entries. Lost terms are removed before a later deadline is
    published, so a reader never sees an old term with a new deadline.
    """

    until_ms: MemberMs = MemberMs(0)
    """End of the lease on the member's clock, exclusive."""
    terms: Mapping[int, int] = field(default_factory=dict)
    """Slot -> term."""

    def term(self, slot: int, now: MemberMs) -> int | None:
        return self.terms.get(slot) if now < self.until_ms else None


@dataclass(frozen=True, slots=True)
class Renewal:
    """A heartbeat that another thread sends while the event loop is blocked."""

    session: bytes
    sequence: int
    index: int
    """That of the newest roles at the time."""
    authority: Authority
    """What holds once it is acknowledged."""


@dataclass(frozen=True, slots=True)
class _SentHeartbeat:
    at_ms: MemberMs
    taken: tuple[tuple[int, int], ...]
    promotions: int
    index: int
    """That of the newest roles at the time."""


@dataclass(frozen=True, slots=True)
class Stopping:
    term: int
    released: bool
    """Whether to send Released once the work has stopped: the coordinator still counts the slot as
    owned."""
    stepping_down: bool


class StoppingWork:
    """Slots that were demoted and whose work has not stopped yet.

    No method scans all slots, because a member may have to stop thousands at once.
    """

    def __init__(self) -> None:
        self._by_slot: dict[int, Stopping] = {}
        self._demotions: list[tuple[MemberMs, int, int]] = []
        """A heap of (time, slot, term). Entries of finished work are removed lazily."""

    @property
    def slots(self) -> Collection[int]:
        return self._by_slot.keys()

    def add(self, slot: int, stopping: Stopping, *, since_ms: MemberMs) -> None:
        self._by_slot[slot] = stopping
        heappush(self._demotions, (since_ms, slot, stopping.term))

    def contains(self, slot: int, term: int) -> bool:
        stopping = self._by_slot.get(slot)
        return stopping is not None and stopping.term == term

    def owned_term(self, slot: int) -> int | None:
        """The term whose work is stopping, unless the coordinator had ended it already."""
        stopping = self._by_slot.get(slot)
        return stopping.term if stopping is not None and stopping.released else None

    def pop(self, slot: int, term: int) -> Stopping | None:
        """Returns None if no work was stopping under this term."""
        return self._by_slot.pop(slot) if self.contains(slot, term) else None

    def is_overdue(self, now: MemberMs, timeout_ms: int) -> bool:
        """Whether any work has been stopping for `timeout_ms`."""
        while self._demotions:
            since_ms, slot, term = self._demotions[0]
            if self.contains(slot, term):
                return now >= since_ms + timeout_ms
            heappop(self._demotions)
        return False


class LeaseTracker:
    """Implements rules 1-7 for one member. Each event method returns the actions to execute."""

    def __init__(self, unconfirmed_max: float = inf) -> None:
        """Further promotions wait while `unconfirmed_max` of them are not yet acknowledged."""
        self._unconfirmed_max = unconfirmed_max
        self._terms: dict[int, int] = {}
        self.authority = Authority(MemberMs(0), self._terms)
        self.session: bytes | None = None
        """The member's current session, if any."""
        self.lease_ms = 0
        self.heartbeat_ms = 0
        self.release_timeout_ms = STOP_TIMEOUT_MS
        """How long work may take to stop before heartbeats cease, so that a stuck member does not
        keep the slot: the group's setting, as last reported."""
        self.timeout_factor = 1.0
        """See `Roles.timeout_factor`."""
        self.paused: bool | None = None
        """Whether an operator has paused the group, as last reported. None: not reported yet."""
        self.restart_notice: RestartNotice | None = None
        """The step of a rolling restart, as last reported."""
        self.restart_status: RestartStatus | None = None
        """For each heartbeat. Only the agent sets it."""
        self._wall_offset_ms: int | None = None
        """How far the wall clock is ahead of the member's. It only aligns heartbeats."""
        self.awaits_start = False
        """Whether the member serves under a new term only from `started` on, or else at once."""
        self.not_serving = ""
        """Why the member's program cannot work now. Meanwhile no term is reported as taken."""
        self.failed = False
        """The member reports itself failed, which has the same effect."""
        self.is_lock = False
        """The nodes treat the session as one use of a lock, which serves from its grant."""
        self._ran_out_at: MemberMs | None = None
        self._unrenewed: dict[int, tuple[int, MemberMs]] = {}
        """By slot: the last term that was lost for lack of a renewal, and its lease's end."""
        self._promote_at: MemberMs | None = None
        self._drift_ppm = 0
        self._deadline: MemberMs | None = None
        self._sequences = itertools.count(1)
        """Threads share it: an acknowledgement must not fit a heartbeat that was sent later."""
        self._renewed: Authority | None = None
        """The result of `finish_renewal`, and the only field that other threads set."""
        self._sent: dict[int, _SentHeartbeat] = {}
        self._sending = False
        self._pace = Pace()
        self._is_regular = False
        """Nothing but the interval calls for the next heartbeat."""
        self._heartbeat_at = self._last_heartbeat_at = MemberMs(0)
        self._confirmed_at = MemberMs(-URGENT_MS)
        self._repeat_at: MemberMs | None = MemberMs(0)
        """When releases are sent again. None: one lease after the next acknowledgement."""
        self._opened_at = MemberMs(0)
        self._promise_ends_at: MemberMs | None = None
        self._warned = False
        self._index = -1
        # Keyed by slot. A group has few enough slots to remember all that this member ever owned.
        self._offered: dict[int, int] = {}
        self._candidates: OrderedDict[int, None] = OrderedDict()  # Slots to promote next.
        self._deferred: set[int] = set()
        self._highest: dict[int, int] = {}
        self._given_up: dict[int, int] = {}
        self._stopping = StoppingWork()
        self._refused: dict[int, int] = {}  # Grants to release under rule 7.
        self._starting: dict[int, int] = {}  # Held terms that await `started`.
        self._unconfirmed: dict[int, int] = {}  # The other held terms, until they are reported.
        self._confirm_soon = False
        self._promotions = self._acked_promotions = 0
        self._releases: dict[int, tuple[int, bool]] = {}
        self._ended: deque[bytes] = deque(maxlen=REMEMBERED_SESSIONS)
        self._leaving = False
        self._closing = False
        self._reopen: str | None = None
        self._refused_session: bytes | None = None
        self.failsafe = FailsafeTracker()

    def is_primary(self, slot: int, now: MemberMs) -> bool:
        """Rule 2: only compares the lease deadline with `now`."""
        return self.authority.term(slot, now) is not None

    def owns(self, slot: int, term: int) -> bool:
        """Whether the term is held, or its work is stopping and the slot was not taken away."""
        return term in (self._terms.get(slot), self._stopping.owned_term(slot))

    def has_ended(self, session: bytes) -> bool:
        return session in self._ended

    def in_failsafe(self, now: MemberMs) -> bool:
        """Whether the member is primary only because of the other members' promises."""
        return self.is_primary(0, now) and now >= (self._deadline or MemberMs(0))

    @property
    def _can_serve(self) -> bool:
        return not self.not_serving and not self.failed

    @property
    def only_starting(self) -> bool:
        """Whether the member holds terms, and all of them await `started`."""
        return 0 < len(self._starting) == len(self._terms)

    def why_waiting(self) -> str:
        """Why a member that holds no term has not accepted or released its grants, if known."""
        slot = next(iter(self._offered or self._refused), None)
        if self._terms or slot is None:
            return ""
        if slot in self.stopping:
            return "its work under an earlier term has not stopped yet"
        if not self.failsafe.may_take_up():
            return "a former primary may still be working in failsafe mode"
        if slot in self._refused:
            return self._why_refused(slot, self._refused[slot])
        return "it waits after a failed promotion" if slot in self._deferred else ""

    @property
    def stopping(self) -> Collection[int]:
        """Slots that were demoted and whose work has not stopped yet."""
        return self._stopping.slots

    @property
    def may_keep_slot(self) -> bool:
        """Whether stopping work may run on under a renewed lease, as a lock's block may."""
        return False

    def stop_counts_from(self) -> MemberMs:
        """The release timeout begins at this time, or at the demotion if that is later."""
        return MemberMs(0)

    def is_overdue(self, now: MemberMs) -> bool:
        """Whether any work has had its release timeout."""
        timeout_ms = self.release_timeout_ms
        is_late = self._stopping.is_overdue(now, timeout_ms)
        return is_late and now >= self.stop_counts_from() + timeout_ms

    def lease(self) -> Lease | None:
        """What hedging has to protect. None while no heartbeats are sent."""
        if not self._sending:
            return None
        # A session that was never renewed ends one lease after it was opened.
        ends_ms = self._opened_at + self.lease_ms if self._deadline is None else self._deadline
        return Lease(ends_ms, self.lease_ms, self.heartbeat_ms, self.failsafe.view is not None)

    def wake_at(self) -> MemberMs | None:
        """When to call `tick` unless another event comes first. None: no timer is needed."""
        times = []
        if self._sending:
            due = (
                self._next_heartbeat_at(),
                self._promise_ends_at,
                self._promote_at,
                self.failsafe.wake_at,
            )
            times = [at for at in due if at is not None]
        if self.authority.terms:
            times.append(self.authority.until_ms)
            if not self._warned:
                times.append(self.authority.until_ms - self.lease_ms // 3)
        return min(times, default=None)

    # For any thread. The event loop may go on at any point in these.

    def latest_authority(self) -> Authority:
        """`authority`, or a renewal of the same session that no event has taken over yet."""
        renewed, own = self._renewed, self.authority
        if renewed is not None and renewed.terms is own.terms and renewed.until_ms > own.until_ms:
            return renewed
        return own

    def begin_renewal(self, now: MemberMs) -> Renewal | None:
        """Rule 1. None unless the member has work that needs the lease."""
        session = self.session
        terms, lease_ms, drift_ppm = self._terms, self.lease_ms, self._drift_ppm
        if session is None or not self._sending or not (terms or self.stopping):
            return None
        authority = Authority(holder_deadline_ms(now, lease_ms, drift_ppm), terms)
        sent = Renewal(session, next(self._sequences), self._index, authority)
        # A session counts as ended before any of these fields changes.
        return None if session in self._ended else sent

    def finish_renewal(
        self, now: MemberMs, sent: Renewal, index: int, owned: Mapping[int, int]
    ) -> None:
        """It was acknowledged, with the roles at log `index`. Rules 3 and 5 apply. Only the event
        loop can demote, so the lease is left to run out if a slot was taken away."""
        latest = self.latest_authority()
        is_current = sent.authority.terms is latest.terms and index >= sent.index
        owns_all = dict(latest.terms).items() <= owned.items()
        if is_current and owns_all and now < latest.until_ms < sent.authority.until_ms:
            self._renewed = sent.authority

    # Settings and reports. They take effect with the next event.

    def attach(self, node_ms: Callable[[], NodeMs], *, awaits_start: bool) -> None:
        """Promises run on the clock `node_ms`."""
        self.failsafe.node_ms, self.awaits_start = node_ms, awaits_start

    def set_timeouts(self, release_timeout_ms: int | None, factor: float) -> None:
        """From the roles. Those of an older node have no release timeout."""
        if release_timeout_ms is not None:
            self.release_timeout_ms = release_timeout_ms
        self.timeout_factor = max(1.0, factor)

    def add_stop_margin(self, margin_ms: Callable[[], int]) -> Callable[[], None]:
        """Some work is stopped this long before the lease ends. Returns what removes the margin."""
        self.failsafe.stop_margins.append(margin_ms)
        return lambda: self.failsafe.stop_margins.remove(margin_ms)

    def report_failed(self, failed: bool) -> None:
        self.failed = failed

    def report_not_serving(self, why: str) -> None:
        self.not_serving = why

    def report_restart(self, status: RestartStatus) -> None:
        self.restart_status = status

    def take_expiry(self) -> MemberMs | None:
        """The end of a lease with which terms were lost since the last call. For diagnosis."""
        ended_ms, self._ran_out_at = self._ran_out_at, None
        return ended_ms

    def unrenewed_ms(self, now: MemberMs, slot: int, term: int) -> int:
        """For `Released.unrenewed_for`. 0 if the term was given up for another reason."""
        lost, until_ms = self._unrenewed.get(slot, (0, now))
        length_ms = holder_deadline_ms(0, self.lease_ms, self._drift_ppm)
        return now - until_ms + length_ms if lost == term else 0

    def set_overloaded(self, overloaded: bool, reserve_ms: int | None = None) -> None:
        """Whether the node or this process cannot keep up. In failsafe mode it has no effect,
        because promises would cost more than the heartbeats. See `Pace.reserve_ms`."""
        self._pace.overloaded = overloaded and self.failsafe.view is None and not self.is_lock
        self._pace.reserve_ms = reserve_ms

    # Events.

    def tick(self, now: MemberMs, wall_ms: int | None = None) -> list[Action]:
        """Handles the passing of time. May be called at any time; must be called at `wake_at`."""
        if wall_ms is not None:
            self._wall_offset_ms = wall_ms - int(now)
        return self._expire(now) + self._due(now)

    def opened(
        self,
        now: MemberMs,
        session: bytes,
        *,
        lease_ms: int,
        heartbeat_ms: int,
        drift_ppm: int,
        is_lock: bool = False,
        requested_ms: MemberMs | None = None,
    ) -> list[Action]:
        """A session was opened. Its lease starts with the first acknowledged heartbeat, or for a
        lock at `requested_ms`, which is before its Open was first sent."""
        actions = self._expire(now)
        if session == self.session or session in self._ended:
            return actions + self._due(now)
        if self.session is not None:
            actions += self._end_session(now, "a newer session replaced this one")
        self.session = session
        self.lease_ms, self.heartbeat_ms = lease_ms, heartbeat_ms
        self._drift_ppm = drift_ppm
        self._index = -1
        self._reopen = None
        self._heartbeat_at = self._opened_at = now
        self._pace, self._is_regular = Pace(), False
        self.is_lock = is_lock
        if is_lock and requested_ms is not None:
            self._deadline = holder_deadline_ms(requested_ms, lease_ms, drift_ppm)
            self.authority = replace(self.authority, until_ms=self._deadline)
            self._heartbeat_at = max(now, requested_ms + heartbeat_ms)
        return actions + self._after_work_stopped() + self._due(now)

    def acked(self, now: MemberMs, session: bytes, sequence: int) -> list[Action]:
        """A majority has stored the heartbeat. Rule 3 applies first: expired terms stay lost."""
        actions = self._expire(now)
        sent = self._sent.get(sequence) if session == self.session else None
        if sent is not None:
            until = holder_deadline_ms(sent.at_ms, self.lease_ms, self._drift_ppm)
            self._deadline = until if self._deadline is None else max(self._deadline, until)
            until = max(self._deadline, self.failsafe.extended_ms)
            self.authority = replace(self.authority, until_ms=until)
            self._sent = {
                number: heartbeat for number, heartbeat in self._sent.items() if number > sequence
            }
            for slot, term in sent.taken:
                if self._unconfirmed.get(slot) == term:
                    del self._unconfirmed[slot]
            self._acked_promotions = sent.promotions
            self._pace.answered(now, sent.at_ms)
            self._confirm_soon |= len(sent.taken) >= self._unconfirmed_max
            self._warned = self._warned and until - now <= self.lease_ms // 3
            if self._repeat_at is None:
                self._repeat_at = now + self.lease_ms
        return actions + self._due(now)

    def check_log(self, now: MemberMs, session: bytes, sequence: int, index: int) -> list[Action]:
        """A node at log `index` (0: unknown) has acknowledged the heartbeat. That is later than all
        roles seen before it was sent, unless the nodes run on an old copy of their data. Rule 5
        would then hide their grants from this session, so it is replaced."""
        sent = self._sent.get(sequence)
        if session != self.session or sent is None or not 0 < index < sent.index:
            return []
        why = f"the nodes have gone back from log index {sent.index} to {index}"
        return self.closed(now, session, "refused", why)

    def roles(
        self,
        now: MemberMs,
        session: bytes,
        index: int,
        owned: Mapping[int, int],
        failsafe: FailsafeView | None = None,
        paused: bool = False,
        restart: RestartNotice | None = None,
        clock_lag_ms: int = 0,
    ) -> list[Action]:
        """The coordinator listed all slots that the session owns (slot -> term) at log `index`. A
        grant waits for `clock_lag_ms`: it may have come during a pause that has yet to show."""
        actions = self._expire(now)
        if session != self.session or index < self._index:
            return actions + self._due(now)
        self._index, self.paused, self.restart_notice = index, paused, restart
        self.failsafe.update(session, failsafe, is_owner=bool(owned))
        self._offered, self._refused = {}, {}
        for slot, term in owned.items():
            highest = self._highest[slot] = max(term, self._highest.get(slot, 0))
            if self._terms.get(slot) == term:
                continue
            if term > self._given_up.get(slot, 0) and term == highest:
                self._offered[slot] = term
            elif slot in self._terms:
                text = f"ignored term {term} of slot {slot}: term {highest} was seen before"
                actions.append(LogWarning(text))
            elif not self._is_releasing(slot, term):
                self._refused[slot] = term
        if self._offered and clock_lag_ms and self._promote_at is None:
            self._promote_at = now + clock_lag_ms
        self._candidates = OrderedDict.fromkeys(self._offered | self._refused)
        lost = [
            slot
            for slot, term in self.authority.terms.items()
            if slot not in owned or owned[slot] > term
        ]
        actions += self._give_up(now, lost, "the coordinator took the slot away", released=False)
        # A slot that is no longer listed confirms its release.
        self._releases = {
            slot: release
            for slot, release in self._releases.items()
            if owned.get(slot) == release[0]
        }
        return actions + self._due(now)

    def release_requested(
        self, now: MemberMs, session: bytes, slot: int, term: int, timeout_ms: int, reason: str
    ) -> list[Action]:
        """The coordinator asked for a slot back. Heartbeats continue while the work stops."""
        actions = self._expire(now)
        # A node that has just restarted may repeat outdated requests.
        refused = self._refused.get(slot) == term and slot not in self.stopping
        is_current = refused or term >= self._highest.get(slot, 0)
        if session == self.session and not self._closing and is_current:
            self.release_timeout_ms = timeout_ms
            why = reason or "the coordinator asked for the slot"
            if self.authority.terms.get(slot) == term:
                actions += self._give_up(now, [slot], why)
            elif not self._stopping.contains(slot, term):
                actions += self._release(slot, term)
        return actions + self._due(now)

    def step_down(self, now: MemberMs, slot: int) -> list[Action]:
        """The member gives up a slot voluntarily."""
        actions = self._expire(now)
        if slot in self.authority.terms:
            actions += self._give_up(now, [slot], "this member stepped down", stepping_down=True)
        elif slot in self._offered:
            actions += self._release(slot, self._offered[slot], stepping_down=True)
        return actions + self._due(now)

    def started(self, now: MemberMs, terms: Iterable[tuple[int, int]]) -> list[Action]:
        """The work that these Promotes asked for has begun. Each is a (slot, term)."""
        actions = self._expire(now)
        for slot, term in terms:
            if self._starting.get(slot) == term:
                self._unconfirmed[slot] = self._starting.pop(slot)
                self._confirm_soon = True
        return actions + self._due(now)

    def defer(self, slot: int) -> None:
        """Accepts no further term of the slot until `end_deferrals`. One that is offered meanwhile
        is released at once if the coordinator asks for it."""
        self._deferred.add(slot)

    def end_deferrals(self, now: MemberMs) -> list[Action]:
        self._candidates.update(dict.fromkeys(sorted(self._deferred)))
        self._deferred.clear()
        return self.tick(now)

    def stopped(self, now: MemberMs, slot: int, term: int) -> list[Action]:
        """The work that a Demote applied to has stopped."""
        actions = self._expire(now)
        stopping = self._stopping.pop(slot, term)
        if stopping is not None:
            self._candidates[slot] = None
            last = self._leaving and not self.stopping
            if stopping.released and self.session is not None and not last:
                actions += self._release(slot, term, stepping_down=stopping.stepping_down)
            actions += self._after_work_stopped()
        return actions + self._due(now)

    def closed(self, now: MemberMs, session: bytes, cause: str, reason: str) -> list[Action]:
        """The session has ended, or the coordinator refuses to renew it from now on."""
        actions = self._expire(now)
        if session == self.session:
            why = f"the session ended: {reason or cause}"
            if cause == "refused" and not self._closing:
                # A refused session lasts until its lease ends. Closing it lets a standby take over
                # sooner.
                self._refused_session = session
            actions += self._end_session(now, why)
            self._reopen = why
            actions += self._after_work_stopped()
        return actions + self._due(now)

    def stream_lost(self, now: MemberMs) -> list[Action]:
        """The stream broke. Keeps all terms, and sends a heartbeat at once to attach the session to
        another node."""
        actions = self._expire(now)
        self._heartbeat_at = self._repeat_at = now
        self._is_regular = False
        return actions + self._due(now)

    def hedge(self, now: MemberMs) -> list[Action]:
        """Sends an additional heartbeat, for a further path."""
        actions = self.tick(now)
        return actions + self._send_heartbeat(now, hedge=True) if self._sending else actions

    def expedite_heartbeat(self, now: MemberMs) -> list[Action]:
        """Sends the next heartbeat early, but at least URGENT_MS after the previous one."""
        self._heartbeat_at = min(self._heartbeat_at, max(now, self._last_heartbeat_at + URGENT_MS))
        self._is_regular = False
        return self.tick(now)

    def listening(
        self, now: MemberMs, listener: FailsafeListener, stopped_certificates: tuple[str, ...] = ()
    ) -> list[Action]:
        """The member's failsafe port is open. The certificates had stopped before that."""
        self.failsafe.stopped_certificates = stopped_certificates
        self.failsafe.listening(listener)
        return self.tick(now)

    def promised(self, now: MemberMs, round_: int, peer: Peer) -> list[Action]:
        """A peer agreed to an `AskPromise`. Rule 3 applies first: expired terms stay lost."""
        actions = self._expire(now)
        self.failsafe.answered(now, round_, peer)
        return actions + self._due(now)

    def promise(self, peer: Peer, term: int, duration_ms: int) -> str:
        """Answers a peer's request: returns why it is refused, or nothing."""
        working = bool(self.authority.terms or self.stopping)
        return self.failsafe.promise(peer, term, duration_ms, working=working)

    def leave(self, now: MemberMs) -> list[Action]:
        """Gives up all slots, then closes the session. The tracker cannot be used again."""
        actions = self._expire(now)
        self._leaving = True
        actions += self._give_up(now, list(self.authority.terms), "this member is leaving")
        return actions + self._after_work_stopped() + self._due(now)

    # State transitions.

    def _expire(self, now: MemberMs) -> list[Action]:
        """Applies lease expiry (rule 3). Runs before each event is handled."""
        actions: list[Action] = []
        if self._renewed is not None and (latest := self.latest_authority()) is not self.authority:
            self.authority, self._deadline, self._warned = latest, latest.until_ms, False
        if self.authority.terms and now >= self.authority.until_ms:
            self._ran_out_at = self.authority.until_ms
            why = "the lease ran out: no heartbeat was acknowledged in time"
            if detail := self.failsafe.why_not_extended(self._lease_facts()):
                why = f"{why}, and {detail}"
            actions += self._give_up(now, list(self.authority.terms), why)
            # After an outage, the nodes have to catch up with the releases of all members.
            self._repeat_at = None
        return actions

    def _next_heartbeat_at(self) -> MemberMs:
        if not (self._pace.overloaded and self._is_regular):
            return self._heartbeat_at
        stops_at = self.authority.until_ms - self.failsafe.stop_margin_ms() if self._terms else None
        if self._offered or self.stopping:
            stops_at = self._last_heartbeat_at  # Starting and stopping leave no time to spare.
        paced_at = self._pace.due_at(self.lease_ms, stops_at, self._wall_offset_ms)
        return max(self._heartbeat_at, paced_at)

    def _due(self, now: MemberMs) -> list[Action]:
        """Returns the promotions, heartbeats and warnings that are due. Runs after each event."""
        # Read first: if a promise ends between the two readings, the timer still fires.
        promised_ms = self.failsafe.promise_left_ms()
        self._promise_ends_at = now + promised_ms if promised_ms else None
        actions = self._promote(now)
        if self._confirm_soon and self._unconfirmed and self._can_serve:
            self._confirm_at_once(now)
        # If work does not stop in time, heartbeats cease and the session expires.
        stuck = self.is_overdue(now)
        self._sending = self.session is not None and not self._closing and not stuck
        if self._sending:
            if now >= self._next_heartbeat_at():
                actions += self._send_heartbeat(now)
            if self.failsafe.view is not None:
                actions += self._run_failsafe(now)
        left = self.authority.until_ms - now
        if self.authority.terms and not self._warned and left <= self.lease_ms // 3:
            self._warned = True
            actions.append(WarnAtRisk(left))
        return actions

    def _run_failsafe(self, now: MemberMs) -> list[Action]:
        lease = self._lease_facts()
        if lease.term is None and self._deadline is not None and now < self.authority.until_ms:
            # Like heartbeats, promises renew the lease while the work stops.
            lease = lease._replace(term=self._stopping.owned_term(0))
        actions: list[Action] = [*self.failsafe.due(now, lease)]
        until = self.failsafe.extended_ms
        if lease.term is not None and until > self.authority.until_ms:
            self.authority = replace(self.authority, until_ms=until)
            self._warned = self._warned and until - now <= self.lease_ms // 3
        return actions

    def _lease_facts(self) -> LeaseFacts:
        return LeaseFacts(
            session=self.session or b"",
            term=self._terms.get(0),
            stopping=bool(self.stopping),
            deadline_ms=self._deadline,
            lease_ms=self.lease_ms,
            heartbeat_ms=self.heartbeat_ms,
            drift_ppm=self._drift_ppm,
        )

    def _promote(self, now: MemberMs) -> list[Action]:
        if self._promote_at is not None and now < self._promote_at:
            return []
        self._promote_at = None
        if not self._candidates or self._leaving or self._deadline is None:
            return []
        # Work that starts on a lease at risk would most likely be stopped again.
        if self._deadline - now <= self.lease_ms // 3:
            return []
        if not self.failsafe.may_take_up():
            return []
        actions: list[Action] = []
        accepted: dict[int, int] = {}
        room = self._unconfirmed_max - (self._promotions - self._acked_promotions)
        while self._candidates and len(accepted) < room:
            slot, _ = self._candidates.popitem(last=False)
            if slot in self.stopping or slot in self._deferred:
                continue
            if slot in self._offered:
                accepted[slot] = self._offered.pop(slot)
            elif slot in self._refused:
                actions += self._refuse(slot, self._refused[slot])
        if accepted:
            self.failsafe.term_started()
            self._terms.update(accepted)
            self.authority = Authority(self._deadline, self._terms)
            self._promotions += len(accepted)
            self._begin(accepted)
            if len(accepted) >= room:  # The next batch waits for an acknowledgement.
                self._confirm_at_once(now)
        return actions + [Promote(slot, term) for slot, term in accepted.items()]

    def _begin(self, terms: Mapping[int, int]) -> None:
        if self.is_lock:
            return
        (self._starting if self.awaits_start else self._unconfirmed).update(terms)
        self._confirm_soon |= not self.awaits_start

    def _confirm_at_once(self, now: MemberMs) -> None:
        """Slots that begin to serve one by one within URGENT_MS share a heartbeat."""
        self._heartbeat_at = min(self._heartbeat_at, max(now, self._confirmed_at + URGENT_MS))
        self._is_regular = False

    def _refuse(self, slot: int, term: int) -> list[Action]:
        """Rule 7. After a term that was merely given up, the next one is acceptable."""
        actions = self._release(slot, term, stepping_down=True)
        if term < self._highest[slot]:
            actions.append(Refuse(slot, self._why_refused(slot, term)))
        return actions

    def _why_refused(self, slot: int, term: int) -> str:
        return (
            f"it refuses term {term} of slot {slot}, because it has seen term "
            f"{self._highest[slot]}. Did the nodes lose their data, or is this another cluster? "
            f"If lower terms are safe for the service, restart this member"
        )

    def _is_releasing(self, slot: int, term: int) -> bool:
        sent = self._releases.get(slot)
        return self._stopping.owned_term(slot) == term or (sent is not None and sent[0] == term)

    def _send_heartbeat(self, now: MemberMs, *, hedge: bool = False) -> list[Action]:
        assert self.session is not None
        sequence = next(self._sequences)
        count = int(min(len(self._unconfirmed), self._unconfirmed_max)) if self._can_serve else 0
        taken = tuple(itertools.islice(self._unconfirmed.items(), count))
        if taken:
            self._confirmed_at = now
        # Terms that are held back are reported as soon as the member can serve.
        self._confirm_soon = bool(self._unconfirmed) and not taken
        self._pace.sent(now)
        self._sent[sequence] = _SentHeartbeat(now, taken, self._promotions, self._index)
        if len(self._sent) > REMEMBERED_HEARTBEATS:
            del self._sent[next(iter(self._sent))]
        actions: list[Action] = [SendHeartbeat(self.session, sequence, taken, hedge)]
        if hedge and not self._pace.overloaded:
            return actions
        self._last_heartbeat_at, wait_ms = now, self.heartbeat_ms
        if self._wall_offset_ms is not None:
            wait_ms = heartbeat_wait_ms(int(now) + self._wall_offset_ms, wait_ms)
        self._heartbeat_at, self._is_regular = now + wait_ms, True
        # Only the next Roles message confirms a Released, so resend it until then.
        if self._repeat_at is not None and now >= self._repeat_at:
            valid = now < self.authority.until_ms
            sparing = self._releases and not valid
            self._repeat_at = now + self.lease_ms if sparing else self._heartbeat_at
            limit = None if valid else REPEATED_MAX
            for slot, (term, stepping_down) in itertools.islice(self._releases.items(), limit):
                actions.append(SendReleased(self.session, slot, term, stepping_down))
        return actions

    def _give_up(
        self,
        now: MemberMs,
        slots: Iterable[int],
        why: str,
        *,
        released: bool = True,
        stepping_down: bool = False,
    ) -> list[Action]:
        """Revokes the terms (rule 4) before the work is asked to stop."""
        actions: list[Action] = []
        left_ms = self.authority.until_ms - now
        # Margins are at most half of the lease, and there can be one for each slot.
        is_late = left_ms <= 0 or (
            left_ms <= self.lease_ms // 2 and left_ms <= self.failsafe.stop_margin_ms()
        )
        for slot in slots:
            term = self._terms.pop(slot)
            if is_late:
                self._unrenewed[slot] = (term, self.authority.until_ms)
            self._given_up[slot] = term
            self._starting.pop(slot, None)
            self._unconfirmed.pop(slot, None)
            stopping = Stopping(term, released, stepping_down)
            self._stopping.add(slot, stopping, since_ms=now)
            actions.append(Demote(slot, term, why))
        self.authority = replace(self.authority)
        return actions

    def _release(self, slot: int, term: int, *, stepping_down: bool = False) -> list[Action]:
        """Reports to the coordinator that no work runs or will run under this term."""
        assert self.session is not None
        self._given_up[slot] = max(term, self._given_up.get(slot, 0))
        if self._offered.get(slot, term + 1) <= term:
            del self._offered[slot]
        if self._refused.get(slot) == term:
            del self._refused[slot]
        self._releases[slot] = (term, stepping_down)
        return [SendReleased(self.session, slot, term, stepping_down)]

    def _end_session(self, now: MemberMs, why: str) -> list[Action]:
        assert self.session is not None
        self._ended.append(self.session)
        actions = self._give_up(now, list(self.authority.terms), why, released=False)
        self._terms = {}
        self.authority = replace(self.authority, terms=self._terms)
        self.session = self._deadline = None
        self._closing = False
        self._offered, self._refused, self._sent, self._releases = {}, {}, {}, {}
        self._acked_promotions = self._promotions
        return actions

    def _after_work_stopped(self) -> list[Action]:
        """Closes or reopens the session, which has to wait until all work has stopped."""
        if self.stopping:
            return []
        actions: list[Action] = []
        if self._refused_session is not None:
            actions.append(SendClose(self._refused_session))
            self._refused_session = None
        if self._leaving:
            if self.session is not None and not self._closing:
                self._closing = True
                actions.append(SendClose(self.session))
        elif self._reopen is not None:
            actions.append(Reopen(self._reopen))
            self._reopen = None
        return actions
