"""The table of all faults and their weights.

The order of the entries affects which run a seed produces.
"""

from collections.abc import Mapping

from tools.sim.faults import admin, host, member, network, node
from tools.sim.faults.admin import ADMIN_FAULTS
from tools.sim.faults.clocks import CLOCK_FAULTS, pause_machine, set_rtc_forward, slew_clock
from tools.sim.faults.clusters import second_cluster_takes_an_endpoint
from tools.sim.faults.context import Fault
from tools.sim.faults.disk import DISK_FAULTS
from tools.sim.faults.failsafe import FAILSAFE_FAULTS
from tools.sim.faults.host import HOST_FAULTS
from tools.sim.faults.membership import MEMBERSHIP_FAULTS
from tools.sim.faults.restore import (
    RESTORE_FAULTS,
    restore_from_backup,
    restore_from_before_failsafe,
)
from tools.sim.faults.vouching import VOUCHING_FAULTS
from tools.sim.faults.wall_clocks import wall_clocks_jump_during_a_pause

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
    second_cluster_takes_an_endpoint: 0.5,
    **HOST_FAULTS,
    **CLOCK_FAULTS,
    wall_clocks_jump_during_a_pause: 0.5,
}


def _by_name(weights: Mapping[Fault, float]) -> Mapping[str, tuple[Fault, float]]:
    return {fault.__name__: (fault, weight) for fault, weight in weights.items()}


FAULTS = _by_name(BASIC_FAULTS | ADMIN_FAULTS | MEMBERSHIP_FAULTS | DISK_FAULTS | RESTORE_FAULTS)
"""Name -> the fault and its relative frequency, for any run."""
EXTRA_FAILSAFE_FAULTS = _by_name(
    {fault: min(weight, 3) for fault, weight in FAILSAFE_FAULTS.items()}
)
"""Added in ordinary runs that have a group in failsafe mode."""
EXTRA_VOUCHING_FAULTS = _by_name(VOUCHING_FAULTS)
"""Added in the runs of a `--vouching` campaign."""
FAILSAFE_RUN_FAULTS = _by_name(
    FAILSAFE_FAULTS
    | {
        node.kill_leader: 0.5,
        node.freeze_node: 2,
        member.kill_member: 0.3,
        member.member_leaves: 0.3,
        member.demotion_hangs: 0.1,
        host.kill_agent: 0.5,
        host.reload_with_slow_disk: 0.3,
        host.delay_guardian_messages: 0.5,
        host.kill_guardian: 0.1,
        host.freeze_guardian: 0.5,
        admin.operator_moves_a_slot: 0.5,
        admin.operator_removes_a_member: 0.3,
        restore_from_backup: 0.2,
        restore_from_before_failsafe: 0.1,
        pause_machine: 0.3,
        set_rtc_forward: 0.5,
        slew_clock: 2,
    }
)
"""For runs with `Options.failsafe_only`."""
