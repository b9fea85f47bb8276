"""A second cluster, made from the same file, answers at one of a member's endpoints."""

from collections.abc import Callable
from dataclasses import replace

from coord.core.ids import NodeName
from tools.sim.checks.safety import SafetyChecker
from tools.sim.cluster.node import SimNode
from tools.sim.env.clock import MachineClock
from tools.sim.env.network import Network
from tools.sim.faults.context import FaultContext, pick_member


def second_cluster_takes_an_endpoint(sim: FaultContext) -> str:
    """Then the member loses its connections, and may restart. It has the same ID and groups as the
    member's own cluster, so only the UID tells them apart."""
    member, endpoint = pick_member(sim), sim.rng.one_of(sim.nodes).name
    if member.misrouted:
        return ""
    name, options = NodeName(sim.request_id("foreign node")), sim.options
    watcher = SafetyChecker(sim.world, ())
    node = SimNode(
        name,
        sim.world,
        Network(sim.world, sim.rng.child("network"), options.delay_ms, options.jitter_ms),
        MachineClock(sim.world, rate_ppm=0, started_us=0, wall_offset_ms=0),
        sim.rng.child(name),
        replace(options, nodes=(name,), spares=()),
        watcher,
    )
    node.start()
    paths = [(member.host, own.name) for own in sim.nodes]

    def begin() -> None:
        member.misrouted[endpoint] = node
        repair = sim.network.block_all(paths)
        if member.alive and not member.frozen and sim.rng.happens(0.3):
            member.crash()
            member.start()
        sim.later(1, 8, lambda: end(repair))

    def end(repair: Callable[[], None]) -> None:
        member.misrouted.pop(endpoint, None)
        repair()
        if node.replica.state.last_handle:
            sim.checker.fail(
                f"{member.key} has joined another cluster at the address of {endpoint}"
            )
        node.crash(power=False)

    def begin_when_founded() -> None:
        if node.replica.state.settings.cluster_uid and not member.misrouted:
            begin()
        else:
            node.crash(power=False)

    wait_s = 3 * options.engine.election_max_ms / 1000 / options.fault_scale
    sim.later(wait_s, wait_s, begin_when_founded)
    return f"a second cluster starts, which {member.key} will reach at the address of {endpoint}"
