"""What a run is like: drawn from its seed, or taken from somebody's cluster.toml."""

from dataclasses import dataclass, fields

from coord.config.schema import Config
from coord.core.ids import GroupName, NodeName
from coord.core.state import Failback, GroupSpec, Settings
from coord.engine.settings import EngineSettings
from coord.sim.env.rng import SimRandomSource

FREE_BYTES_MIN = 8_000
"""Simulated disks are small, and so is what must be left on them."""
LEASE_MAX_MS = 600_000
GENTLE_FAULTS = (
    "lose_majority",
    "kill_node",
    "cut_power",
    "kill_leader",
    "freeze_node",
    "isolate_node",
    "operator_hands_leadership_over",
    "step_wall_clock",
)
CALM = 0.07
"""The share of runs in which hours go by with a fault now and then, as in real life. All others are
over within minutes, and there is always something wrong."""
FAULT_S = 2.5
"""How long a fault lasts on average, where `lasting` is 1."""


@dataclass(frozen=True, slots=True, kw_only=True)
class GroupPlan:
    name: GroupName
    spec: GroupSpec
    members: int
    synchronous: bool = False
    """With a workload, its primary names the standbys that may be promoted."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Options:
    nodes: tuple[NodeName, ...] = (NodeName("n1"), NodeName("n2"), NodeName("n3"))
    groups: tuple[GroupPlan, ...] = (
        GroupPlan(name=GroupName("a"), spec=GroupSpec(lease_ms=2000), members=3),
    )
    settings: Settings = Settings(cluster_id="sim", lease_max_ms=LEASE_MAX_MS)
    engine: EngineSettings = EngineSettings(tail_kept=30, free_bytes_min=FREE_BYTES_MIN)
    snapshot_every: int = 150
    pace: float = 1
    """How slow this cluster is: leases and elections last so many times longer."""
    lasting: float = 1
    """And so do the faults: at 1 most are over after some seconds."""
    delay_ms: float = 0.5
    jitter_ms: float = 0.5
    duration_s: float = 60
    fault_every_s: float = 1
    faults: tuple[str, ...] = ()
    """Kinds of faults that may happen; none: all of them."""
    witnessed: float = 0
    """The share of members on whose host a witness sees processes end."""
    agents: float = 0
    """The share of members that are programs under an agent, in groups of one slot."""
    spares: tuple[NodeName, ...] = ()
    """Machines on which operators may start further nodes."""
    unruly: float = 0
    """This share of the nodes' messages comes late, twice or out of turn."""
    echoes: bool = False
    """To each question comes the answer to the last one, too."""
    wild_clocks: bool = False
    """Their rates differ by far more than was allowed for: then only terms keep two primaries
    apart, and only where somebody checks them."""
    workload: bool = False
    """Members report progress and have limits; the run ends with a check for stability.
    Not with `agents`: the checkers rely on a report being sent with the next heartbeat."""
    calm: bool = False
    """Hours in which little happens."""
    gentle: bool = False
    """Only coordinator nodes fail, and for less than a lease: then nobody may lose a session."""

    def __str__(self) -> str:
        changed = {field.name: getattr(self, field.name) for field in fields(self)}
        groups = ", ".join(
            f"{g.name}: {g.members} members, {g.spec.slots} slots, lease {g.spec.lease_ms} ms"
            for g in self.groups
        )
        return (
            f"{len(self.nodes)} nodes; {groups}; drift {self.settings.drift_ppm} ppm; "
            f"{(changed['faults'] and len(self.faults)) or 'all'} kinds of faults, one every "
            f"{self.fault_every_s:.2f} s for {self.duration_s:.0f} s"
            f"{'; clocks run wild' if self.wild_clocks else ''}"
            f"{'; messages come twice and out of turn' if self.unruly else ''}"
            f"{'; old answers come again' if self.echoes else ''}"
        )


def drawn(rng: SimRandomSource, kinds: tuple[str, ...], pace: float = 0) -> Options:
    """Each run leaves some kinds of faults out: what is left can then do more harm together.
    `pace`: see `Options`; 0: any."""
    some_pace = rng.weighted([0.5, 1.0, 5.0, 30.0], [1, 3, 1, 4])
    tempo = rng.child("tempo")
    hours = tempo.happens(CALM) and not pace
    pace = pace or (120.0 if hours else some_pace)
    # Faults come one by one, or many at a time; the closer together, the shorter they are.
    low, high = (3, 100) if hours else tempo.weighted([(0.03, 0.3), (0.3, 3)], [12, 1])
    fault_every_s = pace * low * (high / low) ** rng.fraction()
    at_once = 0.5 * 12 ** rng.fraction()
    longest_s = pace * (tempo.between(150, 600) if hours else 90)
    groups = []
    for number in range(rng.whole(1, 2)):
        slots = rng.weighted([1, 4, 9], [4, 1, 1])
        spec = GroupSpec(
            slots=slots,
            lease_ms=int(rng.whole(800, 5000) * pace),
            release_timeout_ms=int(rng.whole(1000, 4000) * pace),
            resume=rng.happens(0.3),
            max_moves=rng.weighted([0, 1, 2], [3, 1, 1]),
            hold_ms=int(rng.weighted([0, 300], [5, 1]) * pace),
            failback=rng.weighted([Failback.NEVER, Failback.WHEN_HEALTHY], [3, 1]),
            failback_hold_ms=int(1000 * pace),
        )
        name = GroupName("ab"[number])
        groups.append(GroupPlan(name=name, spec=spec, members=rng.whole(2, 4)))
    if rng.happens(0.05) and not hours:
        return gentle(pace, rng)
    chosen = tuple(kind for kind in kinds if rng.happens(0.6))
    nodes = names(rng.weighted([3, 5], [5, 1]) + 2)
    oddities = rng.child("oddities")
    return Options(
        nodes=nodes[:-2],
        spares=nodes[len(nodes) - 2 : len(nodes) - 2 + oddities.whole(0, 2)],
        unruly=oddities.weighted([0, 0.01, 0.2], [6, 1, 1]),
        wild_clocks=oddities.happens(0.07),
        echoes=oddities.happens(0.1),
        groups=tuple(groups),
        settings=Settings(
            cluster_id="sim",
            drift_ppm=rng.one_of([10_000, 10_000, 1_000, 50_000]),
            lease_max_ms=int(5000 * pace),
        ),
        engine=EngineSettings(
            election_min_ms=int(200 * pace),
            election_max_ms=int(400 * pace),
            append_period_ms=int(65 * pace),
            tail_kept=rng.one_of([2, 30, 300]),
            free_bytes_min=FREE_BYTES_MIN,
        ),
        snapshot_every=rng.one_of([30, 100, 300]),
        pace=pace,
        calm=hours,
        delay_ms=rng.between(0.1, 5),
        jitter_ms=rng.between(0, 5),
        duration_s=min(longest_s, max(20 * pace, fault_every_s * rng.between(100, 400))),
        fault_every_s=fault_every_s,
        lasting=min(pace * 1.5, at_once * fault_every_s / FAULT_S),
        faults=chosen,
        agents=rng.child("agents").one_of([0, 0.5, 1, 1]),
        witnessed=rng.child("witnesses").one_of([0, 0.5, 1]),
    )


def gentle(pace: float, rng: SimRandomSource) -> Options:
    """Outages of a second at most, against a lease of six."""
    spec = GroupSpec(lease_ms=int(6000 * pace))
    return Options(
        groups=(GroupPlan(name=GroupName("a"), spec=spec, members=3),),
        engine=EngineSettings(
            election_min_ms=int(200 * pace),
            election_max_ms=int(400 * pace),
            append_period_ms=int(65 * pace),
            tail_kept=30,
            free_bytes_min=FREE_BYTES_MIN,
        ),
        pace=pace,
        lasting=0.08 * pace,
        delay_ms=rng.between(0.1, 5),
        jitter_ms=rng.between(0, 5),
        duration_s=90 * pace,
        fault_every_s=4 * pace,
        faults=GENTLE_FAULTS,
        gentle=True,
    )


def of_config(config: Config, rng: SimRandomSource, kinds: tuple[str, ...]) -> Options:
    """Somebody's own nodes, groups and times; the accidents are drawn all the same."""
    timing = config.timing
    plans = tuple(
        GroupPlan(name=name, spec=spec, members=rng.whole(2, 4)) for name, spec in config.groups
    )
    workload = rng.child("workload").happens(0.5)
    period_ms = min(50, timing.election_min_ms // 4)
    return Options(
        nodes=tuple(node.name for node in config.nodes),
        groups=plans or Options().groups,
        settings=config.settings,
        workload=workload,
        engine=EngineSettings(
            election_min_ms=timing.election_min_ms,
            election_max_ms=timing.election_max_ms,
            append_period_ms=period_ms,
            tail_kept=30,
            free_bytes_min=FREE_BYTES_MIN,
        ),
        delay_ms=rng.between(0.1, timing.assumed.round_trip_ms),
        jitter_ms=rng.between(0, timing.assumed.round_trip_ms),
        agents=0 if workload else 0.5,
        duration_s=rng.between(30, 120),
        fault_every_s=rng.between(0.1, 2),
        faults=tuple(kind for kind in kinds if rng.happens(0.6)),
    )


def names(count: int) -> tuple[NodeName, ...]:
    """n1, n2 and so on."""
    return tuple(NodeName(f"n{number + 1}") for number in range(count))
