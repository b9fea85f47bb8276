"""What routers, and members that withdraw from them, have told this leader.

None of it is in the log. Both repeat their reports, so a new leader soon knows the same.
"""

from dataclasses import dataclass, field

from coord.core.drain_times import DRAIN_TIMEOUT_MS, drain_timeout_ms
from coord.core.ids import GroupName, Handle, MonoMs, Term
from coord.core.state import Group
from coord.core.warnings import StatusWarning

PRIMARY, STANDBYS, OWNERS = "primary", "standbys", "owners"
WITHDRAWAL_MS = 3_000
"""A withdrawal ends after this long without a repetition."""
REPETITION_MS = 1_500
"""A member repeats its withdrawal within this time, even to a new leader."""


@dataclass(slots=True)
class RouterReport:
    heard_ms: MonoMs
    """Before its first report: when this leader first saw its registration."""
    to: str | None = None
    """None: it has not reported to this leader. Empty: it sends no status."""
    timeout_factor: float = 1
    """On slow hosts, its reports may be that much later."""
    sessions: bool = False
    warnings: tuple[StatusWarning, ...] = ()
    reached: tuple[str, ...] = ()
    unreachable: tuple[str, ...] = ()
    """Members, as in the API's `Reachability`."""
    holding_since: tuple[Term, MonoMs] | None = None
    """Its first report in this term that it holds callers although a member would serve them."""
    offered: frozenset[Handle] = frozenset()
    """The members that the last response told it to send to."""
    in_use: frozenset[Handle] = frozenset()
    """The members that may have requests from it, or get some."""
    fitness: dict[Handle, tuple[bool, MonoMs | None]] = field(default_factory=dict)
    """Whether each standby is fit for this router, and when that last changed."""

    @property
    def spreads(self) -> bool:
        return self.to in (STANDBYS, OWNERS)

    @property
    def silent_at_ms(self) -> MonoMs:
        """From then on, nothing waits for it."""
        return MonoMs(self.heard_ms + round(DRAIN_TIMEOUT_MS * self.timeout_factor))


@dataclass(frozen=True, slots=True)
class WithdrawalReport:
    term: Term
    """It applies only while the member has this term. 0: in any role."""
    heard_ms: MonoMs
    working_ms: MonoMs | None
    """When the member last said that it had not begun to stop."""


class RouterReports:
    def __init__(self) -> None:
        self.complete_at_ms = MonoMs(0)
        """Until then, a member may be stopping after a withdrawal under the previous leader."""
        self.timeout_factor: float = 1
        self._routers: dict[GroupName, dict[str, RouterReport]] = {}
        self._withdrawals: dict[Handle, WithdrawalReport] = {}

    def of(self, group: Group, now_ms: MonoMs) -> dict[str, RouterReport]:
        """An entry for each registered router, by its ID."""
        before = self._routers.pop(group.name, {})
        reports = {
            one.id: before.get(one.id) or RouterReport(now_ms, timeout_factor=self.timeout_factor)
            for one in group.routers
        }
        if reports:
            self._routers[group.name] = reports
        return reports

    def known(self, group: Group) -> dict[str, RouterReport]:
        """The group's reports, without adding entries."""
        reports = self._routers.get(group.name, {})
        return {one.id: reports[one.id] for one in group.routers if one.id in reports}

    def forget_group(self, group: GroupName) -> None:
        self._routers.pop(group, None)

    def forget_session(self, session: Handle) -> None:
        self._withdrawals.pop(session, None)

    def is_in_use(self, group: Group, session: Handle, now_ms: MonoMs) -> bool:
        """Whether a live router that spreads callers may have requests at this member."""
        return any(
            now_ms < report.silent_at_ms and (report.to is None or session in report.in_use)
            for report in self.of(group, now_ms).values()
        )

    def withdraw(self, session: Handle, term: Term, now_ms: MonoMs, *, working: bool) -> None:
        before = self._withdrawals.get(session)
        working_ms = now_ms if working else before.working_ms if before else None
        self._withdrawals[session] = WithdrawalReport(term, now_ms, working_ms)

    def is_withdrawn(self, group: Group, session: Handle, now_ms: MonoMs) -> bool:
        entry = self._withdrawals.get(session)
        if entry is None or now_ms >= entry.heard_ms + WITHDRAWAL_MS:
            return False
        return not entry.term or any(
            slot.owner == session and slot.term == entry.term for slot in group.slots
        )

    def stop_began_ms(self, group: Group, session: Handle, asked_ms: MonoMs) -> MonoMs:
        """From when `release_timeout` counts, for an owner that was asked at `asked_ms`."""
        entry = self._withdrawals.get(session)
        if entry is None or entry.working_ms is None:
            return asked_ms
        latest_ms = asked_ms + drain_timeout_ms(group.spec.release_timeout_ms)
        return MonoMs(max(asked_ms, min(entry.working_ms + REPETITION_MS, latest_ms)))
