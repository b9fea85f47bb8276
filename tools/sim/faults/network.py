"""Network faults: partitions, one-way cuts and delays."""

from collections.abc import Sequence

from tools.sim.env.network import both_ways
from tools.sim.faults.context import FaultContext, pick_member, pick_node


def _block(sim: FaultContext, pairs: Sequence[tuple[str, str]]) -> None:
    sim.later(0.2, 12, sim.network.block_all(pairs))


def isolate_node(sim: FaultContext) -> str:
    node = pick_node(sim)
    _block(sim, both_ways(node.name, sim.machines))
    return f"{node.name} is isolated"


def cut_one_path(sim: FaultContext) -> str:
    first = sim.rng.one_of(sim.nodes)
    second = sim.rng.one_of([node for node in sim.nodes if node is not first])
    one_way = sim.rng.happens(0.5)
    pairs: list[tuple[str, str]] = [(first.name, second.name)]
    if not one_way:
        pairs.append((second.name, first.name))
    _block(sim, pairs)
    return f"the path from {first.name} to {second.name} is cut{' one way' if one_way else ''}"


def isolate_node_one_way(sim: FaultContext) -> str:
    """Blocks either all inbound or all outbound traffic of a node."""
    node = pick_node(sim)
    inbound_blocked = sim.rng.happens(0.5)
    others = [name for name in sim.machines if name != node.name]
    _block(sim, [(other, node.name) if inbound_blocked else (node.name, other) for other in others])
    return f"{node.name} cannot {'receive' if inbound_blocked else 'send'}"


def split_network(sim: FaultContext) -> str:
    """Splits the machines, nodes and members alike, into two sides at random."""
    side = {name for name in sorted(sim.machines) if sim.rng.happens(0.5)}
    pairs = [(a, b) for a in sim.machines for b in sim.machines if (a in side) != (b in side)]
    _block(sim, pairs)
    return f"{', '.join(sorted(side)) or 'nobody'} is cut off from the rest"


def isolate_member(sim: FaultContext) -> str:
    member = pick_member(sim)
    lost = [node.name for node in sim.nodes if sim.rng.happens(0.7)] or [sim.nodes[0].name]
    pairs: list[tuple[str, str]] = [(member.host, node) for node in lost]
    if inbound_blocked := sim.rng.happens(0.7):
        pairs += [(node, member.host) for node in lost]
    _block(sim, pairs)
    return f"{member.key} cannot reach {', '.join(lost)}{'' if inbound_blocked else ' (one way)'}"


def slow_network(sim: FaultContext) -> str:
    sim.network.delay_ms = sim.rng.between(5, 80) * sim.options.time_scale
    sim.network.jitter_ms = sim.rng.between(0, 200) * sim.options.time_scale

    def recover() -> None:
        sim.network.delay_ms, sim.network.jitter_ms = sim.options.delay_ms, sim.options.jitter_ms

    sim.later(0.5, 6, recover)
    return f"messages take {sim.network.delay_ms:.0f} ms and more"
