"""Operators who change the nodes themselves: some are added, some only look on, disks are lost,
nodes removed, and what is gone comes back new.

A removed node goes on running, linked with all others, until a link ends or its disk is emptied.
"""

from coord.core.commands import SetNodes
from coord.core.ids import NodeName
from coord.core.nodes import Node, NodeRole, Roster
from coord.sim.cluster.identity import ACTIVE, DAMAGED, REMOVING, ROLLED_BACK, SPARE
from coord.sim.cluster.node import SimNode
from coord.sim.faults.context import Fault, FaultContext

RECONCILE_INTERVAL_S = 0.4
"""Operators look after what they began so often."""


def latest_membership(sim: FaultContext) -> Roster:
    """The list that was committed last, as far as any node ever applied it."""
    newest = max((node.roster for node in sim.nodes), key=lambda membership: membership.epoch)
    if newest.epoch:
        return newest
    return Roster(nodes=tuple(_initial_node(sim, name) for name in sim.options.nodes))


def _initial_node(sim: FaultContext, name: NodeName) -> Node:
    """With the data directory that the others have known from the beginning."""
    initial = Node(name=name)
    incarnations = [
        node.identity.incarnation_of(initial) for node in sim.nodes if node.name != name
    ]
    return Node(name=name, incarnation=next(filter(None, incarnations), b""))


def _propose(sim: FaultContext, membership: Roster) -> None:
    node = sim.rng.one_of(sim.nodes)
    request_id = sim.request_id("nodes")
    node.submit(request_id, SetNodes(request_id=request_id, roster=membership), lambda _: None)


def is_fully_redundant(sim: FaultContext) -> bool:
    """Nothing is under way that makes another loss one too many."""
    membership = latest_membership(sim)
    learning = any(node.role is NodeRole.LEARNER for node in membership.nodes)
    if learning or len(membership.voters) < 3:
        return False
    return all(node.status in (ACTIVE, SPARE) for node in sim.nodes)


def pick_expendable_node(sim: FaultContext) -> SimNode | None:
    """A node that the cluster can lose now."""
    if not is_fully_redundant(sim):
        return None
    return sim.rng.one_of([node for node in sim.nodes if node.status != SPARE])


def operator_replaces_a_node(sim: FaultContext) -> str:
    node = pick_expendable_node(sim)
    if node is None:
        return ""
    replace_node(sim, node)
    return f"{node.name} loses its disk, and is replaced"


def replace_node(sim: FaultContext, node: SimNode) -> None:
    """As `coordctl node replace` does it: the name stands for a new node from now on."""
    listed = latest_membership(sim).node(node.name)
    node.lose_disk(listed.since if listed else 0)
    sim.later(0.1, 4, node.start)
    reconcile_until_done(sim)


def operator_removes_a_node(sim: FaultContext) -> str:
    node = pick_expendable_node(sim)
    if node is None:
        return ""
    node.status = REMOVING
    reconcile_until_done(sim)
    return f"an operator removes {node.name}"


def operator_adds_a_node(sim: FaultContext) -> str:
    spares = [node for node in sim.nodes if node.status == SPARE]
    if not spares or not is_fully_redundant(sim):
        return ""
    node = spares[0]
    node.identity.observer = sim.rng.happens(0.5)
    node.status = ACTIVE
    reconcile_until_done(sim)
    return f"an operator adds {node.name}{', which never votes' if node.identity.observer else ''}"


def reconcile_until_done(sim: FaultContext, times: int = 40) -> None:
    """Somebody stays until the cluster is whole."""

    def again() -> None:
        reconcile_nodes(sim)
        if times and not is_fully_redundant(sim):
            reconcile_until_done(sim, times - 1)

    sim.later(RECONCILE_INTERVAL_S, 2 * RECONCILE_INTERVAL_S, again)


def reconcile_nodes(sim: FaultContext) -> None:
    """One step towards a cluster in which every node has its place."""
    membership = latest_membership(sim)
    for node in sim.nodes:
        listed = membership.node(node.name)
        if node.status in (SPARE, ROLLED_BACK):
            continue
        if node.status == DAMAGED:
            node.start()
            if node.alive and not node.identity.emptied:
                node.status = ACTIVE
            else:
                replace_node(sim, node)
            continue
        if node.identity.incarnation in membership.removed and node.status != REMOVING:
            # It came before the list said that its name stands for another node now, to a cluster
            # that had not met the old one yet: so it was taken for that.
            replace_node(sim, node)
            continue
        if listed is not None and node.status == REMOVING:
            _propose(sim, membership.without_node(node.name))
            continue
        if listed is None and node.status < 0:
            node.lose_disk(membership.epoch)
            sim.later(0.1, 1, node.start)
        if listed is None or node.status == listed.since:
            role = NodeRole.OBSERVER if node.identity.observer else NodeRole.VOTER
            _propose(sim, membership.with_node(Node(name=node.name, role=role)))
        elif listed.role is NodeRole.LEARNER:
            if node.identity.incarnation:
                _propose(sim, membership.with_voter(node.name, node.identity.incarnation))
        else:
            node.status = ACTIVE


MEMBERSHIP_FAULTS: dict[Fault, float] = {
    operator_replaces_a_node: 1,
    operator_removes_a_node: 1,
    operator_adds_a_node: 2,
}
