"""The parameters of a run: drawn from its seed, or taken from a cluster.toml."""

from collections.abc import Mapping
from dataclasses import dataclass, replace

from coord.config.schema import Config
from coord.core.ids import GroupName, NodeName
from coord.core.state import Failback, FailoverMode, GroupSpec, Settings, ZonePreference
from coord.engine.settings import EngineSettings
from tools.sim.env.rng import SimRandomSource

FREE_BYTES_MIN = 8_000
"""Simulated disks are small, so the free-space reserve is small too."""
ENGINE = EngineSettings(tail_kept=30, free_bytes_min=FREE_BYTES_MIN)
LEASE_MAX_MS = 600_000
BRIEF_OUTAGE_FAULTS = (
    "lose_majority",
    "kill_node",
    "cut_power",
    "kill_leader",
    "freeze_node",
    "isolate_node",
    "operator_transfers_leadership",
    "step_wall_clock",
)
SPARSE_SHARE = 0.07
"""The fraction of runs that cover hours with occasional faults, as in production. The others cover
minutes, with some fault always active."""
RESTRICTED_SHARE = 0.35
"""The fraction of runs with settings that restrict failover. The others fail over freely, which
tests the leases harder."""
FAULT_S = 2.5
"""The mean duration of a fault at `fault_scale` 1."""
FAILSAFE_SHARE = 0.25
"""The fraction of runs with free failover whose groups of one slot are in failsafe mode."""
LEASE_FACTOR_MAX = 1.25
"""How much an operator may lengthen the lease of a group in failsafe mode."""
LIMIT_LEASES_MAX = 6
"""Limits are short, so that runs reach them."""
LEASE_ELECTIONS = 5
"""The shortest lease that must outlast any trouble of a minority, in maximum election timeouts.
With the default timeouts it is 2 s."""
AGENT_LEASE_ELECTIONS = 7.5
"""The same under an agent, which stops its program up to a quarter of the lease early: 3 s."""
SLOW_WORK_SHARE = 0.5
MINORITY_SHARE = 0.5
"""The fraction of runs with three nodes and such a lease that end with trouble in a minority. Those
with five nodes all do."""


@dataclass(frozen=True, slots=True, kw_only=True)
class GroupOptions:
    name: GroupName
    spec: GroupSpec
    members: int
    synchronous: bool = False
    """With a workload, its primary names the standbys that may be promoted."""
    locks: int = 0
    """How many of the members take a lock again and again, instead of being a service."""
    min_hold_ms: int = 0
    """Some of their uses ask for this minimum hold."""
    temporary: bool = False
    """The group is not in the configuration, so those uses create it."""
    slow_work: bool = False
    """Its members without an agent have a stop margin, and code that may outlast it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Options:
    nodes: tuple[NodeName, ...] = (NodeName("n1"), NodeName("n2"), NodeName("n3"))
    groups: tuple[GroupOptions, ...] = (
        GroupOptions(name=GroupName("a"), spec=GroupSpec(lease_ms=2000), members=3),
    )
    settings: Settings = Settings(cluster_id="sim", lease_max_ms=LEASE_MAX_MS)
    engine: EngineSettings = ENGINE
    snapshot_every: int = 150
    time_scale: float = 1
    """Multiplies leases, election timeouts and other intervals."""
    fault_scale: float = 1
    """Multiplies the duration of faults. At 1, most last a few seconds."""
    delay_ms: float = 0.5
    jitter_ms: float = 0.5
    duration_s: float = 60
    fault_every_s: float = 1
    faults: tuple[str, ...] = ()
    """The names of the faults that may be injected; empty means all."""
    witnessed: float = 0
    """The share of members on whose host a witness sees processes end."""
    agents: float = 0
    """The share of members that are programs under an agent, in groups of one slot."""
    spares: tuple[NodeName, ...] = ()
    """Machines on which operators may start further nodes."""
    reorder_rate: float = 0
    """The fraction of peer messages that are delayed, duplicated or reordered."""
    stale_replies: bool = False
    """Each Raft request also triggers a replay of the previous reply."""
    excess_drift: bool = False
    """Clock rates differ by far more than the configured drift. Only fencing by term then separates
    two primaries."""
    workload: bool = False
    """Members report progress and have limits; the run ends with a check for stability.
    Not with `agents`: the checkers rely on a report being sent with the next heartbeat."""
    sparse_faults: bool = False
    """The run covers hours, with few faults."""
    brief_outages: bool = False
    """Only coordinator nodes fail, and for less than a lease, so no session may expire."""
    failsafe_only: bool = False
    """One small group in failsafe mode, with the faults that matter to it. No fault is injected
    while the group has long been without a primary."""
    minority_leases: float = 0
    """The length of a last phase in which only a minority of nodes is troubled, in leases."""
    troubles: tuple[str, ...] = ()
    """The names of that phase's troubles; empty means all."""
    rollback: bool = False
    """The run ends with a rollback of all nodes (`checks.rollback`)."""
    slow_transfer: bool = False
    """That phase ends with a large snapshot over a slow link."""
    overload: str = ""
    """The nodes have limited CPU, and the run ends with this one of `checks.overload`."""
    clock_rounds: int = 0
    """The rounds of `check_clocks`, which follows that phase."""
    always_vouch: bool = False
    """A node asks the others to vouch for every heartbeat, as soon as it arrives."""
    disk_check: str = ""
    """The run ends with this one of `runner.DISK_CHECKS`."""
    upgrade: bool = False
    """The initial nodes begin with 0.7.0, at a feature level from before vouching."""
    slow_readings: bool = False
    """Now and then, time passes while a clock is read. The run then depends on how often the code
    reads its clocks, so scenarios and mutants do without."""
    script: str = ""
    """The run consists of this one of `runner.SCRIPTS`, and has no members."""

    def __str__(self) -> str:
        if self.script:
            return f"{len(self.nodes)} nodes without members; script: {self.script}"
        groups = ", ".join(
            f"{g.name}: {g.members} members, {g.spec.slots} slots, lease {g.spec.lease_ms} ms"
            + (f", failsafe {g.spec.failsafe_ms} ms" if g.spec.failsafe_ms else "")
            for g in self.groups
        )
        return (
            f"{len(self.nodes)} nodes; {groups}; drift {self.settings.drift_ppm} ppm; "
            f"{len(self.faults) or 'all'} kinds of faults, one every "
            f"{self.fault_every_s:.2f} s for {self.duration_s:.0f} s"
            f"{'; excess clock drift' if self.excess_drift else ''}"
            f"{'; duplicated and reordered messages' if self.reorder_rate else ''}"
            f"{'; stale replies' if self.stale_replies else ''}"
        )


def draw_options(rng: SimRandomSource, kinds: tuple[str, ...], time_scale: float = 0) -> Options:
    """Draws the options of a run. Each run omits some kinds of faults, so that the rest interact
    more often (swarm testing). A `time_scale` of 0 is drawn too."""
    drawn_scale = rng.weighted([0.5, 1.0, 5.0, 30.0], [1, 3, 1, 4])
    timing_rng = rng.child("tempo")
    sparse = timing_rng.happens(SPARSE_SHARE) and not time_scale
    time_scale = time_scale or (120.0 if sparse else drawn_scale)
    # Faults are isolated or overlapping; the more frequent they are, the shorter.
    low, high = (3, 100) if sparse else timing_rng.weighted([(0.03, 0.3), (0.3, 3)], [12, 1])
    fault_every_s = time_scale * low * (high / low) ** rng.fraction()
    at_once = 0.5 * 12 ** rng.fraction()
    longest_s = time_scale * (timing_rng.between(150, 600) if sparse else 90)
    groups = []
    for number in range(rng.integer(1, 2)):
        slots = rng.weighted([1, 4, 9], [4, 1, 1])
        spec = GroupSpec(
            slots=slots,
            lease_ms=int(rng.integer(800, 5000) * time_scale),
            release_timeout_ms=int(rng.integer(1000, 4000) * time_scale),
            resume=rng.happens(0.3),
            max_moves=rng.weighted([0, 1, 2], [3, 1, 1]),
            hold_ms=int(rng.weighted([0, 300], [5, 1]) * time_scale),
            failback=rng.weighted([Failback.NEVER, Failback.WHEN_HEALTHY], [3, 1]),
            failback_hold_ms=int(1000 * time_scale),
            serve_timeout_ms=int(rng.child(f"serve {number}").one_of([0, 0, 500]) * time_scale),
        )
        name = GroupName("ab"[number])
        groups.append(GroupOptions(name=name, spec=spec, members=rng.integer(2, 4)))
    if rng.happens(0.05) and not sparse:
        return draw_brief_outages(time_scale, rng)
    chosen = tuple(kind for kind in kinds if rng.happens(0.6))
    nodes = node_names(rng.weighted([3, 5], [5, 1]) + 2)
    extras_rng = rng.child("oddities")
    return Options(
        nodes=nodes[:-2],
        spares=nodes[len(nodes) - 2 : len(nodes) - 2 + extras_rng.integer(0, 2)],
        reorder_rate=extras_rng.weighted([0, 0.01, 0.2], [6, 1, 1]),
        excess_drift=extras_rng.happens(0.07),
        stale_replies=extras_rng.happens(0.1),
        groups=tuple(groups),
        settings=Settings(
            cluster_id="sim",
            drift_ppm=rng.one_of([10_000, 10_000, 1_000, 50_000]),
            lease_max_ms=int(5000 * time_scale),
        ),
        engine=replace(_scaled_engine(time_scale), tail_kept=rng.one_of([2, 30, 300])),
        snapshot_every=rng.one_of([30, 100, 300]),
        time_scale=time_scale,
        sparse_faults=sparse,
        delay_ms=rng.between(0.1, 5),
        jitter_ms=rng.between(0, 5),
        duration_s=min(longest_s, max(20 * time_scale, fault_every_s * rng.between(100, 400))),
        fault_every_s=fault_every_s,
        fault_scale=min(time_scale * 1.5, at_once * fault_every_s / FAULT_S),
        faults=chosen,
        agents=rng.child("agents").one_of([0, 0.5, 1, 1]),
        witnessed=rng.child("witnesses").one_of([0, 0.5, 1]),
    )


def _scaled_engine(time_scale: float) -> EngineSettings:
    return replace(
        ENGINE,
        election_min_ms=int(200 * time_scale),
        election_max_ms=int(400 * time_scale),
        append_period_ms=int(65 * time_scale),
    )


def maybe_restrict_failover(options: Options, rng: SimRandomSource) -> Options:
    if options.brief_outages or not rng.happens(RESTRICTED_SHARE):
        return options
    groups = tuple(_restricted(plan, options.time_scale, rng) for plan in options.groups)
    return replace(options, groups=groups, workload=True, agents=0)


def _restricted(plan: GroupOptions, time_scale: float, rng: SimRandomSource) -> GroupOptions:
    single = plan.spec.slots == 1
    spec = replace(
        plan.spec,
        max_lag=rng.one_of([0, 10, 50]),
        by_progress=single and rng.happens(0.5),
        failover=FailoverMode.MANUAL if rng.happens(0.15) else FailoverMode.AUTOMATIC,
        max_failovers=rng.one_of([0, 0, 0, 1, 2]),
        flap_window_ms=int(rng.one_of([5_000, 30_000]) * time_scale),
        hold_ms=int(rng.one_of([0, 0, 300, 2_000]) * time_scale),
        start_grace_ms=int(rng.one_of([0, 0, 1_000]) * time_scale),
        zone_preference=rng.one_of(list(ZonePreference)),
    )
    return replace(plan, spec=spec, synchronous=single and rng.happens(0.3))


def maybe_use_slow_work(options: Options, rng: SimRandomSource) -> Options:
    """Not in runs whose checks count an exit as a lost primary."""
    is_strict = options.brief_outages or options.workload or options.minority_leases
    if is_strict or options.rollback or not rng.happens(SLOW_WORK_SHARE):
        return options
    return replace(options, groups=tuple(replace(one, slow_work=True) for one in options.groups))


def use_locks(options: Options, rng: SimRandomSource) -> Options:
    """Keeps the groups' settings and the faults. Most groups get no member of a service."""
    groups = tuple(
        replace(
            plan,
            spec=replace(plan.spec, slots=min(plan.spec.slots, 2)),
            members=4,
            locks=rng.one_of([2, 4, 4]),
        )
        for plan in options.groups
    )
    if not options.brief_outages:
        groups = tuple(_with_lock_options(plan, options, rng) for plan in groups)
    duration_s = min(options.duration_s, 60 * options.time_scale)
    return replace(
        options, groups=groups, duration_s=duration_s, workload=False, agents=0, minority_leases=0
    )


def _with_lock_options(plan: GroupOptions, options: Options, rng: SimRandomSource) -> GroupOptions:
    plan = replace(plan, min_hold_ms=int(rng.one_of([0, 700]) * options.time_scale))
    plan = replace(plan, slow_work=rng.child(f"blocks of {plan.name}").happens(0.5))
    if rng.happens(0.6) or plan.spec.failsafe_ms:
        return plan
    spec = GroupSpec(lease_ms=options.settings.lease_default_ms)
    return replace(plan, spec=spec, members=2, locks=2, temporary=True)


def draw_limit_ms(lease_ms: int, rng: SimRandomSource) -> int:
    return int(lease_ms * rng.between(1.5, LIMIT_LEASES_MAX))


def maybe_use_failsafe(options: Options, rng: SimRandomSource, kinds: tuple[str, ...]) -> Options:
    """`kinds`: the faults that need a group in failsafe mode."""
    if options.brief_outages or options.workload or not rng.happens(FAILSAFE_SHARE):
        return options
    groups = tuple(
        replace(plan, spec=replace(plan.spec, failsafe_ms=draw_limit_ms(plan.spec.lease_ms, rng)))
        if plan.spec.slots == 1
        else plan
        for plan in options.groups
    )
    if groups == options.groups:
        return options
    chosen = tuple(kind for kind in kinds if rng.happens(0.6))
    return replace(options, groups=groups, faults=options.faults + chosen)


def maybe_trouble_minority(options: Options, rng: SimRandomSource) -> Options:
    longest_ms = max(
        plan.spec.lease_ms or options.settings.lease_default_ms for plan in options.groups
    )
    if (
        options.brief_outages
        or options.excess_drift
        or longest_ms < LEASE_ELECTIONS * options.engine.election_max_ms
        or not (len(options.nodes) > 3 or rng.happens(MINORITY_SHARE))
    ):
        return options
    slow_transfer = options.engine.tail_kept <= 30 and rng.happens(0.3)
    return replace(options, minority_leases=8, slow_transfer=slow_transfer)


def draw_minority_options(rng: SimRandomSource) -> Options:
    """Draws a run that has only the phase with trouble in a minority, at the default timing. It has
    many primaries, because each of them uses other nodes."""
    spec = GroupSpec(lease_ms=rng.one_of([LEASE_ELECTIONS * ENGINE.election_max_ms, 3000, 5000]))
    return Options(
        nodes=node_names(rng.one_of([3, 5])),
        groups=tuple(
            GroupOptions(name=GroupName(name), spec=spec, members=1 + (name == "a"))
            for name in "abcde"
        ),
        delay_ms=rng.between(0.1, 5),
        jitter_ms=rng.between(0, 5),
        duration_s=0,
        agents=rng.one_of([0, 0, 0.5]),
        minority_leases=15,
        clock_rounds=2,
        slow_transfer=rng.happens(0.3),
    )


def draw_failsafe_options(rng: SimRandomSource, weights: Mapping[str, float]) -> Options:
    """Draws a run with `failsafe_only`. Most have a single node, because Raft would take most of
    the CPU time. Each run omits some of the rarer faults."""
    lease_ms = rng.integer(1500, 2500)
    spec = GroupSpec(
        lease_ms=lease_ms,
        failsafe_ms=draw_limit_ms(lease_ms, rng),
        release_timeout_ms=lease_ms,
        resume=rng.happens(0.3),
    )
    members = rng.weighted([1, 2, 3, 4], [1, 20, 12, 1])
    return Options(
        nodes=node_names(rng.weighted([1, 3], [11, 1])),
        groups=(GroupOptions(name=GroupName("a"), spec=spec, members=members),),
        settings=Settings(
            cluster_id="sim",
            drift_ppm=rng.one_of([10_000, 1_000, 50_000]),
            lease_default_ms=lease_ms,
            lease_max_ms=int(lease_ms * LEASE_FACTOR_MAX),
        ),
        engine=replace(ENGINE, election_min_ms=300, election_max_ms=500, append_period_ms=95),
        snapshot_every=30,
        delay_ms=rng.between(0.1, 5),
        jitter_ms=rng.between(0, 5),
        duration_s=80 * lease_ms / 1000,
        fault_every_s=lease_ms / 1000 / rng.between(20, 40),
        fault_scale=0.1 * lease_ms / 1000,
        faults=tuple(kind for kind, weight in weights.items() if weight > 1 or rng.happens(0.5)),
        agents=rng.weighted([0, 0.5, 1], [8, 1, 1]),
        witnessed=rng.one_of([0, 0, 1]),
        failsafe_only=True,
    )


def draw_brief_outages(time_scale: float, rng: SimRandomSource) -> Options:
    """Draws options with node outages of at most a second and a lease of six seconds."""
    spec = GroupSpec(lease_ms=int(6000 * time_scale))
    return Options(
        groups=(GroupOptions(name=GroupName("a"), spec=spec, members=3),),
        engine=_scaled_engine(time_scale),
        time_scale=time_scale,
        fault_scale=0.08 * time_scale,
        delay_ms=rng.between(0.1, 5),
        jitter_ms=rng.between(0, 5),
        duration_s=90 * time_scale,
        fault_every_s=4 * time_scale,
        faults=BRIEF_OUTAGE_FAULTS,
        brief_outages=True,
    )


def without_members(options: Options, script: str) -> Options:
    """A run of one script, with the nodes, timing and links of `options`."""
    return Options(
        nodes=options.nodes,
        groups=(),
        engine=options.engine,
        time_scale=options.time_scale,
        delay_ms=options.delay_ms,
        jitter_ms=options.jitter_ms,
        duration_s=0,
        slow_readings=options.slow_readings,
        script=script,
    )


def options_from_config(config: Config, rng: SimRandomSource, kinds: tuple[str, ...]) -> Options:
    """Takes nodes, groups and timing from `config`. The faults are still drawn."""
    timing = config.timing
    plans = tuple(
        GroupOptions(name=name, spec=spec, members=rng.integer(2, 4))
        for name, spec in config.groups
    )
    failsafe = any(plan.spec.failsafe_ms for plan in plans)
    workload = rng.child("workload").happens(0.5) and not failsafe
    period_ms = min(50, timing.election_min_ms // 4)
    return Options(
        nodes=tuple(node.name for node in config.nodes),
        groups=plans or Options().groups,
        settings=config.settings,
        workload=workload,
        engine=replace(
            ENGINE,
            election_min_ms=timing.election_min_ms,
            election_max_ms=timing.election_max_ms,
            append_period_ms=period_ms,
        ),
        delay_ms=rng.between(0.1, timing.assumed.round_trip_ms),
        jitter_ms=rng.between(0, timing.assumed.round_trip_ms),
        agents=0 if workload else 0.5,
        duration_s=rng.between(30, 120),
        fault_every_s=rng.between(0.1, 2),
        faults=tuple(kind for kind in kinds if rng.happens(0.6)),
    )


def node_names(count: int) -> tuple[NodeName, ...]:
    """n1, n2 and so on."""
    return tuple(NodeName(f"n{number + 1}") for number in range(count))
