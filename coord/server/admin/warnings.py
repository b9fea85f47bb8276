"""What an operator should know without asking, most urgent first. Sentences, ready to be shown.

Pure: from the state and what the leader knows of the members. CLI, dashboard and alerts show these
very sentences, so that nobody has to judge twice.
"""

from collections.abc import Sequence
from typing import Final

from coord.api.v1 import types_pb2
from coord.core.ids import NOBODY
from coord.core.planning.assignment import FAILOVERS, recent_failovers
from coord.core.state import UNKNOWN_HEIRS, FailoverMode, Group, State
from coord.server.admin.drills import drills_noted
from coord.wire.api import duration_from_proto

LAG_MAX: Final = 1_000
"""Entries; a healthy node is a few behind."""
FREE_BYTES_MIN: Final = 1 << 30
STALL_MS: Final = 1_000
"""A node that stood still for so long may have delayed a failover."""


def group_warnings(
    state: State,
    group: Group,
    members: Sequence[types_pb2.Member],
    wall_ms: int,
    proposal: str = "",
) -> list[str]:
    """About one group; `members` as the API shows them, with the leader's facts. `proposal`: who
    should get what coord must not give away by itself."""
    if group.deleting:
        return ["being deleted: its owners were asked to release"]
    found = [*_vacancy(state, group, wall_ms, proposal), *_standbys(members)]
    if group.pause is not None:
        until = "" if group.pause.until_ms else ", until an operator resumes it"
        why = f" ({group.pause.reason})" if group.pause.reason else ""
        found.append(f"paused{why}: no automatic transition{until}")
    found += _members_unwell(members)
    found += _objective(state, group)
    found += _drill(state, group, wall_ms)
    return found


def _vacancy(state: State, group: Group, wall_ms: int, proposal: str) -> list[str]:
    """Slots without an owner, and what keeps them so."""
    vacant = [slot for slot in group.slots if slot.owner == NOBODY]
    found = []
    if vacant and state.quiet_ms:
        wait_s = state.quiet_ms // 1000
        found.append(
            f"no primary yet: restored from a backup, and the lost cluster's leases must run out "
            f"first ({wait_s} s from when the present leader began)"
        )
        if group.heirs == UNKNOWN_HEIRS:
            found.append(
                f"after that, name the member that was primary last: "
                f"coordctl failover {group.name} --to MEMBER"
            )
    elif vacant:
        what = "no primary"
        if len(group.slots) > 1:
            what = f"{len(vacant)} of {len(group.slots)} slots have no owner"
        since = next((slot for slot in vacant if slot.term), None)
        if since is None:
            found.append(f"{what} yet: no fit member has joined")
        else:
            cause = since.vacant_cause.name.lower()
            found.append(f"{what} since {since.last_member or 'the last one'} went ({cause})")
        if proposal:
            found.append(proposal)
        elif group.spec.failover == FailoverMode.MANUAL:
            found.append(
                f"fails over by hand only; choose with: coordctl failover {group.name} --to MEMBER"
            )
    bound, window_ms = group.spec.max_failovers, group.spec.flap_window_ms
    if bound:
        recent = recent_failovers(state, group, wall_ms)
        if recent >= bound:
            found.append(
                f"{recent} failover{'s' * (recent > 1)} in {window_ms // 1000} s, the group's "
                f"bound: the next one waits for an operator"
            )
    return found


def _standbys(members: Sequence[types_pb2.Member]) -> list[str]:
    """Would anybody take over? And would they survive what took the owner?"""
    owners = [member for member in members if member.slots]
    if not owners:
        return []
    standbys = [member for member in members if member.role and not member.ineligible]
    if any(all(standby.id == owner.id for standby in standbys) for owner in owners):
        return ["no standby is fit: if the primary fails, nobody takes over"]
    zones = {member.zone for member in [*owners, *standbys]}
    if len(zones) == 1 and "" not in zones:
        return [f"all fit members are in zone {zones.pop()}: its loss takes the group down"]
    return []


def _members_unwell(members: Sequence[types_pb2.Member]) -> list[str]:
    told = {types_pb2.HEALTH_DEGRADED: "degraded", types_pb2.HEALTH_FAILED: "failed"}
    return [
        f"{member.id} reports itself {told[member.health]}"
        f"{': ' + member.detail if member.detail else ''}"
        for member in members
        if member.health in told
    ] + [
        f"{member.id} is unfit: {member.unfit}"
        for member in members
        if member.unfit and member.health != types_pb2.HEALTH_FAILED
    ]


def _objective(state: State, group: Group) -> list[str]:
    """Measured by the last failover: older ones may have had another spec."""
    last = next(
        (t for t in reversed(state.history.get(group.name, ())) if t.cause in FAILOVERS), None
    )
    if last is None or not 0 < group.spec.objective_ms < last.delay_ms:
        return []
    return [
        f"the last failover took {last.delay_ms} ms, above the objective of "
        f"{group.spec.objective_ms} ms"
    ]


def _drill(state: State, group: Group, wall_ms: int) -> list[str]:
    every_ms = group.spec.drill_every_ms
    if not every_ms:
        return []
    drill = next((drill for drill in drills_noted(state, group.name) if drill.passed), None)
    since_ms = group.created_at_ms if drill is None else drill.at.ToMilliseconds()
    if wall_ms - since_ms <= every_ms:
        return []
    hours = (wall_ms - since_ms) // 3_600_000
    since = f"{hours // 24} days" if hours >= 48 else f"{hours} hours"
    return [f"no drill has passed for {since}; run one with: coordctl drill run {group.name}"]


def cluster_warnings(nodes: Sequence[types_pb2.Node], *, quorum: bool) -> list[str]:
    """About the coordinator's own nodes."""
    found = []
    if not quorum:
        found.append("no majority of nodes answers: nothing can be granted, leases run out")
    for node in nodes:
        if node.role == "unreachable":
            silence_ms = duration_from_proto(node.silent_for)
            if 0 < silence_ms < 1000:
                found.append(f"the connection to node {node.name} has just been lost")
                continue
            since = f" for {silence_ms // 1000} s" if silence_ms else " yet"
            found.append(f"node {node.name} has not been heard{since}")
            continue
        if node.lag > LAG_MAX:
            found.append(f"node {node.name} is {node.lag} entries behind")
        if 0 < node.free_bytes < FREE_BYTES_MIN:
            found.append(f"node {node.name} has {node.free_bytes >> 20} MiB of disk left")
        if duration_from_proto(node.worst_stall) > STALL_MS:
            found.append(
                f"node {node.name} stood still lately, up to {duration_from_proto(node.worst_stall)} ms; "
                f"is its machine overloaded or paused?"
            )
    if len(nodes) % 2 == 0 and nodes:
        found.append(
            f"{len(nodes)} nodes survive no more failures than {len(nodes) - 1} would; add or "
            f"remove one"
        )
    return found
