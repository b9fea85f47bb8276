"""Troubles of single nodes, for the phase in which a majority stays healthy.

Unlike other faults, a trouble is given its node and its duration, so that the phase knows which
nodes are healthy. A disk or link that slows down gradually is the harder case: it causes no timeout
that would replace the leader.
"""

from collections.abc import Callable
from functools import partial

from tools.sim.cluster.node import SYNC_MS, SimNode
from tools.sim.env.clock import MS
from tools.sim.faults.context import FaultContext

Trouble = Callable[[FaultContext, SimNode, int], str]
"""Troubles a node for this many microseconds, and returns a description."""

STEPS = 40
"""A trouble that develops over time changes this often."""
SLOWEST_MS = (100, 400, 1000, 3000)
"""The delays of slow disks and links, at time scale 1."""
BITS_PER_S = (10_000, 100_000, 1_000_000)
"""The bandwidths of slow links, at time scale 1. The first is too little for a leader."""


def _in_steps(sim: FaultContext, span_us: int, step: Callable[[float], object]) -> None:
    """Calls `step` repeatedly, with the fraction of the time that will have passed at the next."""
    for number in range(STEPS):
        sim.world.after(span_us * number / STEPS, partial(step, (number + 1) / STEPS))


def _restart_until(sim: FaultContext, node: SimNode, span_us: int) -> None:
    """Restarts the node whenever it has stopped, as systemd does."""
    _in_steps(sim, span_us, lambda _: node.start())
    sim.world.after(span_us + 1, node.start)


def _draw_delay(sim: FaultContext, span_us: int, apply: Callable[[float], object]) -> str:
    """Applies a delay in ms, at once or gradually."""
    delay_ms = sim.rng.one_of(SLOWEST_MS) * sim.rng.between(0.5, 1) * sim.options.time_scale
    if sim.rng.happens(0.4):
        apply(delay_ms)
        return f"{delay_ms:.0f} ms"
    _in_steps(sim, span_us, lambda passed: apply(delay_ms * min(1, 1.5 * passed)))
    return f"gradually up to {delay_ms:.0f} ms"


def _draw_paths(sim: FaultContext, node: SimNode) -> tuple[list[tuple[str, str]], str]:
    """Some or all of the paths that start or end at the node."""
    peers: list[str] = [other.name for other in sim.nodes if other is not node]
    hosts = [member.host for member in sim.members]
    peer = sim.rng.one_of(peers)
    others, whom = sim.rng.weighted(
        [(peers + hosts, "all"), (peers, "its peers"), (hosts, "the members"), ([peer], peer)],
        [4, 2, 1, 1],
    )
    outbound: list[tuple[str, str]] = [(node.name, other) for other in others]
    inbound = [(end, start) for start, end in outbound]
    paths, direction = sim.rng.weighted(
        [(outbound + inbound, "to and from"), (outbound, "to"), (inbound, "from")], [3, 1, 1]
    )
    return paths, f"{direction} {whom}"


def crashed(sim: FaultContext, node: SimNode, span_us: int) -> str:
    node.crash(power=sim.rng.happens(0.5))
    sim.world.after(span_us, node.start)
    return "crashes"


def frozen(sim: FaultContext, node: SimNode, span_us: int) -> str:
    node.freeze(machine=sim.rng.happens(0.3))
    sim.world.after(span_us, node.thaw)
    return "is frozen"


def starved(sim: FaultContext, node: SimNode, span_us: int) -> str:
    """It runs only now and then, as on a host that swaps."""
    rng, share = sim.rng, sim.rng.between(0.3, 0.9)
    _in_steps(
        sim, span_us, lambda _: node.freeze(machine=False) if rng.happens(share) else node.thaw()
    )
    sim.world.after(span_us, node.thaw)
    return f"is frozen for {share:.0%} of the time"


def disk_slow(sim: FaultContext, node: SimNode, span_us: int) -> str:
    delay = _draw_delay(sim, span_us, partial(setattr, node, "sync_ms"))
    sim.world.after(span_us, partial(setattr, node, "sync_ms", SYNC_MS))
    return f"has syncs that take {delay}"


def disk_hung(sim: FaultContext, node: SimNode, span_us: int) -> str:
    node.sync_ms = span_us / MS
    sim.world.after(span_us / 2, partial(setattr, node, "sync_ms", SYNC_MS))
    return "has a disk that hangs"


def _leave_free(sim: FaultContext, node: SimNode, span_us: int, free_bytes: int) -> None:
    disk, capacity = node.disk, node.disk.capacity_bytes

    def fill(_: float) -> None:
        disk.capacity_bytes = capacity
        disk.capacity_bytes -= disk.free_bytes() - free_bytes

    _in_steps(sim, span_us, fill)
    sim.world.after(span_us, partial(setattr, disk, "capacity_bytes", capacity))
    _restart_until(sim, node, span_us)


def disk_nearly_full(sim: FaultContext, node: SimNode, span_us: int) -> str:
    share = sim.rng.between(0.1, 1.2)
    _leave_free(sim, node, span_us, int(share * sim.options.engine.free_bytes_min))
    return f"has {share:.0%} of its reserve of disk space left"


def disk_full(sim: FaultContext, node: SimNode, span_us: int) -> str:
    _leave_free(sim, node, span_us, 0)
    return "has a full disk"


def disk_failing(sim: FaultContext, node: SimNode, span_us: int) -> str:
    node.disk.failing = {sim.rng.one_of(["sync", "append"])}
    sim.world.after(span_us, node.disk.failing.clear)
    _restart_until(sim, node, span_us)
    return "has a disk that reports errors"


def links_cut(sim: FaultContext, node: SimNode, span_us: int) -> str:
    paths, which = _draw_paths(sim, node)
    for path in paths:
        sim.network.block(*path)
        sim.world.after(span_us, partial(sim.network.unblock, *path))
    return f"loses the paths {which}"


def links_delayed(sim: FaultContext, node: SimNode, span_us: int) -> str:
    paths, which = _draw_paths(sim, node)
    delays = sim.network.path_delays_ms
    delay = _draw_delay(sim, span_us, lambda ms: delays.update(dict.fromkeys(paths, ms)))
    for path in paths:
        sim.world.after(span_us, partial(delays.pop, path, None))
    return f"has paths {which} that take {delay}"


def links_narrow(sim: FaultContext, node: SimNode, span_us: int) -> str:
    bits_per_s = sim.rng.one_of(BITS_PER_S) / sim.options.time_scale
    for other in sim.nodes:
        for path in ((node.name, other.name), (other.name, node.name)):
            sim.network.bits_per_s[path] = bits_per_s
            sim.world.after(span_us, partial(sim.network.bits_per_s.pop, path, None))
    return f"has {bits_per_s:.0f} bit/s to and from each peer"


_WEIGHTS: dict[Trouble, float] = {
    crashed: 1,
    frozen: 2,
    starved: 1,
    disk_slow: 3,
    disk_hung: 2,
    disk_nearly_full: 2,
    disk_full: 1,
    disk_failing: 0.5,
    links_cut: 2,
    links_delayed: 3,
    links_narrow: 1,
}
TROUBLES = {trouble.__name__: (trouble, weight) for trouble, weight in _WEIGHTS.items()}
"""Name -> the trouble and its relative frequency."""
