"""Disaster recovery: all nodes are lost at once, and a new cluster is restored from a backup.

Everything after the backup is lost. Members that the old cluster promoted keep acting as primary
until their leases end.
"""

from dataclasses import replace

from coord.core.fsm.restore import restore_state
from coord.core.nodes import Roster
from coord.core.state import State
from coord.engine.bootstrap import create_data_dir
from coord.sim.cluster.identity import ACTIVE, SPARE, SimIdentity
from coord.sim.cluster.node import SimNode
from coord.sim.env.network import StaleReplies
from coord.sim.faults.context import Fault, FaultContext
from coord.wire.states import encode_state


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
    new = restore_state(backup, f"sim-{epoch}", epoch, configured=sim.options.settings)
    settings = replace(sim.options.settings, cluster_id=new.settings.cluster_id, epoch=epoch)
    for node in sim.nodes:
        if node.alive:
            node.crash(power=False)
    sim.checker.restored()
    sim.checker.failsafe.restored(backup, new)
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


def _check_old_disk_refused(sim: FaultContext, node: SimNode) -> None:
    """A node that is started on its old data directory must refuse to run."""
    if not node.disk.names():
        return  # The directory is empty.
    node.start()
    if node.alive:
        sim.checker.fail(f"{node.name} joins the restored cluster with the lost cluster's log")
        node.crash(power=False)


RESTORE_FAULTS: dict[Fault, float] = {restore_from_backup: 0.2}
