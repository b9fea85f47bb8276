"""Who is next? Deterministic, explainable, pure.

In this order: heard lately, healthy, highest progress (where the group asks for it), replication
not stopped, past its starting grace, priority, zone preference, replicating, longest-lived session,
id. Whoever is not eligible is named too, with the reason: the sentences are recorded with the
transition and shown everywhere as they are.
"""

from collections.abc import Mapping
from dataclasses import dataclass

from coord.core.fsm.transfers import why_ineligible_by_state
from coord.core.ids import MemberId
from coord.core.replication import Replication, ReplicationState
from coord.core.state import Group, GroupSpec, Session, State, Verdict, ZonePreference

HEALTHY, DEGRADED, FAILED = 0, 1, 2


@dataclass(frozen=True, slots=True, kw_only=True)
class Report:
    """What a member last said about itself. Not replicated; the leader has them all."""

    health: int = HEALTHY
    """0 healthy, 1 degraded, 2 failed."""
    detail: str = ""
    progress: int = -1
    """In the group's own units; -1: says nothing."""
    replication: Replication | None = None


NO_REPORT = Report()


def why_unfit(group: Group, report: Report) -> str:
    """Why a standby with this report should get no clients; empty: it may."""
    if report.health == FAILED:
        return _failed(report)
    if report.replication is None:
        return ""
    return report.replication.why_unfit(has_primary=any(slot.owner for slot in group.slots))


def _failed(report: Report) -> str:
    return f"it reports itself failed{': ' + report.detail if report.detail else ''}"


@dataclass(frozen=True, slots=True)
class Probe:
    """What the leader saw when it looked at a member's address. Evidence, never a reason."""

    ok: bool
    detail: str
    """ "tcp 10.0.0.5:9001 refused"."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Candidate:
    session: Session
    report: Report = NO_REPORT
    silent_ms: int = 0
    """Since its newest renewal; a member that died along with the primary shows here first."""
    in_start_grace: bool = False
    """Its session is within the group's `start_grace`."""
    awaiting_report: bool = False
    """This leader has yet to receive its report."""
    load: int = 0
    """How many other slots it owns or is being handed."""
    last_owner: bool = False
    """It was the last owner of the slots in question."""

    @property
    def silent(self) -> bool:
        """It missed two heartbeats, and may have died with the primary."""
        return self.silent_ms * 10 > self.session.ttl_ms * 7


@dataclass(frozen=True, slots=True, kw_only=True)
class Ranking:
    candidates: Mapping[MemberId, Candidate]
    eligible: tuple[Candidate, ...]
    """The eligible ones, best first."""
    objections: Mapping[MemberId, str]
    """Why each of the others is not."""
    verdicts: tuple[Verdict, ...]
    """For everyone, accepted ones first, in order."""

    @property
    def accepted(self) -> tuple[Session, ...]:
        return tuple(candidate.session for candidate in self.eligible)


def rank(
    state: State,
    group: Group,
    candidates: list[Candidate],
    *,
    furthest: int,
    last_zone: str = "",
    last_region: str = "",
) -> Ranking:
    """Orders the candidates. `furthest` is the progress that lag is measured against."""
    accepted: list[tuple[tuple[object, ...], str, Candidate]] = []
    objections: dict[MemberId, str] = {}
    for candidate in candidates:
        if objection := why_ineligible(state, group.spec, candidate, furthest):
            objections[candidate.session.member] = objection
        else:
            accepted.append((*_standing(group.spec, candidate, last_zone, last_region), candidate))
    accepted.sort(key=lambda item: item[0])
    verdicts = [
        Verdict(
            member=candidate.session.member,
            accepted=True,
            reason=f"{'first' if place == 0 else f'number {place + 1}'}: {praise}",
        )
        for place, (_, praise, candidate) in enumerate(accepted)
    ]
    verdicts += [Verdict(member=m, reason=f"rejected: {objections[m]}") for m in sorted(objections)]
    return Ranking(
        candidates={candidate.session.member: candidate for candidate in candidates},
        eligible=tuple(candidate for _, _, candidate in accepted),
        objections=objections,
        verdicts=tuple(verdicts),
    )


def why_ineligible(state: State, spec: GroupSpec, candidate: Candidate, furthest: int) -> str:
    """The eligibility rule: why this member cannot be given the slot; empty: it can."""
    report = candidate.report
    if objection := why_ineligible_by_state(state, candidate.session, candidate.load):
        return objection
    if report.health == FAILED:
        return _failed(report)
    if spec.max_lag and furthest >= 0:
        if report.progress >= 0 and furthest - report.progress > spec.max_lag:
            return f"lag {furthest - report.progress} > {spec.max_lag}"
        # A database that was primary starts, and learns its position, only after the grant.
        if report.progress < 0 and not candidate.last_owner:
            return "it reports no progress, and the group bounds the lag"
    return ""


def _standing(
    spec: GroupSpec, candidate: Candidate, last_zone: str, last_region: str
) -> tuple[tuple[object, ...], str]:
    """A sort key, lowest first, and what there is to say for it."""
    session, report = candidate.session, candidate.report
    silent = candidate.silent
    replication = report.replication
    zone = 0
    if spec.zone_preference != ZonePreference.NONE and last_zone:
        same = session.zone == last_zone
        zone = int(same != (spec.zone_preference == ZonePreference.SAME))
    praise = [
        f"silent for {candidate.silent_ms} ms"
        if silent
        else ("degraded" if report.health else "healthy")
    ]
    if report.health and report.detail:
        praise.append(report.detail)
    if spec.by_progress:
        praise.append(f"progress {report.progress}" if report.progress >= 0 else "no progress told")
    if session.priority:
        praise.append(f"priority {session.priority}")
    if zone == 0 and last_zone and spec.zone_preference != ZonePreference.NONE:
        praise.append(f"zone {session.zone}")
    return (
        silent,
        report.health,
        -report.progress if spec.by_progress else 0,
        replication is not None and replication.state == ReplicationState.STOPPED,
        candidate.in_start_grace,
        -session.priority,
        zone,
        # Between equals the nearer one: another region is a longer way for everybody.
        spec.zone_preference != ZonePreference.NONE and session.region != last_region,
        # Only a tie-break: standbys notice the death of their primary at different times.
        replication is not None and not replication.replicating,
        session.opened_index,
        session.member,
    ), ", ".join(praise)
