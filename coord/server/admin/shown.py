"""A group's members with what only the leader knows of them."""

from collections import defaultdict
from collections.abc import Callable
from typing import Final

from coord.api.v1 import types_pb2
from coord.core.ids import Handle
from coord.core.planning.ranking import UNHEARD, Candidate, objection_to, why_unfit
from coord.core.state import Group, State
from coord.node.port import MemberFacts
from coord.wire.api import departed_told, length, member_told
from coord.wire.replication import encode_replication

HEALTH: Final = (
    types_pb2.HEALTH_HEALTHY,
    types_pb2.HEALTH_DEGRADED,
    types_pb2.HEALTH_FAILED,
)
Facts = Callable[[Handle], MemberFacts | None]
"""What the leader knows of a live session beyond the replicated state."""


def members_told(state: State, group: Group, facts: Facts) -> list[types_pb2.Member]:
    """Everyone the group remembers: owners first, then who lives, then who has gone."""
    owned: dict[Handle, list[int]] = defaultdict(list)
    for place, slot in enumerate(group.slots):
        owned[slot.owner].append(place)
    members = state.members.get(group.name, {}).values()
    facts_of = {member.session: facts(member.session) for member in members if member.session}
    furthest = max([group.progress or -1, *(f.report.progress for f in facts_of.values() if f)])
    told = []
    for member in members:
        session = state.sessions.get(member.session)
        if session is None:
            told.append(departed_told(member))
            continue
        live = member_told(member, session, owned.get(session.handle, []))
        known = facts_of[session.handle]
        if known is not None:
            _add(live, known)
        report = known.report if known else UNHEARD
        candidate = Candidate(session=session, report=report, load=len(live.slots))
        live.ineligible = objection_to(state, group.spec, candidate, furthest)
        if not live.slots:
            live.unfit = why_unfit(group, report)
        told.append(live)
    told.sort(key=lambda member: (not member.slots, not member.role, member.id))
    return told


def _add(told: types_pb2.Member, known: MemberFacts) -> None:
    told.health = HEALTH[known.report.health]
    told.detail = known.report.detail
    if known.report.progress >= 0:
        told.progress = known.report.progress
    if replication := encode_replication(known.report.replication):
        told.replication.CopyFrom(types_pb2.Replication(**replication))
    told.probe = known.probe
    told.silent_for.CopyFrom(length(known.silent_ms))
    told.lease_left.CopyFrom(length(known.lease_left_ms))
