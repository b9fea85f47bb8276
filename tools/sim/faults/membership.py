"""Cluster membership changes: operators add voters and observers, and remove or replace nodes.

A removed node keeps running, linked to all others, until a link breaks or its disk is emptied. It
is then added again as a new node.
"""

from coord.core.commands import SetNodes
from coord.core.ids import NodeName
from coord.core.nodes import Node, NodeRole, Roster
from coord.engine.storage.journal import ABSTAINING
from tools.sim.cluster.identity import ACTIVE, DAMAGED, REMOVING, ROLLED_BACK, SPARE
from tools.sim.cluster.node import SimNode
from tools.sim.faults.context import Fault, FaultContext

RECONCILE_INTERVAL_S = 0.4
"""How often the operator checks on a membership change in progress."""


def latest_membership(sim: FaultContext) -> Roster:
    """The newest cluster configuration that any node has applied."""
    newest = max((node.roster for node in sim.nodes), key=lambda membership: membership.epoch)
    if newest.epoch:
        return newest
    return Roster(nodes=tuple(_initial_node(sim, name) for name in sim.options.nodes))


def _initial_node(sim: FaultContext, name: NodeName) -> Node:
    """An initial node, with the incarnation that its peers first recorded."""
    initial = Node(name=name)
    incarnations = [
        node.identity.incarnation_of(initial) for node in sim.nodes if node.name != name
    ]
    return Node(name=name, incarnation=next(filter(None, incarnations), b""))


def _propose(sim: FaultContext, membership: Roster) -> None:
    node = sim.rng.one_of(sim.nodes)
    node.submit(SetNodes(request_id=sim.request_id("nodes"), roster=membership))


def is_fully_redundant(sim: FaultContext) -> bool:
    """Whether the cluster can lose a node: at least three voters, no change in progress, and no
    node that abstains."""
    membership = latest_membership(sim)
    learning = any(node.role is NodeRole.LEARNER for node in membership.nodes)
    if learning or len(membership.voters) < 3:
        return False
    return all(
        node.status in (ACTIVE, SPARE) and ABSTAINING not in node.disk.names() for node in sim.nodes
    )


def pick_expendable_node(sim: FaultContext) -> SimNode | None:
    """Picks a node that the cluster can afford to lose now, if there is one."""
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
    """Like `coordctl node replace`: from now on the name refers to a new incarnation."""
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
    """Calls `reconcile_nodes` periodically until the cluster is fully redundant."""

    def poll() -> None:
        reconcile_nodes(sim)
        if times and not is_fully_redundant(sim):
            reconcile_until_done(sim, times - 1)

    sim.later(RECONCILE_INTERVAL_S, 2 * RECONCILE_INTERVAL_S, poll)


def reconcile_nodes(sim: FaultContext) -> None:
    """Takes the operator's next step for each node that is not yet in its intended role."""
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
            # The replacement connected before the new configuration was committed, and its peers
            # had never seen the old node. They took it for the old one and removed it.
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
