"""Ranks the candidates for a slot, deterministically and with a reason for each verdict.

The criteria, in order: recent heartbeats, health, usable by applications (where no commit is at
stake), highest progress (with `by_progress`), no obstacle, replication not stopped, no recent
failure to serve, no large replay lag, past the start grace period, priority, zone preference, same
region (with a zone preference), least replay lag, replicating, oldest session, member ID.
Ineligible members are listed too. The verdicts are recorded with the transition and displayed
verbatim.
"""

from collections.abc import Mapping
from dataclasses import dataclass, replace

from coord.core.fsm.transfers import why_ineligible_by_state
from coord.core.ids import MemberId
from coord.core.replication import Replication, ReplicationState
from coord.core.restarts import RestartStatus
from coord.core.state import Group, GroupSpec, Session, State, Verdict, ZonePreference

HEALTHY, DEGRADED, FAILED = 0, 1, 2
SMALL_LAG_MS = 1000
"""A replay lag, or a difference between two, up to this is ignored."""
LARGE_LAG_MS = 5000
"""A larger difference in replay lag counts before the operator's preferences."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Report:
    """The status in a member's latest heartbeat. It is sent to the leader but not replicated."""

    health: int = HEALTHY
    """0 healthy, 1 degraded, 2 failed."""
    detail: str = ""
    progress: int = -1
    """In the group's own units. -1: not reported."""
    replication: Replication | None = None
    restart: RestartStatus | None = None
    not_serving: str = ""
    reports_serving: bool = False
    """Set only by a member whose session was opened without it."""
    diagnostics: bytes | None = None
    """A serialized `Diagnostics` of the API. None: unchanged."""

    @property
    def can_sync(self) -> bool:
        return self.replication is not None and self.replication.can_sync

    @property
    def lag_ms(self) -> int:
        """0 if it is unknown."""
        return (self.replication.lag_ms or 0) if self.replication else 0


NO_REPORT = Report()


def why_unfit(group: Group, report: Report) -> str:
    """Why a standby with this report should get no clients. Empty if it can serve them."""
    if report.health == FAILED:
        return _describe_failure(report)
    if report.replication is None:
        return ""
    return report.replication.why_unfit(has_primary=any(slot.owner for slot in group.slots))


def _describe_failure(report: Report) -> str:
    return f"it reports itself failed{': ' + report.detail if report.detail else ''}"


@dataclass(frozen=True, slots=True)
class ProbeResult:
    """The result of the leader's probe of a member's address. It never causes a failover."""

    ok: bool
    detail: str
    """For example "tcp 10.0.0.5:9001 refused"."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Candidate:
    session: Session
    report: Report = NO_REPORT
    silent_ms: int = 0
    """Time since its last renewal: the first sign that it failed together with the primary."""
    in_start_grace: bool = False
    """Its session is within the group's `start_grace`."""
    awaiting_report: bool = False
    """This leader has yet to receive its report."""
    load: int = 0
    """How many other slots it owns or is being handed."""
    last_owner: bool = False
    """It was the last owner of the slots in question."""
    passed_over: bool = False
    """It has recently given up a slot without having served (`Member.passed_over_ms`)."""
    obstacle: str = ""
    unusable: str = ""
    avoidable: bool = False
    """These three are as in `Succession`, and set only for a database."""
    as_promotable: bool = False
    """Judge it as if its primary had made it promotable. Never set for a grant."""

    @property
    def silent(self) -> bool:
        """It missed two heartbeats, and may have died with the primary."""
        return self.silent_ms * 10 > self.session.ttl_ms * 7


@dataclass(frozen=True, slots=True, kw_only=True)
class Ranking:
    candidates: Mapping[MemberId, Candidate]
    eligible: tuple[Candidate, ...]
    """Best first."""
    rejections: Mapping[MemberId, str]
    """Why each of the other candidates is ineligible."""
    verdicts: tuple[Verdict, ...]
    """For all candidates: the eligible ones in order, then the others."""

    @property
    def accepted(self) -> tuple[Session, ...]:
        return tuple(candidate.session for candidate in self.eligible)


def rank(
    state: State,
    group: Group,
    candidates: list[Candidate],
    *,
    max_progress: int,
    last_zone: str = "",
    last_region: str = "",
) -> Ranking:
    """Ranks the candidates. Lag is measured against `max_progress`."""
    eligible: list[Candidate] = []
    rejections: dict[MemberId, str] = {}
    for candidate in candidates:
        if reason := why_ineligible(state, group.spec, candidate, max_progress):
            rejections[candidate.session.member] = reason
        else:
            eligible.append(candidate)
    spec = group.spec
    if spec.by_progress and max_progress < 0:
        spec = replace(spec, by_progress=False)  # The verdicts need not mention it.
    accepted = [(*_score(spec, c, eligible, last_zone, last_region), c) for c in eligible]
    accepted.sort(key=lambda item: item[0])
    verdicts = [
        Verdict(
            member=candidate.session.member,
            accepted=True,
            reason=f"{'first' if position == 0 else f'number {position + 1}'}: {facts}",
        )
        for position, (_, facts, candidate) in enumerate(accepted)
    ]
    verdicts += [Verdict(member=m, reason=f"rejected: {rejections[m]}") for m in sorted(rejections)]
    return Ranking(
        candidates={candidate.session.member: candidate for candidate in candidates},
        eligible=tuple(candidate for _, _, candidate in accepted),
        rejections=rejections,
        verdicts=tuple(verdicts),
    )


def why_ineligible(state: State, spec: GroupSpec, candidate: Candidate, max_progress: int) -> str:
    """The eligibility rule: why this member cannot be granted the slot. Empty if it can."""
    report = candidate.report
    if reason := why_ineligible_by_state(
        state, candidate.session, candidate.load, as_promotable=candidate.as_promotable
    ):
        return reason
    if report.health == FAILED:
        return _describe_failure(report)
    if spec.max_lag and max_progress >= 0:
        if report.progress >= 0 and max_progress - report.progress > spec.max_lag:
            return f"lag {max_progress - report.progress} > {spec.max_lag}"
        # A database that was primary starts, and learns its position, only after the grant.
        if report.progress < 0 and not candidate.last_owner:
            return "it reports no progress, and the group has a max_lag"
    return ""


def _count_sooner(report: Report, rivals: list[Candidate], margin_ms: int) -> int:
    """How many rivals have at least as much data, and a replay lag smaller by over `margin_ms`."""
    if report.lag_ms <= margin_ms:
        return 0
    return sum(
        rival.report.progress >= report.progress and rival.report.lag_ms < report.lag_ms - margin_ms
        for rival in rivals
    )


def _is_ready(candidate: Candidate) -> bool:
    replication = candidate.report.replication
    stopped = replication is not None and replication.state == ReplicationState.STOPPED
    return not (candidate.obstacle or stopped) and candidate.report.lag_ms <= LARGE_LAG_MS


def _score(
    spec: GroupSpec, candidate: Candidate, rivals: list[Candidate], last_zone: str, last_region: str
) -> tuple[tuple[object, ...], str]:
    """The candidate's sort key (lowest first) and the text for its verdict."""
    session, report = candidate.session, candidate.report
    silent = candidate.silent
    replication = report.replication
    zone = 0
    if spec.zone_preference != ZonePreference.NONE and last_zone:
        same = session.zone == last_zone
        zone = int(same != (spec.zone_preference == ZonePreference.SAME))
    facts = [
        f"silent for {candidate.silent_ms} ms"
        if silent
        else ("degraded" if report.health else "healthy")
    ]
    if report.health and report.detail:
        facts.append(report.detail)
    if spec.by_progress:
        facts.append(
            f"progress {report.progress}" if report.progress >= 0 else "no progress reported"
        )
    if report.lag_ms > SMALL_LAG_MS:
        facts.append(f"{report.lag_ms / 1000:.1f} s behind")
    if candidate.obstacle:
        facts.append("reports an obstacle")
    if candidate.passed_over:
        facts.append("did not begin to serve when it last had a slot")
    if session.priority:
        facts.append(f"priority {session.priority}")
    if zone == 0 and last_zone and spec.zone_preference != ZonePreference.NONE:
        facts.append(f"zone {session.zone}")
    return (
        silent,
        report.health,
        candidate.avoidable and any(map(_is_ready, rivals)),
        -report.progress if spec.by_progress else 0,
        bool(candidate.obstacle),
        replication is not None and replication.state == ReplicationState.STOPPED,
        candidate.passed_over,
        _count_sooner(report, rivals, LARGE_LAG_MS),
        candidate.in_start_grace,
        -session.priority,
        zone,
        # Prefer the same region, which is closer to clients and other members.
        spec.zone_preference != ZonePreference.NONE and session.region != last_region,
        _count_sooner(report, rivals, SMALL_LAG_MS),
        # Only a tie-break: standbys notice the death of their primary at different times.
        replication is not None and not replication.replicating,
        session.opened_index,
        session.member,
    ), ", ".join(facts)
