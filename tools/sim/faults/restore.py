"""Disaster recovery: all nodes are lost at once, and a new cluster is restored from a backup.

Everything after the backup is lost. Members that the old cluster promoted keep acting as primary
until their leases end.
"""

from dataclasses import replace
from pathlib import Path

from coord.core.fsm.restore import restore_state
from coord.core.nodes import Roster
from coord.core.state import State
from coord.daemon.stopped_node import read_state
from coord.engine.bootstrap import create_data_dir
from coord.errors import StorageError
from coord.wire.states import encode_state
from tools.sim.cluster.identity import ACTIVE, SPARE, SimIdentity
from tools.sim.cluster.node import SimNode
from tools.sim.env.clock import MS
from tools.sim.env.network import StaleReplies
from tools.sim.faults.context import Fault, FaultContext
from tools.sim.faults.failsafe import change_group
from tools.sim.options import LIMIT_LEASES_MAX


def restore_from_backup(sim: FaultContext) -> str:
    leader = sim.ready_leader
    if leader is None or not leader.running:
        return ""
    backup = leader.replica.state.copy()
    sim.later(0.1, 6, lambda: restore(sim, backup))
    return "an operator takes a backup"


def restore(sim: FaultContext, backup: State) -> None:
    """Destroys all nodes, then does what `coordctl backup restore` does on each machine."""
    epoch = max(node.settings.epoch for node in sim.nodes) + 1
    for node in sim.nodes:
        if node.alive:
            node.crash(power=False)
    old_data = [state for node in sim.nodes if (state := _read_disk(node))]
    groups = [(plan.name, plan.spec) for plan in sim.options.groups]
    new = restore_state(
        backup,
        f"sim-{epoch}",
        epoch,
        configured=sim.options.settings,
        groups=groups,
        old_data=old_data,
    )
    settings = replace(sim.options.settings, cluster_id=new.settings.cluster_id, epoch=epoch)
    sim.checker.restored()
    sim.checker.failsafe.restored(_longest_limits(new, [backup, *old_data]), new)
    if sim.network.stale_replies is not None:
        sim.network.stale_replies = StaleReplies()
    for node in sim.nodes:
        initial = node.name in sim.options.nodes
        node.settings, node.roster, node.status = settings, Roster(), ACTIVE if initial else SPARE
        node.identity = SimIdentity(
            node.name, sim.options.nodes, joins=not initial, cluster_id=settings.cluster_id
        )
        if initial:
            _check_old_disk_refused(sim, node)
            node.empty_disk()
            create_data_dir(
                node.disk,
                sim.rng,
                cluster_id=settings.cluster_id,
                node=node.name,
                index=new.applied,
                state=encode_state(new),
            )
            sim.later(0.1, 4, node.start)
        else:
            node.empty_disk()
    sim.trace(f"all nodes are lost; {settings.cluster_id} is restored from the backup")


def _read_disk(node: SimNode) -> State | None:
    try:
        return read_state(node.disk.copy(), Path(node.name)).state
    except StorageError:
        return None


def _longest_limits(new: State, sources: list[State]) -> State:
    """Each restored group, from the source that gives it the longest failsafe limit."""
    groups = [group for state in sources for group in state.groups.values()]
    groups.sort(key=lambda group: group.failsafe.limit_ms if group.failsafe else 0)
    return State(groups={group.name: group for group in groups if group.name in new.groups})


def _check_old_disk_refused(sim: FaultContext, node: SimNode) -> None:
    """A node that is started on its old data directory must refuse to run."""
    if not node.disk.names():
        return  # The directory is empty.
    node.start()
    if node.alive:
        sim.checker.fail(f"{node.name} joins the restored cluster with the lost cluster's log")
        node.crash(power=False)


def restore_from_before_failsafe(sim: FaultContext) -> str:
    """Neither the backup nor the file shows the limit under which the old primary continues."""
    leader, plan = sim.ready_leader, sim.options.groups[0]
    if leader is None or not leader.running or leader.replica.state.quiet_ms:
        return ""
    backup = leader.replica.state.copy()
    lease_s = plan.spec.lease_ms / 1000 / sim.options.fault_scale
    limit_ms = LIMIT_LEASES_MAX * plan.spec.lease_ms
    group = backup.groups.get(plan.name)
    if group is None or group.spec.failsafe_ms >= limit_ms:
        return ""
    change_group(sim, plan.name, failsafe_ms=limit_ms)

    paths = [(member.host, node.name) for member in sim.members for node in sim.nodes]

    def lose_the_nodes() -> None:
        reconnect = sim.network.block_all(paths)
        restore(sim, backup)
        sim.world.after(limit_ms * MS, reconnect)

    sim.later(lease_s / 2, lease_s, lose_the_nodes)
    return f"an operator takes a backup, and then gives {plan.name} a limit of {limit_ms} ms"


RESTORE_FAULTS: dict[Fault, float] = {restore_from_backup: 0.2}
