"""The table of all faults and their weights.

The order of the entries affects which run a seed produces.
"""

from collections.abc import Mapping

from coord.sim.faults import member, network, node
from coord.sim.faults.admin import ADMIN_FAULTS
from coord.sim.faults.context import Fault
from coord.sim.faults.disk import DISK_FAULTS
from coord.sim.faults.host import HOST_FAULTS
from coord.sim.faults.membership import MEMBERSHIP_FAULTS
from coord.sim.faults.restore import RESTORE_FAULTS

BASIC_FAULTS: dict[Fault, float] = {
    node.kill_node: 3,
    node.cut_power: 3,
    node.cut_power_between_disk_operations: 3,
    node.cut_power_to_all_nodes: 0.3,
    node.kill_leader: 3,
    node.lose_majority: 0.3,
    node.freeze_all_nodes: 0.2,
    node.freeze_node: 3,
    node.slow_disk: 2,
    node.full_disk: 1,
    node.failing_disk: 1,
    network.isolate_node: 3,
    network.cut_one_path: 3,
    network.isolate_node_one_way: 1,
    network.split_network: 1,
    network.isolate_member: 3,
    network.slow_network: 2,
    member.kill_member: 4,
    member.kill_primary_and_leader: 2,
    member.freeze_member: 4,
    member.member_leaves: 2,
    member.member_reports_unhealthy: 2,
    member.demotion_hangs: 1,
    member.start_duplicate_member: 1,
    member.step_wall_clock: 1,
    **HOST_FAULTS,
}


FAULTS: Mapping[str, tuple[Fault, float]] = {
    fault.__name__: (fault, weight)
    for fault, weight in (
        BASIC_FAULTS | ADMIN_FAULTS | MEMBERSHIP_FAULTS | DISK_FAULTS | RESTORE_FAULTS
    ).items()
}
"""Name -> the fault and its relative frequency."""
