"""A group's failsafe status as an API message."""

from coord.api.v1 import types_pb2
from coord.core.planning.failsafe_status import (
    FailsafeStatus,
    Readiness,
    assess_failsafe,
    successor_state,
)
from coord.core.state import Group
from coord.node.interface import Coordinator
from coord.wire.api import duration_to_proto

STALE = FailsafeStatus(Readiness.UNKNOWN, "its last primary may be continuing without the nodes")


def failsafe_to_proto(
    coordinator: Coordinator, group: Group, wall_ms: int, *, stale: bool
) -> types_pb2.FailsafeStatus | None:
    """None if the group is not in failsafe mode, or only locks use it."""
    state, record = coordinator.state, group.failsafe
    if record is None or (group.lock and not record.former_term):
        return None
    if stale:
        status = STALE
    elif state.groups.get(group.name) is not group:  # The result of a dry run.
        status = FailsafeStatus(Readiness.UNKNOWN, "this change has not been made")
    else:
        leader = coordinator.leader_view() if coordinator.leading else None
        status = assess_failsafe(state, group, wall_ms, leader)
    message = types_pb2.FailsafeStatus(
        state=status.readiness,
        survives_outage=status.readiness is Readiness.READY,
        reason=status.reason,
    )
    for entry in sorted(record.successors, key=lambda entry: entry.member):
        message.successors.add(
            member=entry.member,
            address=entry.address,
            state="unknown" if stale else successor_state(state, group, entry),
        )
    if status.readiness is Readiness.WAITING:
        message.former_primary = record.former_member
        message.wait_left.CopyFrom(duration_to_proto(status.wait_left_ms))
    return message
