"""Operators who change the nodes themselves: some are added, some only look on, disks are lost,
nodes removed, and what is gone comes back new.

A removed node goes on running, linked with all others, until a link ends or its disk is emptied.
"""

from coord.core.commands import SetNodes
from coord.core.ids import NodeName
from coord.core.nodes import Node, NodeRole, Roster
from coord.sim.cluster.identity import DOUBTED, HURT, LEAVES, SPARE
from coord.sim.cluster.node import SimNode
from coord.sim.faults.context import Fault, Trouble

TEND_S = 0.4
"""Operators look after what they began so often."""


def newest_roster(sim: Trouble) -> Roster:
    """The list that was committed last, as far as any node ever applied it."""
    newest = max((node.roster for node in sim.nodes), key=lambda roster: roster.epoch)
    if newest.epoch:
        return newest
    return Roster(nodes=tuple(_founder(sim, name) for name in sim.options.nodes))


def _founder(sim: Trouble, name: NodeName) -> Node:
    """With the data directory that the others have known from the beginning."""
    found = Node(name=name)
    known = [node.papers.known(found) for node in sim.nodes if node.name != name]
    return Node(name=name, incarnation=next(filter(None, known), b""))


def _propose(sim: Trouble, roster: Roster) -> None:
    node = sim.rng.one_of(sim.nodes)
    request_id = sim.request("nodes")
    node.ask(request_id, SetNodes(request_id=request_id, roster=roster), lambda _: None)


def is_whole(sim: Trouble) -> bool:
    """Nothing is under way that makes another loss one too many."""
    roster = newest_roster(sim)
    learning = any(node.role is NodeRole.LEARNER for node in roster.nodes)
    if learning or len(roster.voters) < 3:
        return False
    return all(node.gone in (-1, SPARE) for node in sim.nodes)


def candidate(sim: Trouble) -> SimNode | None:
    """A node that the cluster can lose now."""
    if not is_whole(sim):
        return None
    return sim.rng.one_of([node for node in sim.nodes if node.gone != SPARE])


def operator_replaces_a_node(sim: Trouble) -> str:
    node = candidate(sim)
    if node is None:
        return ""
    replace_node(sim, node)
    return f"{node.name} loses its disk, and is replaced"


def replace_node(sim: Trouble, node: SimNode) -> None:
    """As `coordctl node replace` does it: the name stands for a new node from now on."""
    listed = newest_roster(sim).node(node.name)
    node.lose_disk(listed.since if listed else 0)
    sim.later(0.1, 4, node.start)
    look_after(sim)


def operator_removes_a_node(sim: Trouble) -> str:
    node = candidate(sim)
    if node is None:
        return ""
    node.gone = LEAVES
    look_after(sim)
    return f"an operator removes {node.name}"


def operator_adds_a_node(sim: Trouble) -> str:
    spares = [node for node in sim.nodes if node.gone == SPARE]
    if not spares or not is_whole(sim):
        return ""
    node = spares[0]
    node.papers.observes = sim.rng.happens(0.5)
    node.gone = -1
    look_after(sim)
    return f"an operator adds {node.name}{', which never votes' if node.papers.observes else ''}"


def look_after(sim: Trouble, times: int = 40) -> None:
    """Somebody stays until the cluster is whole."""

    def again() -> None:
        tend(sim)
        if times and not is_whole(sim):
            look_after(sim, times - 1)

    sim.later(TEND_S, 2 * TEND_S, again)


def tend(sim: Trouble) -> None:
    """One step towards a cluster in which every node has its place."""
    roster = newest_roster(sim)
    for node in sim.nodes:
        listed = roster.node(node.name)
        if node.gone in (SPARE, DOUBTED):
            continue
        if node.gone == HURT:
            node.start()
            if node.alive and not node.papers.emptied:
                node.gone = -1
            else:
                replace_node(sim, node)
            continue
        if node.papers.incarnation in roster.removed and node.gone != LEAVES:
            # It came before the list said that its name stands for another node now, to a cluster
            # that had not met the old one yet: so it was taken for that.
            replace_node(sim, node)
            continue
        if listed is not None and node.gone == LEAVES:
            _propose(sim, roster.without_node(node.name))
            continue
        if listed is None and node.gone < 0:
            node.lose_disk(roster.epoch)
            sim.later(0.1, 1, node.start)
        if listed is None or node.gone == listed.since:
            role = NodeRole.OBSERVER if node.papers.observes else NodeRole.VOTER
            _propose(sim, roster.with_node(Node(name=node.name, role=role)))
        elif listed.role is NodeRole.LEARNER:
            if node.papers.incarnation:
                _propose(sim, roster.with_voter(node.name, node.papers.incarnation))
        else:
            node.gone = -1


NODE_CHANGES: dict[Fault, float] = {
    operator_replaces_a_node: 1,
    operator_removes_a_node: 1,
    operator_adds_a_node: 2,
}
