"""The worst day: every node is lost at once, and operators begin a new cluster with a backup.

What the lost cluster did after the backup was taken, nobody knows any more. Members that it made
primary live on, until their leases end.
"""

from dataclasses import replace

from coord.core.fsm.restore import restore_state
from coord.core.nodes import Roster
from coord.core.state import State
from coord.engine.bootstrap import seed
from coord.sim.cluster.identity import SPARE, Papers
from coord.sim.cluster.node import SimNode
from coord.sim.env.echoes import Echoes
from coord.sim.faults.context import Fault, Trouble
from coord.wire.states import encode_state


def all_is_lost_but_a_backup(sim: Trouble) -> str:
    judge = sim.judge
    if judge is None or not judge.running:
        return ""
    backup = judge.replica.state.copy()
    sim.later(0.1, 6, lambda: restore(sim, backup))
    return "somebody makes a backup of the cluster's state"


def restore(sim: Trouble, backup: State) -> None:
    """All nodes are lost; then as `coordctl backup restore` does it, on each machine."""
    epoch = max(node.settings.epoch for node in sim.nodes) + 1
    new = restore_state(backup, f"sim-{epoch}", epoch)
    settings = replace(sim.options.settings, cluster_id=new.settings.cluster_id, epoch=epoch)
    for node in sim.nodes:
        if node.alive:
            node.crash(power=False)
    sim.checkers.restored()
    if sim.network.echoes is not None:
        sim.network.echoes = Echoes()
    for node in sim.nodes:
        founds = node.name in sim.options.nodes
        node.settings, node.roster, node.gone = settings, Roster(), -1 if founds else SPARE
        node.papers = Papers(
            node.name, sim.options.nodes, joins=not founds, cluster_id=settings.cluster_id
        )
        if founds:
            _refuse_the_old(sim, node)
            node.empty_disk()
            seed(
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
    sim.trace(f"all nodes are lost, and {settings.cluster_id} begins with the backup")


def _refuse_the_old(sim: Trouble, node: SimNode) -> None:
    """Somebody forgets to exchange the directory."""
    if not node.disk.names():
        return  # Nothing is left that could be refused.
    node.start()
    if node.alive:
        sim.checkers.found(f"{node.name} brings the lost cluster's log into the new one")
        node.crash(power=False)


RESTORES: dict[Fault, float] = {all_is_lost_but_a_backup: 0.2}
