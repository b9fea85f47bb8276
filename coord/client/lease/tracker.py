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
5. A message is ignored if it is older than one already seen, or belongs to another session. A term
   below the highest seen for its slot is never accepted.
6. A slot's next term is accepted only after the work under its previous term has stopped.
7. A grant that rule 4 or 5 forbids is released, at the moment when another grant would have been
   accepted. To the coordinator, that is a promotion followed at once by stepping down.

States of a slot:

    offered --accepted--> held --lost or release requested--> stopping --stopped--> released

A term is accepted only while more than a third of the lease is left. `_promote` has all conditions.

Each event first applies `_expire`, then its own change, and then `_due`. The rules are in:

    1   `_send_heartbeat`, `acked`, `opened`, `_run_failsafe`; `begin_renewal`, `finish_renewal`
    2   `Authority.term`. `_promote` adds terms, and only `_give_up` removes them.
        `HandoffTracker.resume` inherits terms and their lease from the previous process.
    3   `_expire`
    4   `_give_up` and `_release` record the term, and `_sort_grants` checks it.
    5   the first condition of each message's method, and `_sort_grants`
    6   `_promote`, `stopped`
    7   `_sort_grants`, `_refuse`
"""

import itertools
from collections import deque
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass, replace
from math import inf

from coord.client.failsafe.tracker import (
    FailsafeListener,
    FailsafeTracker,
    FailsafeView,
    LeaseFacts,
    Peer,
)
from coord.client.lease.actions import (
    Action,
    Demote,
    LogWarning,
    Promote,
    RefuseGrant,
    SendHeartbeat,
    SendReleased,
)
from coord.client.lease.ending import SessionEnding
from coord.client.lease.expiry import ExpiryReports, at_risk_from
from coord.client.lease.notices import Notices
from coord.client.lease.promotions import PromotionQueue
from coord.client.lease.records import Authority, Lease, Renewal
from coord.client.lease.releases import PendingReleases
from coord.client.lease.schedule import HeartbeatSchedule, WorkFacts
from coord.client.lease.serving import ServingState, SlotTerms
from coord.client.lease.stopping import Stopping, StoppingWork
from coord.core.leases import holder_deadline_ms
from coord.core.restarts import RestartNotice
from coord.interfaces import MemberMs, NodeMs

URGENT_HEARTBEATS = 10
"""Heartbeats per lease while `_stops_are_costly`. The nodes allow 12."""
REMEMBERED_HEARTBEATS = 64
"""Unacknowledged heartbeats whose send times are kept. Up to ten are sent per lease, and a hedge
for each node; one that is older than the lease cannot extend it."""
REMEMBERED_SESSIONS = 16
"""Ended sessions that are kept so that their late messages are not taken for a new session."""
STOP_TIMEOUT_MS = 10_000
"""A group's default release timeout. It applies until a node reports the group's own."""
RAN_OUT = "the lease ran out: no heartbeat was acknowledged in time"


@dataclass(frozen=True, slots=True)
class _SentHeartbeat:
    at_ms: MemberMs
    taken: SlotTerms
    promotions: int
    """`PromotionQueue.count` when it was sent."""
    index: int
    """The log index of the newest roles that the member had seen when it sent the heartbeat."""


class LeaseTracker:
    """Implements rules 1-7 for one member. Each event method returns the actions to execute."""

    def __init__(self, unconfirmed_max: float = inf) -> None:
        """Further promotions wait while `unconfirmed_max` of them are not yet acknowledged."""
        # The session. `opened` sets its settings, which stay until the next one is opened.
        self.session: bytes | None = None
        """None before the first session, and between two."""
        self.lease_ms = 0
        self.heartbeat_ms = 0
        self._drift_ppm = 0
        self._opened_at = MemberMs(0)
        self.is_lock = False
        """The nodes treat the session as one use of a lock, which serves from its grant."""
        self._index = -1
        """The log index of the session's newest roles, or -1 before the first (rule 5)."""
        self._ended: deque[bytes] = deque(maxlen=REMEMBERED_SESSIONS)

        self._stops_are_costly = False
        """Whether a stop cuts all sessions, as in a database. Such a primary renews often, so that
        most of its lease is left when the network is interrupted."""

        # The slots. Each dictionary maps a slot to a term.
        self._offered: dict[int, int] = {}
        """Grants in the newest roles that rules 4 and 5 allow, until accepted or released."""
        self._refused: dict[int, int] = {}
        """Grants in the newest roles that rule 4 or 5 forbids, until released (rule 7)."""
        self._terms: dict[int, int] = {}
        """The held terms. It is the same object as `authority.terms`. Each session has its own, by
        which other threads tell whether a renewal belongs to the current session."""
        self._stopping = StoppingWork()
        """From Demote until `stopped`, even if the session ends. None of its slots is held."""
        self._highest: dict[int, int] = {}
        """The highest term in the roles of any session (rule 5). No entry is ever removed; the size
        of the group bounds them."""
        self._given_up: dict[int, int] = {}
        """The highest term that was given up in any session (rule 4). No entry is ever removed."""
        self._promote_at: MemberMs | None = None
        """No grant is accepted before this time. After a pause of the virtual machine, the clock
        takes a moment to catch up, and until then an expired lease looks valid."""
        self.release_timeout_ms = STOP_TIMEOUT_MS
        """How long work may take to stop before heartbeats cease, so that a stuck member does not
        keep the slot: the group's setting, as last reported."""

        # The lease.
        self._deadline: MemberMs | None = None
        """When the lease ends, not counting failsafe promises. None until the session's first
        renewal, and then it only grows."""
        self.authority = Authority(MemberMs(0), self._terms)
        """The held terms and the end of the lease (rule 2). While terms are held, that end is
        `_deadline`, or later if failsafe promises have extended it."""
        self._sending = False
        """Whether heartbeats are sent: a session is open and not closing, and no stopping work has
        exceeded the release timeout."""
        self._sequences = itertools.count(1)
        """Numbers the heartbeats of all threads. If a number were used twice, the acknowledgement
        of the earlier heartbeat could extend the lease from the time of the later one."""
        self._sent: dict[int, _SentHeartbeat] = {}
        """By sequence number: the session's heartbeats since the newest acknowledged one."""
        self._renewed: Authority | None = None
        """The result of `finish_renewal`, and the only field that other threads set. The event loop
        never clears it, because that could overwrite a newer one."""
        self.failsafe = FailsafeTracker()
        self._promise_ends_at: MemberMs | None = None
        """When this member's own promises stop delaying its grants. It only sets the timer."""

        # The parts that time messages and report. None can extend the lease or accept a term.
        self._schedule = HeartbeatSchedule()
        self._promotions = PromotionQueue(unconfirmed_max)
        self._releases = PendingReleases()
        self._ending = SessionEnding()
        self.serving = ServingState(unconfirmed_max)
        self.expiry = ExpiryReports()
        self.notices = Notices()

    # Queries.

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
    def valid_ms(self) -> int:
        """How long a heartbeat renews the lease for."""
        return holder_deadline_ms(0, self.lease_ms, self._drift_ppm)

    def why_waiting(self) -> str:
        """Why a member that holds no term has not accepted or released its grants, if known."""
        # A primary's renewing thread calls this too, and must not iterate over the loop's state.
        slot = None if self._terms else next(iter(self._offered or self._refused), None)
        if slot is None:
            return ""
        if slot in self.stopping:
            return "its work under an earlier term has not stopped yet"
        if not self.failsafe.may_take_up():
            return "a former primary may still be working in failsafe mode"
        if slot in self._refused:
            return self._why_refused(slot, self._refused[slot])
        return "it waits after a failed promotion" if self._promotions.is_deferred(slot) else ""

    def with_failsafe_cause(self, why: str) -> str:
        """Adds to the reason for a lease's end why failsafe mode does not prevent that."""
        detail = self.failsafe.why_not_extended(self._lease_facts())
        return f"{why}, and {detail}" if detail else why

    @property
    def stopping(self) -> Collection[int]:
        """Slots that were demoted and whose work has not stopped yet."""
        return self._stopping.slots

    def is_overdue(self, now: MemberMs) -> bool:
        """Whether any work has had its release timeout."""
        return self._stopping.is_overdue(now, self.release_timeout_ms)

    def lease(self) -> Lease | None:
        """For the transport, to decide when to try other nodes. None if no heartbeats are sent."""
        if not self._sending:
            return None
        # A session that was never renewed ends one lease after it was opened.
        ends_ms = self._opened_at + self.lease_ms if self._deadline is None else self._deadline
        failsafe = self.failsafe.view is not None
        return Lease(ends_ms, self.lease_ms, self.heartbeat_ms, failsafe, self._is_urgent())

    def _is_urgent(self) -> bool:
        return self._stops_are_costly and bool(self._terms)

    def wake_at(self) -> MemberMs | None:
        """When to call `tick` unless another event comes first. None: no timer is needed."""
        times: list[MemberMs | None] = []
        if self._sending:
            heartbeat_at = self._schedule.next_at(self._work_facts)
            times += heartbeat_at, self._promise_ends_at, self._promote_at, self.failsafe.wake_at
        if self._terms:
            until_ms = self.authority.until_ms
            times += until_ms, self.expiry.wake_at(until_ms, self.lease_ms)
        return min([at for at in times if at is not None], default=None)

    # For any thread. The event loop may go on at any point in these.

    def latest_authority(self) -> Authority:
        """`authority`, or a renewal of the same session that no event has taken over yet."""
        renewed, own = self._renewed, self.authority
        if renewed is not None and renewed.terms is own.terms and renewed.until_ms > own.until_ms:
            return renewed
        return own

    def begin_renewal(self, now: MemberMs) -> Renewal | None:
        """Prepares a heartbeat that another thread sends while the event loop is blocked (rule 1).
        None unless the member has work that needs the lease."""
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

    # Settings. They take effect with the next event.

    def attach(self, node_ms: Callable[[], NodeMs], *, awaits_start: bool) -> None:
        """Promises run on the clock `node_ms`."""
        self.failsafe.node_ms = node_ms
        self.serving.set_awaits_start(awaits_start)

    def set_timeouts(self, release_timeout_ms: int | None, factor: float) -> None:
        """From the roles. They have no release timeout once the group is gone."""
        if release_timeout_ms is not None:
            self.release_timeout_ms = release_timeout_ms
        self.notices.set_timeout_factor(factor)

    def mark_stops_as_costly(self) -> None:
        self._stops_are_costly = True

    def add_stop_margin(self, margin_ms: Callable[[], int]) -> Callable[[], None]:
        """Some work is stopped this long before the lease ends. Returns what removes the margin."""
        self.failsafe.stop_margins.append(margin_ms)
        return lambda: self.failsafe.stop_margins.remove(margin_ms)

    def set_overloaded(self, overloaded: bool, reserve_ms: int | None = None) -> None:
        """Whether the node or this process cannot keep up. In failsafe mode it has no effect,
        because promises would cost more than the heartbeats. See `OverloadPace.reserve_ms`."""
        may_delay = self.failsafe.view is None and not self.is_lock
        self._schedule.set_overloaded(overloaded and may_delay, reserve_ms)

    def set_heartbeat_steps(self, steps: int) -> None:
        """See `cadence.heartbeat_wait_ms`."""
        self._schedule.steps = steps

    # Events.

    def tick(self, now: MemberMs, wall_ms: int | None = None) -> list[Action]:
        """Handles the passing of time. May be called at any time; must be called at `wake_at`."""
        if wall_ms is not None:
            self._schedule.set_wall_clock(now, wall_ms)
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
        self._opened_at = now
        self.is_lock = is_lock
        self._ending.opened()
        self._schedule.begin_session(now, session)
        if is_lock and requested_ms is not None:
            self._deadline = holder_deadline_ms(requested_ms, lease_ms, drift_ppm)
            self.authority = replace(self.authority, until_ms=self._deadline)
            self._schedule.send_at(max(now, requested_ms + heartbeat_ms))
        return actions + self._after_work_stopped() + self._due(now)

    def acked(
        self, now: MemberMs, session: bytes, sequence: int, *, vouched: bool = False
    ) -> list[Action]:
        """Extends the lease for a stored or `vouched` heartbeat. Rule 3 applies first: expired
        terms stay lost."""
        actions = self._expire(now)
        sent = self._sent.get(sequence) if session == self.session else None
        if sent is not None:
            until = holder_deadline_ms(sent.at_ms, self.lease_ms, self._drift_ppm)
            self._deadline = until if self._deadline is None else max(self._deadline, until)
            self._extend(now, max(self._deadline, self.failsafe.extended_ms))
            self._sent = {
                number: heartbeat for number, heartbeat in self._sent.items() if number > sequence
            }
            self._schedule.acked(now, sent.at_ms)
            self._promotions.acked(sent.promotions)
            self._releases.acked(now, self.lease_ms)
            self.serving.acked(sent.taken, vouched=vouched)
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
        self._index = index
        self.notices.follow_roles(paused, restart)
        self.failsafe.update(session, failsafe, is_owner=bool(owned))
        actions += self._sort_grants(owned)
        if self._offered and clock_lag_ms and self._promote_at is None:
            self._promote_at = now + clock_lag_ms
        self._promotions.replace(self._offered | self._refused)
        lost = [
            slot for slot, term in self._terms.items() if slot not in owned or owned[slot] > term
        ]
        actions += self._give_up(now, lost, "the coordinator took the slot away", owned=False)
        self._releases.follow_roles(owned)
        return actions + self._due(now)

    def release_requested(
        self, now: MemberMs, session: bytes, slot: int, term: int, timeout_ms: int, reason: str
    ) -> list[Action]:
        """The coordinator asked for a slot back. Heartbeats continue while the work stops."""
        actions = self._expire(now)
        # A node that has just restarted may repeat outdated requests.
        refused = self._refused.get(slot) == term and slot not in self.stopping
        is_current = refused or term >= self._highest.get(slot, 0)
        if session == self.session and not self._ending.closing and is_current:
            self.release_timeout_ms = timeout_ms
            why = reason or "the coordinator asked for the slot"
            if self._terms.get(slot) == term:
                actions += self._give_up(now, [slot], why)
            elif not self._stopping.contains(slot, term):
                actions += self._release(slot, term)
        return actions + self._due(now)

    def step_down(self, now: MemberMs, slot: int) -> list[Action]:
        """The member gives up a slot voluntarily."""
        actions = self._expire(now)
        if slot in self._terms:
            actions += self._give_up(now, [slot], "this member stepped down", stepping_down=True)
        elif slot in self._offered:
            actions += self._release(slot, self._offered[slot], stepping_down=True)
        return actions + self._due(now)

    def started(self, now: MemberMs, terms: Iterable[tuple[int, int]]) -> list[Action]:
        """The work that these Promotes asked for has begun. Each is a (slot, term)."""
        actions = self._expire(now)
        self.serving.started(terms)
        return actions + self._due(now)

    def defer(self, slot: int) -> None:
        """Accepts no further term of the slot until `end_deferrals`. One that is offered meanwhile
        is released at once if the coordinator asks for it."""
        self._promotions.defer(slot)

    def end_deferrals(self, now: MemberMs) -> list[Action]:
        self._promotions.end_deferrals()
        return self.tick(now)

    def stopped(self, now: MemberMs, slot: int, term: int) -> list[Action]:
        """The work that a Demote applied to has stopped."""
        actions = self._expire(now)
        stopping = self._stopping.pop(slot, term)
        if stopping is not None:
            self._promotions.add(slot)
            # The Close that follows the last work also releases its slot.
            last = self._ending.leaving and not self.stopping
            if stopping.owned and self.session is not None and not last:
                actions += self._release(slot, term, stepping_down=stopping.stepping_down)
            actions += self._after_work_stopped()
        return actions + self._due(now)

    def closed(self, now: MemberMs, session: bytes, cause: str, reason: str) -> list[Action]:
        """The session has ended, or the coordinator refuses to renew it from now on."""
        actions = self._expire(now)
        if session == self.session:
            why = f"the session ended: {reason or cause}"
            actions += self._end_session(now, why)
            self._ending.closed(session, why, refused=cause == "refused")
            actions += self._after_work_stopped()
        return actions + self._due(now)

    def stream_lost(self, now: MemberMs) -> list[Action]:
        """The stream broke. Keeps all terms, and sends a heartbeat at once to attach the session to
        another node."""
        actions = self._expire(now)
        self._schedule.send_at(now)
        self._releases.stream_lost(now)
        return actions + self._due(now)

    def hedge(self, now: MemberMs) -> list[Action]:
        """Sends an additional heartbeat, for a further path."""
        actions = self.tick(now)
        return actions + self._send_heartbeat(now, hedge=True) if self._sending else actions

    def expedite_heartbeat(self, now: MemberMs, *, at_once: bool = False) -> list[Action]:
        """Sends the next heartbeat early. The caller limits how often that is `at_once`."""
        if at_once:
            self._schedule.send_at(now)
        else:
            self._schedule.expedite(now)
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
        working = bool(self._terms or self.stopping)
        return self.failsafe.promise(peer, term, duration_ms, working=working)

    def leave(self, now: MemberMs) -> list[Action]:
        """Gives up all slots, then closes the session. The tracker cannot be used again."""
        actions = self._expire(now)
        self._ending.leave()
        actions += self._give_up(now, list(self._terms), "this member is leaving")
        return actions + self._after_work_stopped() + self._due(now)

    # Before and after each event.

    def _expire(self, now: MemberMs) -> list[Action]:
        """Takes over another thread's renewal, and then applies rule 3. Runs before each event."""
        actions: list[Action] = []
        if self._renewed is not None and (latest := self.latest_authority()) is not self.authority:
            self.authority, self._deadline = latest, latest.until_ms
            self.expiry.renewed_by_thread()
        if self._terms and now >= self.authority.until_ms:
            self.expiry.ran_out(self.authority.until_ms)
            actions += self._give_up(now, list(self._terms), self.with_failsafe_cause(RAN_OUT))
            self._releases.lease_ran_out()
        return actions

    def _due(self, now: MemberMs) -> list[Action]:
        """Returns the promotions, heartbeats and warnings that are due. Runs after each event."""
        # Read first: if a promise ends between the two readings, the timer still fires.
        promised_ms = self.failsafe.promise_left_ms()
        self._promise_ends_at = now + promised_ms if promised_ms else None
        actions = self._promote(now)
        if self.serving.needs_heartbeat():
            self._schedule.expedite_taken(now)
        # If work does not stop in time, heartbeats cease and the session expires.
        stuck = self.is_overdue(now)
        self._sending = self.session is not None and not self._ending.closing and not stuck
        if self._sending:
            if now >= self._schedule.next_at(self._work_facts):
                actions += self._send_heartbeat(now)
            if self.failsafe.view is not None:
                actions += self._run_failsafe(now)
        if self._terms:
            actions += self.expiry.due(now, self.authority.until_ms, self.lease_ms)
        return actions

    # Renewing the lease.

    def _send_heartbeat(self, now: MemberMs, *, hedge: bool = False) -> list[Action]:
        """Rule 1: records the time before the runner can send anything."""
        assert self.session is not None
        sequence, taken = next(self._sequences), self.serving.next_taken()
        self._sent[sequence] = _SentHeartbeat(now, taken, self._promotions.count, self._index)
        if len(self._sent) > REMEMBERED_HEARTBEATS:
            del self._sent[next(iter(self._sent))]
        actions: list[Action] = [SendHeartbeat(self.session, sequence, taken, hedge)]
        next_at = self._schedule.sent(now, self._interval_ms(), has_taken=bool(taken), hedge=hedge)
        if next_at is not None:
            has_lease = now < self.authority.until_ms
            actions += self._releases.repeat(now, next_at, self.lease_ms, has_lease=has_lease)
        return actions

    def _interval_ms(self) -> int:
        """Where stops are costly, a standby's interval is a multiple of its primary's. Its
        heartbeats then arrive with the primary's, and need no log entries of their own."""
        if not self._stops_are_costly:
            return self.heartbeat_ms
        urgent_ms = min(self.heartbeat_ms, self.lease_ms // URGENT_HEARTBEATS)
        return urgent_ms if self._terms else self.heartbeat_ms - self.heartbeat_ms % urgent_ms

    def _extend(self, now: MemberMs, until_ms: MemberMs) -> None:
        self.authority = Authority(until_ms, self._terms)
        self.expiry.renewed(now, until_ms, self.lease_ms)

    def _run_failsafe(self, now: MemberMs) -> list[Action]:
        lease = self._lease_facts()
        if lease.term is None and self._deadline is not None and now < self.authority.until_ms:
            # Like heartbeats, promises renew the lease while the work stops.
            lease = lease._replace(term=self._stopping.owned_term(0))
        actions: list[Action] = [*self.failsafe.due(now, lease)]
        until = self.failsafe.extended_ms
        if lease.term is not None and until > self.authority.until_ms:
            self._extend(now, until)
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

    def _work_facts(self) -> WorkFacts:
        stops_at = self.authority.until_ms - self.failsafe.stop_margin_ms() if self._terms else None
        return WorkFacts(self.lease_ms, stops_at, bool(self._offered or self.stopping))

    # Accepting terms.

    def _sort_grants(self, owned: Mapping[int, int]) -> list[Action]:
        """Rules 4 and 5: decides which of the listed terms are offered, and which are refused."""
        actions: list[Action] = []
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
        return actions

    def _promote(self, now: MemberMs) -> list[Action]:
        """Accepts offered terms and releases refused ones, once the member may start work."""
        if self._promote_at is not None and now < self._promote_at:
            return []
        self._promote_at = None
        if not self._promotions or self._ending.leaving or self._deadline is None:
            return []
        # Work that starts on a lease at risk would most likely be stopped again.
        if now >= at_risk_from(self._deadline, self.lease_ms):
            return []
        if not self.failsafe.may_take_up():
            return []
        actions: list[Action] = []
        accepted: dict[int, int] = {}
        while (slot := self._promotions.pop()) is not None:
            if slot in self.stopping:  # Rule 6. `stopped` queues the slot again.
                continue
            if slot in self._offered:
                accepted[slot] = self._offered.pop(slot)
                self._promotions.promoted()
            elif slot in self._refused:
                actions += self._refuse(slot, self._refused[slot])
        if accepted:
            self.failsafe.term_started()
            self._terms.update(accepted)
            self.authority = Authority(self._deadline, self._terms)
            self._begin(accepted)
            if self._promotions.is_batch_full:
                self._schedule.expedite_taken(now)
        return actions + [Promote(slot, term) for slot, term in accepted.items()]

    def _begin(self, terms: Mapping[int, int]) -> None:
        """These terms are held from now on."""
        if not self.is_lock:
            self.serving.promoted(terms)

    def _refuse(self, slot: int, term: int) -> list[Action]:
        """Rule 7. After a term that was merely given up, the next one is acceptable."""
        actions = self._release(slot, term, stepping_down=True)
        if term < self._highest[slot]:
            actions.append(RefuseGrant(slot, self._why_refused(slot, term)))
        return actions

    def _why_refused(self, slot: int, term: int) -> str:
        return (
            f"it refuses term {term} of slot {slot}, because it has seen term "
            f"{self._highest[slot]}. Did the nodes lose their data, or is this another cluster? "
            f"If lower terms are safe for the service, restart this member"
        )

    def _is_releasing(self, slot: int, term: int) -> bool:
        return term in (self._stopping.owned_term(slot), self._releases.term(slot))

    # Giving up terms.

    def _give_up(
        self,
        now: MemberMs,
        slots: Iterable[int],
        why: str,
        *,
        owned: bool = True,
        stepping_down: bool = False,
    ) -> list[Action]:
        """Revokes the terms (rule 4) before the work is asked to stop."""
        demotions = []
        for slot in slots:
            term = self._given_up[slot] = self._terms.pop(slot)
            self._stopping.add(slot, Stopping(term, owned, stepping_down), since_ms=now)
            self.serving.demoted(slot)
            demotions.append(Demote(slot, term, why))
        self.authority = replace(self.authority)  # Readers notice a change by its identity.
        until_ms, margin_ms = self.authority.until_ms, self.failsafe.stop_margin_ms
        self.expiry.demoted(now, demotions, until_ms, self.lease_ms, margin_ms)
        return [*demotions]

    def _release(self, slot: int, term: int, *, stepping_down: bool = False) -> list[Action]:
        """Reports to the coordinator that no work runs or will run under this term."""
        assert self.session is not None
        self._given_up[slot] = max(term, self._given_up.get(slot, 0))
        if self._offered.get(slot, term + 1) <= term:
            del self._offered[slot]
        if self._refused.get(slot) == term:
            del self._refused[slot]
        release = SendReleased(self.session, slot, term, stepping_down)
        self._releases.add(release)
        return [release]

    def _end_session(self, now: MemberMs, why: str) -> list[Action]:
        assert self.session is not None
        self._ended.append(self.session)  # First, because `begin_renewal` checks it last.
        actions = self._give_up(now, list(self._terms), why, owned=False)
        self._terms = {}
        self.authority = replace(self.authority, terms=self._terms)
        self.session = self._deadline = None
        self._offered, self._refused, self._sent = {}, {}, {}
        self._promotions.end_session()
        self._releases.end_session()
        return actions

    def _after_work_stopped(self) -> list[Action]:
        """Closes or reopens the session, which has to wait until all work has stopped."""
        return [] if self.stopping else self._ending.work_stopped(self.session)
