"""Nodes that are short of CPU follow the overload rule. A run has one of `OVERLOADS`.

Each check starts in a healthy cluster of `LimitedNode`s, and returns its failures.
"""

from collections.abc import Callable, Sequence

from coord.core.ids import GroupName
from coord.core.state import GroupSpec
from tools.sim.cluster.cpu import LimitedNode
from tools.sim.cluster.member import SimMember
from tools.sim.env.clock import MS
from tools.sim.env.rng import SimRandomSource
from tools.sim.faults.context import FaultContext
from tools.sim.options import ENGINE, LEASE_ELECTIONS, GroupOptions, Options

MEMBERS = 120
"""Enough for each of three nodes to count as crowded."""
PERIOD_MS, STOPPED_MS = 100, 85
"""A throttled node is stopped for this part of each period, as by a CPU quota."""
FAR_TOO_LITTLE, ENOUGH = 0.3, 2.0
"""Capacities, as shares of what a node steadily uses."""
RENEWALS_MAX = 0.7 * 3
"""For each member and lease, in groups of three on overloaded nodes."""
RECOVERY_LEASES = 8
DELAY_MS = 200
"""For requests to a leader that is about to hang. With much more, members would leave it."""
POLLS_PER_LEASE = 100
RESTARTED = 30


def overload_options(seed: str, kind: str = "") -> Options:
    """A run of an `--overload` campaign."""
    rng = SimRandomSource(f"{seed}/overload options")
    kind = kind or rng.one_of(list(OVERLOADS))
    lease_ms, size = 3000, 3 if kind in ("shortage", "collapse") else 1
    if kind == "leader_hangs":
        lease_ms = rng.one_of([LEASE_ELECTIONS * ENGINE.election_max_ms, lease_ms])
    spec = GroupSpec(lease_ms=lease_ms)
    names = (GroupName(f"g{number}-") for number in range(MEMBERS // size))
    return Options(
        groups=tuple(GroupOptions(name=name, spec=spec, members=size) for name in names),
        duration_s=0,
        faults=("kill_node",),  # None is injected. With all kinds, each host would poll an RTC.
        snapshot_every=10_000,
        overload=kind,
    )


def leader_hangs(sim: FaultContext) -> list[str]:
    """An overloaded leader fails silently. Pacing and backoff together must cost no role."""
    leader, terms = sim.leader(), _terms(sim)
    assert isinstance(leader, LimitedNode)
    _throttle(sim, leader)
    for member in sim.members:
        sim.network.path_delays_ms[member.host, leader.name] = DELAY_MS
    _wait(sim, 1)
    _await_worst_moment(sim)
    leader.freeze(machine=False)
    _wait(sim, 1)
    return _lost(terms, "when an overloaded leader hung")


def shortage(sim: FaultContext) -> list[str]:
    """All nodes are overloaded. The standbys yield, and the primaries keep their roles."""
    terms = _terms(sim)
    for node in _nodes(sim):
        _throttle(sim, node)
    _wait(sim, 1)
    before = _heartbeats(sim)
    _wait(sim, 2)
    if (renewals := (_heartbeats(sim) - before) / 2 / MEMBERS) > RENEWALS_MAX:
        return [f"overloaded nodes got {renewals:.1f} heartbeats for each member and lease"]
    return _lost(terms, "although the nodes had enough CPU for them")


def collapse(sim: FaultContext) -> list[str]:
    """All roles may be lost, but the members' attempts to return must not prolong the overload."""
    limit = _measure(sim)
    limit(FAR_TOO_LITTLE)
    _wait(sim, 3)
    limit(ENOUGH)
    return _await_primaries(sim, RECOVERY_LEASES, "the overload ended")


def restart(sim: FaultContext) -> list[str]:
    """Sole members restart on overloaded nodes. They wait for little more than their old leases."""
    for node in _nodes(sim):
        _throttle(sim, node)
    _wait(sim, 1)
    for member in sim.members[:RESTARTED]:
        member.crash()
        member.start()
    return _await_primaries(sim, 2, "their only members restarted")


OVERLOADS = {check.__name__: check for check in (leader_hangs, shortage, collapse, restart)}


def _nodes(sim: FaultContext) -> Sequence[LimitedNode]:
    return [node for node in sim.nodes if isinstance(node, LimitedNode)]


def _wait(sim: FaultContext, leases: float) -> None:
    span_us = int(leases * sim.options.groups[0].spec.lease_ms * MS)
    sim.world.run_until(sim.world.now_us + span_us, sim.checker.violations)


def _await_worst_moment(sim: FaultContext) -> None:
    """Until some member has about as little of its lease left as any had for a whole lease."""

    def poll() -> int:
        _wait(sim, 1 / POLLS_PER_LEASE)
        return min(member.lease_end_us() for member in sim.members) - sim.world.now_us

    least_us = min(poll() for _ in range(POLLS_PER_LEASE))
    for _ in range(POLLS_PER_LEASE):
        if poll() < least_us + PERIOD_MS * MS:
            return


def _throttle(sim: FaultContext, node: LimitedNode) -> None:
    node.loop.spend(node.loop.capacity * STOPPED_MS / 1000)
    sim.world.after(PERIOD_MS * MS, lambda: _throttle(sim, node))


def _measure(sim: FaultContext) -> Callable[[float], None]:
    """Returns a function that gives each node a share of the CPU that it steadily uses."""
    before = {node: node.loop.used for node in _nodes(sim)}
    _wait(sim, 1)
    lease_s = sim.options.groups[0].spec.lease_ms / 1000
    steady = {node: (node.loop.used - used) / lease_s for node, used in before.items()}

    def limit(share: float) -> None:
        sim.trace(f"the nodes get {share:.0%} of the CPU that they steadily use")
        for node, rate in steady.items():
            node.loop.capacity = share * rate

    return limit


def _heartbeats(sim: FaultContext) -> int:
    return sum(sequence for _, sequence in sim.nodes[0].replica.state.renewed.values())


def _terms(sim: FaultContext) -> dict[SimMember, dict[int, int]]:
    return {member: terms for member in sim.members if (terms := member.primary_terms())}


def _lost(before: dict[SimMember, dict[int, int]], when: str) -> list[str]:
    lost = sum(member.primary_terms() != terms for member, terms in before.items())
    return [f"{lost} of {len(before)} primaries lost their terms {when}"] if lost else []


def _await_primaries(sim: FaultContext, leases: int, event: str) -> list[str]:
    for _ in range(leases):
        _wait(sim, 1)
        if not (vacant := len(sim.options.groups) - len(_terms(sim))):
            return []
    return [f"{vacant} groups had no primary {leases} leases after {event}"]
