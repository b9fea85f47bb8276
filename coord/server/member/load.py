"""A node's part of the rules on load: what it tells its members, and which sessions wait."""

from collections.abc import Callable, Sequence

from coord.api.v1 import member_pb2
from coord.core.ids import GroupName
from coord.core.state import State
from coord.engine.interface import DiskGrade
from coord.server.monitoring.overload import LoadMeter
from coord.store.v1 import peer_pb2

SESSIONS_PER_STEP = 100
"""A node that is five times slower than a current server handles their heartbeats in 0.1 s."""


def heartbeat_steps(state: State) -> int:
    """See `Acks.heartbeat_steps`."""
    return -(-len(state.sessions) // SESSIONS_PER_STEP)


def add_load(
    acks: member_pb2.Acks,
    load: LoadMeter,
    own: str,
    reports: Sequence[peer_pb2.NodeReport],
    reserve_ms: int | None,
) -> None:
    """For the node named `own`, while it is busy. `reports` includes its own."""
    if any(one.node == own and one.disk_grade == DiskGrade.SLOW for one in reports):
        return  # Its members need all of their time, and are better off at another node.
    busy = sum(report.busy_with_members or report.node == own for report in reports)
    acks.overloaded, acks.most_nodes_busy = load.overloaded, 2 * busy > len(reports)
    if acks.overloaded and reserve_ms is not None:
        acks.election_reserve.FromMilliseconds(reserve_ms)


async def admit(request: member_pb2.Open, load: LoadMeter, state: Callable[[], State]) -> None:
    """Waits until the session may be opened. A first join does not, as its caller would give up."""
    if request.resume_token:
        await load.admit(can_wait=lambda: _would_be_standby(state(), request))


def _would_be_standby(state: State, request: member_pb2.Open) -> bool:
    """Whether other members own all slots of the group."""
    group = state.groups.get(GroupName(request.group))
    return group is not None and all(
        slot.owner in state.sessions and state.sessions[slot.owner].member != request.member
        for slot in group.slots
    )
