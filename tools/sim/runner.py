"""One run: draw the options, inject faults, then repair everything and check recovery."""

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field, replace
from functools import partial

from coord.config.load import DRIFT_MAX_PPM
from coord.core.ids import GroupName
from coord.node.leader.leadership import LeaderPhase
from tools.sim.checks.clocks import check_clocks
from tools.sim.checks.minority import MinorityPhase
from tools.sim.checks.outage import check_outage
from tools.sim.checks.overload import OVERLOADS
from tools.sim.checks.quiet import check_quiet_cluster
from tools.sim.checks.read_scripts import READ_SCRIPTS
from tools.sim.checks.rollback import check_rollback
from tools.sim.checks.safety import SafetyChecker
from tools.sim.checks.slow_disks import SLOW_DISKS
from tools.sim.checks.stability import check_stability
from tools.sim.checks.transfer import check_transfer
from tools.sim.checks.vouching_operations import OPERATIONS
from tools.sim.checks.vouching_races import RACES
from tools.sim.cluster.agent import SimAgent
from tools.sim.cluster.bindings import bind_to_simulator
from tools.sim.cluster.cpu import LimitedNode
from tools.sim.cluster.links import SimLinks
from tools.sim.cluster.member import SimMember
from tools.sim.cluster.node import SimNode
from tools.sim.cluster.workload import Workload
from tools.sim.directed import DIRECTED_RUNS
from tools.sim.env.clock import MS, SECOND, MachineClock, World
from tools.sim.env.network import Network, StaleReplies
from tools.sim.env.rng import SimRandomSource
from tools.sim.faults.admin import undo_admin_changes
from tools.sim.faults.catalog import (
    EXTRA_FAILSAFE_FAULTS,
    EXTRA_VOUCHING_FAULTS,
    FAILSAFE_RUN_FAULTS,
    FAULTS,
)
from tools.sim.faults.membership import is_fully_redundant
from tools.sim.faults.minority import TROUBLES
from tools.sim.options import (
    GroupOptions,
    Options,
    draw_failsafe_options,
    draw_minority_options,
    draw_options,
    maybe_restrict_failover,
    maybe_trouble_minority,
    maybe_use_failsafe,
    maybe_use_slow_work,
    node_names,
    use_locks,
    without_members,
)
from tools.sim.recovery import fill_vacant_slots, find_unrecovered, recovery_timeout_ms, repair_all

FIRST_FAULT_S = 2
EXCESS_DRIFT_PPM = 250_000
"""Up to a quarter of a second per second: a broken clock, which fencing must tolerate."""
RECOVERY_POLL_MS = 500
"""The cluster has recovered when two consecutive polls find no problem."""
IDLE_LEASES = 2
"""With `failsafe_only`, faults pause once there has been no primary for this long."""
OUTAGE_CHECK_SHARE = 0.25
"""The fraction of `failsafe_only` runs with a single node that end with `check_outage`. Those with
several nodes all do."""
ROLLBACK_SHARE = 0.25
"""The fraction of ordinary runs that end with `check_rollback`."""
DIRECTED_SHARE = 0.4
"""The fraction of a `--failsafe` campaign's runs that are one of `DIRECTED_RUNS`."""
TROUBLE_EVERY_LEASES = 0.5
"""Most of these attempts find that no further node may be troubled."""
DISK_CHECKS: dict[str, Callable[["Simulation"], list[str]]] = {**SLOW_DISKS, **RACES, **OPERATIONS}
QUIET = "quiet cluster"
SCRIPTS: dict[str, Callable[["Simulation"], list[str]]] = {
    QUIET: check_quiet_cluster,
    **READ_SCRIPTS,
}
READ_BURST_MAX = 3
"""Reads in a burst begin about a message's delay apart, so they overlap each other's checks."""


@dataclass(slots=True)
class RunResult:
    seed: str
    faults: int = 0
    virtual_s: float = 0
    violations: list[str] = field(default_factory=list)
    """Safety violations."""
    liveness_failures: list[str] = field(default_factory=list)
    """What had not recovered by the end of the recovery phase."""
    faults_in_failsafe: int = 0
    """Faults that were injected while a primary's deadline came from promises."""
    extensions: int = 0
    takeovers: int = 0
    """See `FailsafeChecker` for both."""
    healthy_primary_s: float = 0
    """See `MinorityPhase.primary_s`."""
    vouched: int = 0
    """Heartbeats for which a majority has vouched."""
    sparse_faults: bool = False
    cpu_s: float = 0

    @property
    def failed(self) -> bool:
        return bool(self.violations or self.liveness_failures)


@dataclass(frozen=True, slots=True)
class PlannedFault:
    """A scheduled fault. It keeps its number when other faults are omitted."""

    number: int
    at_us: int
    kind: str


def ordinary_options(seed: str) -> Options:
    root = SimRandomSource(seed)
    options = draw_options(root.child("options"), tuple(FAULTS))
    options = maybe_restrict_failover(options, root.child("settings"))
    options = maybe_use_failsafe(options, root.child("failsafe"), tuple(EXTRA_FAILSAFE_FAULTS))
    if not options.brief_outages and root.child("rollback").happens(ROLLBACK_SHARE):
        options = replace(options, rollback=True)
    options = maybe_trouble_minority(options, root.child("minority"))
    return maybe_use_slow_work(options, root.child("work"))


def minority_options(seed: str) -> Options:
    """A run of a `--minority` campaign."""
    return draw_minority_options(SimRandomSource(f"{seed}/minority options"))


def lock_options(seed: str) -> Options:
    """A run of a `--locks` campaign."""
    return use_locks(ordinary_options(seed), SimRandomSource(f"{seed}/lock options"))


def vouching_options(seed: str) -> Options:
    """A run of a `--vouching` campaign. Its `lease_max` leaves time for vouching, and its faults
    are rare enough for sessions to last."""
    rng, ordinary = SimRandomSource(f"{seed}/vouching options"), ordinary_options(seed)
    takes_locks = rng.happens(0.25)
    options = replace(lock_options(seed) if takes_locks else ordinary, always_vouch=True)
    # Nobody vouches in failsafe mode, and most uses of a lock end before their second heartbeat.
    if all(plan.spec.failsafe_ms or plan.locks == plan.members for plan in options.groups):
        spec = replace(ordinary.groups[0].spec, failsafe_ms=0)
        service = GroupOptions(name=GroupName("c"), spec=spec, members=2)
        options = replace(options, groups=(*options.groups, service))
    if options.brief_outages:
        return options
    return replace(
        options,
        faults=options.faults + tuple(EXTRA_VOUCHING_FAULTS),
        settings=replace(options.settings, lease_max_ms=3 * options.settings.lease_max_ms),
        fault_every_s=max(options.fault_every_s, 0.3 * options.time_scale),
        duration_s=min(options.duration_s, 90 * options.time_scale),
        minority_leases=0,
        upgrade=not takes_locks and rng.happens(0.25),
    )


def disk_options(seed: str, check: str = "") -> Options:
    """A run of a `--slow-disks` campaign, or one with the given one of `DISK_CHECKS`."""
    check = check or SimRandomSource(f"{seed}/disk options").one_of(list(SLOW_DISKS))
    options = replace(minority_options(seed), minority_leases=0, clock_rounds=0, disk_check=check)
    spec = replace(options.groups[0].spec, lease_ms=options.settings.lease_default_ms)
    groups = tuple(replace(plan, spec=spec) for plan in options.groups)
    settings = replace(options.settings, lease_max_ms=60_000)
    if check in SLOW_DISKS:
        return replace(options, groups=groups, settings=settings)
    return replace(
        options,
        nodes=options.nodes[:3] if check in RACES else options.nodes,
        groups=groups[:1],
        settings=replace(settings, lease_max_ms=20_000, drift_ppm=DRIFT_MAX_PPM),
        agents=0,
        snapshot_every=1000 if check in ("voter replaced", "asker lacks session") else 5,
        witnessed=check == "witness",
        upgrade=check.endswith("upgrade"),
        always_vouch=True,
    )


def script_options(seed: str, script: str, voters: int = 0) -> Options:
    """A run of one of `SCRIPTS` at the default timing. With `voters` 0, their number is drawn."""
    options = without_members(minority_options(seed), script)
    names = node_names((voters or len(options.nodes)) + 2)
    return replace(options, nodes=names[:-2], spares=names[-2:])


def failsafe_options(seed: str) -> Options:
    """A run of a `--failsafe` campaign."""
    options, rng = dense_failsafe_options(seed), SimRandomSource(f"{seed}/directed run")
    return rng.one_of(DIRECTED_RUNS).apply(options) if rng.happens(DIRECTED_SHARE) else options


def dense_failsafe_options(seed: str) -> Options:
    weights = {kind: weight for kind, (_, weight) in FAILSAFE_RUN_FAULTS.items()}
    return draw_failsafe_options(SimRandomSource(f"{seed}/failsafe options"), weights)


class Simulation:
    """One simulated cluster. Implements `faults.context.FaultContext`."""

    def __init__(
        self,
        seed: str,
        options: Options | None = None,
        *,
        only: Collection[int] | None = None,
        trace: Callable[[str], None] | None = None,
    ) -> None:
        """`only`: inject just the planned faults with these numbers."""
        root = SimRandomSource(seed)
        self.options = options or ordinary_options(seed)
        self._catalog = (
            FAILSAFE_RUN_FAULTS
            if self.options.failsafe_only
            else {**FAULTS, **EXTRA_FAILSAFE_FAULTS, **EXTRA_VOUCHING_FAULTS}
        )
        self.seed = seed
        self.world = World(root.child("readings") if self.options.slow_readings else None)
        self.world.environment = lambda: bind_to_simulator(self.options.time_scale)
        self.rng = root.child("start")
        self.machines: dict[str, MachineClock] = {}
        planned = self._plan(root)
        self.planned = [fault for fault in planned if only is None or fault.number in only]
        self.planned_troubles = [
            trouble
            for trouble in self._plan_troubles(root.child("troubles"), len(planned) + 1)
            if only is None or trouble.number in only
        ]
        """Their times count from the start of their phase, with a lease as one second."""
        self.faults = 0
        """The number of faults that were applicable and took effect."""
        self._faults_in_failsafe = 0
        self._primary_seen_us = 0
        self._last_repair_us = 0
        self._ports: dict[str, SimLinks] = {}
        self._requests = 0
        self._trace = trace
        self._root = root
        self.network = Network(
            self.world, root.child("network"), self.options.delay_ms, self.options.jitter_ms
        )
        self.network.reorder_rate = self.options.reorder_rate
        self.network.stale_replies = StaleReplies() if self.options.stale_replies else None
        self.members: list[SimMember] = []
        self.checker = SafetyChecker(
            self.world, self.members, self.options.brief_outages, self.options.excess_drift
        )
        if trace is not None:
            self.checker.trace = self.trace
        self.nodes = [
            (LimitedNode if self.options.overload else SimNode)(
                name,
                self.world,
                self.network,
                self._machine(name),
                root.child(name),
                self.options,
                self.checker,
            )
            for name in self.options.nodes + self.options.spares
        ]
        for plan in self.options.groups:
            for number in range(plan.members):
                member = self.add_member(f"{plan.name}{number + 1}", plan.name)
                member.takes_locks = number >= plan.members - plan.locks
                member.creates_lock, member.min_hold_ms = plan.temporary, plan.min_hold_ms
                member.slow_work = plan.slow_work
        self._workload = Workload(self, root.child("workload")) if self.options.workload else None

    def add_member(self, name: str, group: GroupName, host: str = "") -> SimMember:
        """Adds a member on its own machine."""
        host = host or name
        one_slot = any(plan.name == group and plan.spec.slots == 1 for plan in self.options.groups)
        agent = one_slot and self._root.child(f"agent of {name}").happens(self.options.agents)
        member = (SimAgent if agent else SimMember)(
            name,
            group,
            self.world,
            self.network,
            self._machine(host),
            self._root.child(host),
            self.nodes,
            self.checker,
            self.options.time_scale,
            host,
            self._ports,
        )
        witnessed = self._root.child(f"witness of {host}").happens(self.options.witnessed)
        member.witnessed = witnessed and not agent
        member.takes_locks = any(one.takes_locks for one in self.members if one.name == name)
        self.members.append(member)
        return member

    def _plan(self, root: SimRandomSource) -> list[PlannedFault]:
        rng, options = root.child("faults"), self.options
        kinds = options.faults or tuple(FAULTS)
        weights = [self._catalog[kind][1] for kind in kinds]
        planned: list[PlannedFault] = []
        at_s = FIRST_FAULT_S * options.time_scale
        while at_s < options.duration_s:
            kind = rng.weighted(kinds, weights)
            planned.append(PlannedFault(len(planned) + 1, int(at_s * SECOND), kind))
            at_s += options.fault_every_s * rng.between(0, 2)
        return planned

    def _plan_troubles(self, rng: SimRandomSource, first_number: int) -> list[PlannedFault]:
        kinds = self.options.troubles or tuple(TROUBLES)
        weights = [TROUBLES[kind][1] for kind in kinds]
        planned: list[PlannedFault] = []
        leases = 0.0
        while leases < self.options.minority_leases:
            kind = rng.weighted(kinds, weights)
            planned.append(PlannedFault(first_number + len(planned), int(leases * SECOND), kind))
            leases += TROUBLE_EVERY_LEASES * rng.between(0, 2)
        return planned

    def _machine(self, name: str) -> MachineClock:
        """Creates a machine's clock. Any two rates differ by less than the allowed drift, unless
        `excess_drift` is set."""
        rng = self._root.child(f"clock of {name}")
        half_ppm = self.options.settings.drift_ppm * 49 // 100
        if self.options.excess_drift:
            half_ppm = EXCESS_DRIFT_PPM
        clock = MachineClock(
            self.world,
            rate_ppm=rng.integer(-half_ppm, half_ppm),
            started_us=rng.integer(0, 10**12),
            wall_offset_ms=rng.integer(-(10**7), 10**7),
        )
        if not {"pause_machine", "set_rtc_forward"}.isdisjoint(self.options.faults or FAULTS):
            clock.use_rtc(int(SECOND * self.options.time_scale))
        self.machines[name] = clock
        return clock

    # ---- the run ----

    def start(self) -> None:
        """Starts all nodes, and each member within two seconds."""
        if self._workload:
            self._workload.start()
        for node in self.nodes:
            node.start()
        for member in self.members:
            self.world.after(self.rng.between(0, 2) * SECOND, member.start)

    def run(self, until_s: float | None = None) -> RunResult:
        """Runs to the end, or only until `until_s` and without the recovery phase."""
        self.trace(f"seed {self.seed}: {self.options}")
        self.start()
        for fault in self.planned:
            self.world.at(fault.at_us, lambda fault=fault: self._inject(fault))  # type: ignore[misc]
        if not (self.options.failsafe_only or self.options.script):
            self._start_reads(self._root.child("reads"))
        violations = self.checker.violations
        end_s = min(until_s or 1e9, self.options.duration_s)
        self.world.run_until(int(end_s * SECOND), violations)
        result = RunResult(seed=self.seed, sparse_faults=self.options.sparse_faults)
        if self.options.script:
            result.liveness_failures = SCRIPTS[self.options.script](self)
        elif not violations and until_s is None:
            result.liveness_failures = self._recover(violations)
            if self._workload and not (
                violations or result.liveness_failures or self.options.excess_drift
            ):
                self.trace("stability check")
                check_stability(self, self._workload, self._root.child("stability"))
            if self.options.failsafe_only and not (violations or result.liveness_failures):
                result.liveness_failures = self._check_outage()
            if self.options.minority_leases and not (violations or result.liveness_failures):
                result.liveness_failures, result.healthy_primary_s = self._check_minority()
            if self.options.rollback and not (violations or result.liveness_failures):
                result.liveness_failures = self._check_rollback()
            if self.options.overload and not (violations or result.liveness_failures):
                self.trace(f"overload: {self.options.overload}")
                self.faults += 1
                result.liveness_failures = OVERLOADS[self.options.overload](self)
            if self.options.disk_check and not (violations or result.liveness_failures):
                result.liveness_failures = self._check_disks()
            if self.options.clock_rounds and not (violations or result.liveness_failures):
                result.liveness_failures = self._check_clocks()
        result.virtual_s = self.world.now_us / SECOND
        result.faults = self.faults
        result.faults_in_failsafe = self._faults_in_failsafe
        result.extensions = self.checker.failsafe.extensions
        result.takeovers = self.checker.failsafe.takeovers
        result.vouched = self.checker.vouching.acks
        result.violations = violations
        if result.violations:
            result.liveness_failures = []
        for violation in result.violations + result.liveness_failures:
            self.trace(f"VIOLATION: {violation}")
        self.world.close()
        return result

    def _inject(self, fault: PlannedFault) -> None:
        if self.options.failsafe_only and self._is_idle():
            return
        self.rng = self._root.child(f"fault {fault.number}")
        in_failsafe = any(member.extended_until_us() for member in self.members)
        description = self._catalog[fault.kind][0](self)
        if description:
            self.faults += 1
            self._faults_in_failsafe += in_failsafe
            self.trace(f"[{fault.number}] {description}")

    def _is_idle(self) -> bool:
        if any(member.primary_terms() for member in self.members):
            self._primary_seen_us = self.world.now_us
        idle_us = IDLE_LEASES * self.options.groups[0].spec.lease_ms * MS
        return not self._primary_seen_us or self.world.now_us - self._primary_seen_us > idle_us

    def _check_outage(self) -> list[str]:
        self.rng = self._root.child("outage")
        if len(self.nodes) == 1 and not self.rng.happens(OUTAGE_CHECK_SHARE):
            return []
        problems = self._recover_after_last_repair()
        self.rng = self._root.child("outage check")
        return problems or check_outage(self, self.options.groups[0].name)

    def _check_rollback(self) -> list[str]:
        problems = self._recover_after_last_repair()
        self.rng = self._root.child("rollback check")
        return problems or check_rollback(self, partial(self._recover, self.checker.violations))

    def _check_minority(self) -> tuple[list[str], float]:
        """Returns the liveness failures, and the primary-seconds that were checked."""
        violations = self.checker.violations
        problems = self._recover_after_last_repair()
        if problems or violations or not is_fully_redundant(self):
            return problems, 0
        phase = MinorityPhase(self)
        # No lease is left that an earlier fault has shortened.
        self.world.run_until(self.world.now_us + phase.lease_us, violations)
        self.trace("minority phase")
        start_us = self.world.now_us
        for trouble in self.planned_troubles:
            at_us = start_us + trouble.at_us * phase.lease_us // SECOND
            self.world.at(at_us, partial(self._inject_trouble, phase, trouble))
        end_us = start_us + self.options.minority_leases * phase.lease_us
        while not phase.failed and (self.world.now_us <= end_us or not phase.is_calm):
            phase.step()
        if self.options.slow_transfer and not phase.failed:
            self.rng = self._root.child("transfer")
            check_transfer(self, phase)
        return phase.failures, phase.primary_s

    def _check_disks(self) -> list[str]:
        self.trace(f"disk check: {self.options.disk_check}")
        self.faults += 1
        self.rng = self._root.child("disks")
        return DISK_CHECKS[self.options.disk_check](self)

    def _check_clocks(self) -> list[str]:
        problems = self._recover(self.checker.violations)
        if not problems:
            self.trace("clock phase")
            self.rng = self._root.child("clocks")
            check_clocks(self)
        return problems

    def _inject_trouble(self, phase: MinorityPhase, trouble: PlannedFault) -> None:
        self.rng = self._root.child(f"fault {trouble.number}")
        if description := phase.inject(trouble.kind):
            self.faults += 1
            self.trace(f"[{trouble.number}] {description}")

    def _recover_after_last_repair(self) -> list[str]:
        """Some repairs restart a member."""
        while self._last_repair_us > self.world.now_us and not self.checker.violations:
            self.world.run_until(self._last_repair_us, self.checker.violations)
        return self._recover(self.checker.violations)

    def _recover(self, violations: Sequence[str]) -> list[str]:
        """Repairs all faults and waits for recovery. Returns the problems that remain."""
        self.trace("recovery phase")
        if self._workload:
            self._workload.stop()
        repair_all(self)
        end_us = self.world.now_us + recovery_timeout_ms(self) * MS
        problems = previous = ["recovery has not been checked yet"]
        while not violations and self.world.now_us < end_us and (problems or previous):
            undo_admin_changes(self)
            fill_vacant_slots(self)
            self.world.run_until(
                self.world.now_us + int(RECOVERY_POLL_MS * MS * self.options.time_scale), violations
            )
            previous, problems = problems, find_unrecovered(self)
        return problems or previous

    def _start_reads(self, rng: SimRandomSource) -> None:
        """Starts a burst of linearizable reads, and schedules the next one."""
        node, after_ms = rng.one_of(self.nodes), 0.0
        for _ in range(rng.integer(1, READ_BURST_MAX)):
            self.world.after(after_ms * MS, node.read)
            after_ms += rng.between(0, 2) * (self.network.delay_ms + self.network.jitter_ms)
        pause_s = rng.between(0.2, 4) * self.options.time_scale
        self.world.after(pause_s * SECOND, partial(self._start_reads, rng))

    # ---- for faults ----

    def leader(self) -> SimNode | None:
        """The leader with the highest Raft term."""
        leaders = [node for node in self.nodes if node.alive and node.engine.leadership().is_leader]
        return max(leaders, key=lambda node: node.engine.leadership().raft_term, default=None)

    @property
    def ready_leader(self) -> SimNode | None:
        """The leader, if it has caught up and makes decisions."""
        leader = self.leader()
        return leader if leader and leader.replica.leader.phase is LeaderPhase.ACTIVE else None

    def request_id(self, prefix: str) -> str:
        self._requests += 1
        return f"{prefix} {self._requests}"

    def later(self, low_s: float, high_s: float, call: Callable[[], object]) -> None:
        rng = self.rng
        # Favour short faults: they are as dangerous as long ones, and more of them fit into a run.
        delay_s = (low_s + (high_s - low_s) * rng.fraction() ** 2) * self.options.fault_scale

        def run() -> None:
            self.rng = rng
            call()

        self.world.after(delay_s * SECOND, run)
        self._last_repair_us = max(self._last_repair_us, self.world.now_us + int(delay_s * SECOND))

    def trace(self, message: str) -> None:
        if self._trace is not None:
            self._trace(f"{self.world.now_us / SECOND:10.3f}  {message}")
