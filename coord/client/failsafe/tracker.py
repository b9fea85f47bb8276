"""The member's rules for failsafe mode. `LeaseTracker` calls them; they do no I/O.

1. When half of the lease has passed without an acknowledgement, the primary reads its clock and
   then asks every other successor for a promise. It repeats that in rounds. It starts sooner if its
   work would otherwise have to stop within a quarter of the lease.
2. When all of them have answered one round, its deadline becomes that round's start plus
   lease * (1 - drift), but never more than the limit after its last acknowledged heartbeat. A
   deadline that has passed is never extended. Nor is that of a process that does not hold its
   registered incarnation and certificate, because another process may report them as stopped.
3. A member promises only if it does not work as primary and knows no later term. The promise lasts
   lease * (1 + drift), on the clock that errs on the slow side.
4. A member takes up no grant before its promises have ended, whatever the coordinator says: one
   that was restored from a backup may not know of the primary. While a former primary may be
   running, an earlier process may have made a promise, so the member also waits for one after it
   starts to listen. And it must hold its confirmed incarnation, because whichever process holds
   that may be promising.
5. The owner acknowledges a new successor set only when its deadline no longer depends on promises
   from an earlier set.

So a successor's last promise outlasts the old primary's deadline. `coord.core.failsafe` ensures
that the old primary had to ask that successor. tools/model/failsafe.pml checks both parts together.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import NamedTuple, TypeAlias

from coord.core.failsafe import NAME_SEPARATOR
from coord.core.leases import expiry_wait_ms, holder_deadline_ms
from coord.interfaces import MemberMs, NodeMs

ROUNDS_PER_LEASE = 10
"""While acknowledgements are late, or a link is not yet known to work."""
JITTER_DIVISOR = 20
"""A link passes its test only with this part of the lease to spare."""


@dataclass(frozen=True, slots=True)
class FailsafeListener:
    """Where a member answers requests for promises, and as whom."""

    incarnation: str
    address: str
    certificate: bytes


@dataclass(frozen=True, slots=True)
class Peer:
    """Another successor."""

    member: str
    listener: FailsafeListener
    promise_ms: int


@dataclass(frozen=True, slots=True, kw_only=True)
class FailsafeView:
    """What the coordinator last sent; see `FailsafeRoles` in the API."""

    cluster_id: str
    version: int
    limit_ms: int
    peers: tuple[Peer, ...]
    registered: FailsafeListener | None
    lowest_term: int
    former_term: int
    former_promise_ms: int
    acknowledged: int
    confirmed: bool
    tested: int
    unreachable: tuple[str, ...]
    earlier_names: tuple[str, ...] = ()
    stopped_certificates: tuple[str, ...] = ()

    @property
    def awaits_earlier(self) -> bool:
        """Whether the member can take over only once its earlier processes are gone."""
        has_earlier = self.earlier_names or self.stopped_certificates
        return bool(self.former_term and not self.confirmed and has_earlier)


@dataclass(frozen=True, slots=True)
class AskPromise:
    """Send a request now, and call `LeaseTracker.promised` if the peer agrees."""

    peer: Peer
    term: int
    round: int
    duration_ms: int
    """0 only tests the link."""


@dataclass(frozen=True, slots=True)
class SendFailsafeReport:
    session: bytes
    listener: FailsafeListener
    acknowledged: int
    lowest_term: int
    tested: int
    unreachable: tuple[str, ...]
    stopped_certificates: tuple[str, ...] = ()


FailsafeAction: TypeAlias = AskPromise | SendFailsafeReport


class LeaseFacts(NamedTuple):
    """The state of the ordinary lease. Times are on the member's clock."""

    session: bytes
    term: int | None
    """The term that the member works under."""
    stopping: bool
    """Work under an earlier term has not stopped yet."""
    deadline_ms: MemberMs | None
    """The end of the lease from heartbeats alone."""
    lease_ms: int
    heartbeat_ms: int
    drift_ppm: int

    @property
    def late_at_ms(self) -> MemberMs | None:
        return None if self.deadline_ms is None else self.deadline_ms - self.lease_ms // 2


@dataclass(slots=True)
class _Round:
    at_ms: MemberMs
    promises: bool
    """False for a test of the links."""
    in_time_ms: MemberMs
    """In an outage, a later answer to the first round would not keep the work running."""
    answered: set[Peer] = field(default_factory=set)


class FailsafeTracker:
    """Implements rules 1-5 for one member, across its sessions."""

    def __init__(self) -> None:
        self.node_ms: Callable[[], NodeMs] = NodeMs
        """Reads the clock on which promises run. It stands still until the runner has set it."""
        self.view: FailsafeView | None = None
        """None unless the group is in failsafe mode."""
        self.listener: FailsafeListener | None = None
        self.stopped_certificates: tuple[str, ...] = ()
        """Those of this member that had stopped before it started to listen."""
        self.extended_ms = MemberMs(0)
        """The deadline that promises have given the current term."""
        self._extended_version = 0
        """The version of the set whose promises gave `extended_ms`; 0 if that is not known."""
        self.wake_at: MemberMs | None = None
        self.stop_margins: list[Callable[[], int]] = []
        """Each returns how long before the deadline some of the member's work is stopped, in ms."""
        self.has_stopped_offline = False
        """The coordinator counts the member as the owner, but its work and its lease have ended."""
        self._view_session: bytes | None = None
        self._is_owner = False
        self._listening_since_ms: NodeMs | None = None
        self._lowest_term = 0
        self._promised_until_ms = NodeMs(0)
        self._promised_term = 0
        self._rounds: dict[int, _Round] = {}
        self._round = 0
        self._round_at_ms: MemberMs | None = None
        self._asked_since_ms: dict[Peer, MemberMs] = {}
        self._answered_at_ms: dict[Peer, MemberMs] = {}
        self._in_time_at_ms: dict[Peer, MemberMs] = {}
        self._report: SendFailsafeReport | None = None
        self._report_at_ms = MemberMs(0)

    # Events.

    def update(self, session: bytes, view: FailsafeView | None, *, is_owner: bool) -> None:
        if view is None or self.view is None or view.peers != self.view.peers:
            self._round_at_ms = None
            peers = view.peers if view else ()
            for times in (self._asked_since_ms, self._answered_at_ms, self._in_time_at_ms):
                for peer in times.keys() - peers:
                    del times[peer]
        self.view, self._view_session, self._is_owner = view, session, is_owner
        if view is None:
            self.wake_at = None
        else:
            self._lowest_term = max(self._lowest_term, view.lowest_term)

    def listening(self, listener: FailsafeListener | None) -> None:
        """From now on, no other process makes promises for this incarnation. None: it has stopped
        listening."""
        self.listener, self.has_stopped_offline = listener, False
        self._listening_since_ms = None if listener is None else self.node_ms()
        self._round_at_ms = None  # Requests could not be sent until now.

    def term_started(self) -> None:
        """Promises and link tests hold for one term."""
        self.extended_ms, self._round_at_ms = MemberMs(0), None
        self._rounds.clear()
        self._asked_since_ms.clear()
        self._answered_at_ms.clear()
        self._in_time_at_ms.clear()

    def answered(self, now: MemberMs, number: int, peer: Peer) -> None:
        if self.view and peer in self.view.peers and (round_ := self._rounds.get(number)):
            round_.answered.add(peer)
            self._answered_at_ms[peer] = now
            if now <= round_.in_time_ms:
                self._in_time_at_ms[peer] = now

    def promise(self, peer: Peer, term: int, duration_ms: int, *, working: bool) -> str:
        """Rule 3. Makes the promise, or returns why not."""
        if self.view is None or self.listener is None or peer not in self.view.peers:
            return f"{peer.member} is not a successor"
        if working:
            return "it works as primary itself"
        if term < self._lowest_term:
            return f"term {term} is over"
        if duration_ms > peer.promise_ms:
            return f"a promise lasts at most {peer.promise_ms} ms"
        if duration_ms:
            self.keep_promise(duration_ms)
            self._promised_term = term
        return ""

    def keep_promise(self, duration_ms: int) -> None:
        self._promised_until_ms = max(self._promised_until_ms, self.node_ms() + duration_ms)

    # Queries.

    def is_current(self, session: bytes | None) -> bool:
        """Whether the view was sent to this session."""
        return self._view_session == session

    def stop_margin_ms(self) -> int:
        return max((margin() for margin in self.stop_margins), default=0)

    def promised_term(self) -> int | None:
        """The term of the primary that has this member's promise now."""
        return self._promised_term if self.node_ms() < self._promised_until_ms else None

    def promise_left_ms(self) -> int:
        """The time until all known promises have ended."""
        free_ms = self._free_at_ms(self.view)
        return max(0, free_ms - self.node_ms()) if free_ms else 0

    def follows_earlier(self, view: FailsafeView) -> bool:
        """Whether the member's earlier processes were gone when it last started to listen."""
        held = self.listener.incarnation.split(NAME_SEPARATOR) if self.listener else ()
        knows_stops = set(view.stopped_certificates).issubset(self.stopped_certificates)
        return knows_stops and set(view.earlier_names).issubset(held)

    def may_take_up(self) -> bool:
        """Rule 4."""
        view = self.view
        if view is not None and view.former_term and not self._is_confirmed_successor(view):
            return False
        return self._promises_have_ended()

    def _is_confirmed_successor(self, view: FailsafeView) -> bool:
        """The coordinator checks this for a grant, but the session may have moved to a process with
        another incarnation since it registered."""
        return view.confirmed and self._holds_incarnation(view)

    def _promises_have_ended(self) -> bool:
        free_ms = self._free_at_ms(self.view)
        return free_ms is not None and self.node_ms() >= free_ms

    def _free_at_ms(self, view: FailsafeView | None) -> NodeMs | None:
        """When all promises of this incarnation have ended. None: that is not known yet."""
        if view is None or not view.former_term:
            return self._promised_until_ms
        if self._listening_since_ms is None:
            return None
        return max(self._promised_until_ms, self._listening_since_ms + view.former_promise_ms)

    def _holds_incarnation(self, view: FailsafeView) -> bool:
        own, registered = self.listener, view.registered
        if own is None or registered is None:
            return False
        return (own.incarnation, own.certificate) == (
            registered.incarnation,
            registered.certificate,
        )

    def why_not_extended(self, lease: LeaseFacts) -> str:
        """Why failsafe mode did not prevent an expiry. Empty if the mode is off."""
        view = self.view
        if view is None or not view.limit_ms:
            return ""
        if view.registered is None:
            return "this member had not registered for failsafe mode"
        if not self._holds_incarnation(view):
            return "this process does not listen as the incarnation that it registered"
        if self.extended_ms >= self._limit_ms(view, lease):
            return f"the failsafe limit of {view.limit_ms} ms was reached"
        ended_ms = max(self.extended_ms, lease.deadline_ms or MemberMs(0))
        silent = [
            peer.member
            for peer in view.peers
            if self._answered_at_ms.get(peer, MemberMs(-lease.lease_ms))
            < ended_ms - lease.lease_ms // 2
        ]
        return f"no promise came from {', '.join(silent)}" if silent else "promises came too late"

    # What is due.

    def due(self, now: MemberMs, lease: LeaseFacts) -> list[FailsafeAction]:
        """Call it after each event, once an expired term has been given up (rule 2). It may raise
        `extended_ms`."""
        view, self.wake_at, self.has_stopped_offline = self.view, None, False
        if view is None or not self.is_current(lease.session):
            return []
        if self._is_owner and lease.term is None and not lease.stopping:
            offline = lease.deadline_ms is not None and now >= lease.deadline_ms
            self.has_stopped_offline = offline and self._holds_incarnation(view)
        actions: list[FailsafeAction] = []
        if lease.term is not None and self._holds_incarnation(view) and view.limit_ms:
            actions += self._ask(now, view, lease, lease.term)
            self._extend(view, lease)
        actions += self._send_report(now, view, lease)
        return actions

    def _ask(
        self, now: MemberMs, view: FailsafeView, lease: LeaseFacts, term: int
    ) -> list[AskPromise]:
        """Rule 1. While acknowledgements arrive in time, the rounds only test the links."""
        assert lease.deadline_ms is not None
        margin_ms = self.stop_margin_ms()
        lead_ms = max(lease.lease_ms // 2, margin_ms + lease.lease_ms // 4)
        late_ms = lease.deadline_ms - lead_ms
        late = now >= late_ms
        urgent = late or self._test_links(now, view, lease) is None
        interval_ms = max(1, lease.lease_ms // ROUNDS_PER_LEASE) if urgent else lease.heartbeat_ms
        if not late:
            self._wake(late_ms)
        last = self._rounds.get(self._round)
        first_promise = late and not (last and last.promises)
        due_ms = now if self._round_at_ms is None else self._round_at_ms + interval_ms
        if now < due_ms and not first_promise:
            self._wake(due_ms)
            return []
        self._rounds = {
            number: round_
            for number, round_ in self._rounds.items()
            if now - round_.at_ms < lease.lease_ms
        }
        self._round += 1
        self._round_at_ms = now
        in_time_ms = now + lead_ms - margin_ms - lease.lease_ms // JITTER_DIVISOR
        self._rounds[self._round] = _Round(now, promises=late, in_time_ms=in_time_ms)
        self._wake(now + interval_ms)
        for peer in view.peers:
            self._asked_since_ms.setdefault(peer, now)
        duration_ms = expiry_wait_ms(lease.lease_ms, lease.drift_ppm) if late else 0
        return [AskPromise(peer, term, self._round, duration_ms) for peer in view.peers]

    def _extend(self, view: FailsafeView, lease: LeaseFacts) -> None:
        """Rule 2."""
        for round_ in self._rounds.values():
            if round_.promises and self._is_unanimous(round_, view):
                promised_ms = holder_deadline_ms(round_.at_ms, lease.lease_ms, lease.drift_ppm)
                until_ms = min(promised_ms, self._limit_ms(view, lease))
                if until_ms > self.extended_ms:
                    self.extended_ms, self._extended_version = until_ms, view.version

    @staticmethod
    def _is_unanimous(round_: _Round, view: FailsafeView) -> bool:
        return round_.answered.issuperset(view.peers)

    @staticmethod
    def _limit_ms(view: FailsafeView, lease: LeaseFacts) -> MemberMs:
        """The ordinary deadline already includes one lease after the heartbeat was sent."""
        beyond_ms = view.limit_ms - lease.lease_ms
        return holder_deadline_ms(lease.deadline_ms or MemberMs(0), beyond_ms, lease.drift_ppm)

    def _test_links(
        self, now: MemberMs, view: FailsafeView, lease: LeaseFacts
    ) -> tuple[str, ...] | None:
        """The peers that have not answered in time for a lease. None while some peer is too new to
        tell."""
        unreachable = []
        for peer in view.peers:
            since_ms = self._in_time_at_ms.get(peer, self._asked_since_ms.get(peer, now))
            if now - since_ms >= lease.lease_ms:
                unreachable.append(peer.member)
            elif peer not in self._in_time_at_ms:
                return None
        return tuple(unreachable)

    def _send_report(
        self, now: MemberMs, view: FailsafeView, lease: LeaseFacts
    ) -> list[SendFailsafeReport]:
        """Reports what the coordinator does not show yet. Without a majority, reports would only
        queue up at the nodes."""
        late_ms = lease.late_at_ms
        if self.listener is None or (late_ms is not None and now >= late_ms):
            return []
        acknowledged = lowest_term = tested = 0
        unreachable: tuple[str, ...] = ()
        if self._may_acknowledge(now, view, lease):
            acknowledged = view.version
        if view.confirmed and self._has_outwaited_former(view, lease):
            lowest_term = self._lowest_term
        links = self._test_links(now, view, lease) if lease.term and view.limit_ms else None
        if links is not None and (view.version, links) != (view.tested, view.unreachable):
            tested, unreachable = view.version, links
        follows = view.awaits_earlier and self.follows_earlier(view)
        if view.registered == self.listener and not (
            follows or acknowledged or lowest_term or tested
        ):
            return []
        report = SendFailsafeReport(
            lease.session,
            self.listener,
            acknowledged,
            lowest_term,
            tested,
            unreachable,
            self.stopped_certificates,
        )
        # Heartbeats wake the tracker often enough to repeat it.
        if report == self._report and now < self._report_at_ms + lease.heartbeat_ms:
            return []
        self._report, self._report_at_ms = report, now
        return [report]

    def _may_acknowledge(self, now: MemberMs, view: FailsafeView, lease: LeaseFacts) -> bool:
        """Rule 5."""
        wanted = self._is_owner and not view.former_term and view.acknowledged < view.version
        # On a slow link, every acknowledgement is late, and some promise always counts.
        is_current = self._extended_version == view.version
        return wanted and (
            is_current or self.extended_ms <= max(now, lease.deadline_ms or MemberMs(0))
        )

    def _has_outwaited_former(self, view: FailsafeView, lease: LeaseFacts) -> bool:
        """Whether this member is not the former primary, and no promise of it keeps that alive."""
        if not 0 < view.former_term < self._lowest_term or lease.stopping:
            return False
        is_former = lease.term is not None and lease.term <= view.former_term
        return self._promises_have_ended() and not is_former

    def _wake(self, at_ms: MemberMs) -> None:
        self.wake_at = at_ms if self.wake_at is None else min(self.wake_at, at_ms)
