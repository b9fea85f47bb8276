"""Repeats the timing checks of `coordctl config check` with measured values.

The configuration check assumes a round-trip time, an fsync time and a clock drift. These change
over a cluster's life: a disk fills up, a node moves to another region, a host gets more load. So
every node samples the reports of all nodes once a second, and `status` evaluates the same
inequalities with the results.

A single slow moment is ignored: fsync time is the 99th percentile, and stalls count only if they
recur. A warning about a lease names one that would hold.
"""

from collections import defaultdict, deque
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import islice
from math import ceil
from statistics import median_high
from typing import Final

from coord.api.v1 import admin_pb2
from coord.config.durations import format_duration
from coord.config.lease_advice import DELAYS_PER_LEASE, advised_lease_ms
from coord.config.schema import Config, Latencies
from coord.config.timing import Constraint, analyze_timing, describe_violation
from coord.core.ids import NodeName
from coord.core.leases import PPM, holder_deadline_ms
from coord.core.warnings import ClusterCode, Code, StatusWarning
from coord.interfaces import Clock
from coord.node.interface import Coordinator
from coord.server.monitoring.renewal_delays import LatePrimary, RenewalDelays
from coord.store.v1 import peer_pb2
from coord.system.polling import pause
from coord.wire.api import duration_to_proto

SAMPLE_INTERVAL_S: Final = 1.0
WINDOW: Final = 600
"""Samples kept: ten minutes."""
SAMPLES_MIN: Final = 30
"""Samples needed for a result, because a node is unusually busy while it starts."""
STALLS_MIN: Final = 5
"""Stalls in ten minutes. Fewer are ignored as outliers."""
ELECTIONS_WARNING: Final = 4
"""Unplanned elections in ten minutes that cause a warning."""
RISKS: Final = {
    "leader heard": "the nodes may replace a leader that is only slow",
    "election spread": "an election may need several rounds",
    "coordinator dies": "primaries may lose their roles if the leader fails",
    "coordinator stalls": "primaries may lose their roles if the leader stalls",
    "objective": "a failover may miss its objective ({check.left}, {check.right})",
}
"""What a violation means, by the name of each constraint that depends on a measurement."""
DRIFT_SAMPLES_MIN: Final = 240
"""Samples needed to compare clocks. Reports arrive up to about 20 ms late, which must not be
mistaken for drift."""
LEASE_KEYS: Final = (".lease", ".lease_default")
BUSY_SAMPLES: Final = 5
"""In a row, so that a snapshot or a wave of reconnections does not count."""
CALM_SAMPLES: Final = 10
"""In a row, until the nodes no longer count as busy. The load drops whenever leases end."""
BUSY_REPORT_MS: Final = 10_000
"""For how long a report of being busy counts. Such a node sends the next one late."""
LOAD_SESSIONS_MIN: Final = 100
"""With fewer, heartbeats are not the load, and a longer lease would not reduce it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Measurements:
    """The worst value of any node."""

    round_trip_ms: float = 0.0
    sync_ms: float = 0.0
    majority_sync_ms: float = 0.0
    """Leaves out the slowest minority, for which no renewal waits."""
    ack_ms: float = 0.0
    """From a heartbeat's arrival until it is acknowledged."""
    stall_ms: int = 0
    elections: int = 0
    handovers: int = 0
    """Those of the elections that an operator caused, by a command or by stopping the leader."""
    drift_ppm: int = 0
    """The rate at which another node's clock drifts from this node's."""
    drifting_node: str = ""
    """The name of that node."""
    late: Sequence[LatePrimary] = ()
    busy: bool = False
    """Most nodes can hardly keep up with their members (`coord.server.monitoring.overload`)."""
    sessions: int = 0
    """The most in the window, because an overload ends sessions."""


def most_nodes_busy(coordinator: Coordinator) -> bool:
    """Of all nodes: the only one that still runs is busy because the others are down."""
    silent_ms = coordinator.nodes_silent_ms()
    busy = (NodeName(report.node) for report in coordinator.nodes() if report.busy_with_members)
    return 2 * sum(0 <= silent_ms.get(name, -1) < BUSY_REPORT_MS for name in busy) > len(silent_ms)


class SampleWindow:
    """What the nodes reported in the last ten minutes."""

    def __init__(self) -> None:
        self._samples = self._busy_samples = self._busy_until_sample = 0
        self._syncs: dict[str, deque[float]] = defaultdict(lambda: deque(maxlen=WINDOW))
        self._raft_terms: deque[int] = deque(maxlen=WINDOW)
        self._handover_terms: set[int] = set()
        """The Raft terms in the window whose leader was told to hand over."""
        self._clocks: dict[str, deque[tuple[int, int]]] = {}
        """Per node, pairs of (this node's clock, its offset from that node's clock), in ms."""
        self._reports: list[peer_pb2.NodeReport] = []

    def add(
        self,
        now_ms: int,
        raft_term: int,
        reports: Iterable[tuple[peer_pb2.NodeReport, int]],
        *,
        busy: bool = False,
    ) -> None:
        """`reports`: each node's newest report, with its age in ms. `raft_term`: 0 if unknown."""
        self._samples += 1
        if raft_term:
            self._raft_terms.append(raft_term)
        self._reports = []
        for report, age_ms in reports:
            self._reports.append(report)
            self._syncs[report.node].append(report.sync_ms)
            self._record_clock_offset(now_ms - age_ms, report)
            self._handover_terms.update(report.handover_terms)
        oldest = self._ended_terms().start
        self._handover_terms = {term for term in self._handover_terms if term >= oldest}
        self._busy_samples = self._busy_samples + 1 if busy else 0
        if self._busy_samples >= BUSY_SAMPLES or (busy and self._samples < self._busy_until_sample):
            self._busy_until_sample = self._samples + CALM_SAMPLES
        for removed in self._syncs.keys() - {report.node for report in self._reports}:
            del self._syncs[removed]
            self._clocks.pop(removed, None)

    def _ended_terms(self) -> range:
        return range(self._raft_terms[0], self._raft_terms[-1]) if self._raft_terms else range(0)

    def _record_clock_offset(self, received_ms: int, report: peer_pb2.NodeReport) -> None:
        offsets = self._clocks.setdefault(report.node, deque(maxlen=WINDOW))
        ahead_ms = received_ms - report.uptime_ms
        # A restarted node's uptime starts at 0 again.
        if offsets and ahead_ms - offsets[-1][1] > report.uptime_ms:
            offsets.clear()
        offsets.append((received_ms, ahead_ms))

    def summarize(self) -> Measurements | None:
        """None until there are enough samples."""
        if self._samples < SAMPLES_MIN:
            return None
        reports = self._reports
        stalls = [report.worst_stall_ms for report in reports if report.stalls >= STALLS_MIN]
        drifts = [(_drift_ppm(offsets), node) for node, offsets in self._clocks.items()]
        drift_ppm, drifting_node = max(drifts, default=(0, ""))
        syncs_ms = [*map(_p99, self._syncs.values())] or [0.0]
        return Measurements(
            round_trip_ms=max((report.round_trip_ms for report in reports), default=0.0),
            sync_ms=max(syncs_ms),
            majority_sync_ms=median_high(syncs_ms),
            ack_ms=max((report.ack_ms for report in reports), default=0.0),
            stall_ms=max(stalls, default=0),
            elections=len(self._ended_terms()),
            handovers=sum(term in self._ended_terms() for term in self._handover_terms),
            drift_ppm=drift_ppm,
            drifting_node=drifting_node,
            busy=self._samples < self._busy_until_sample,
        )


def _p99(values: Sequence[float]) -> float:
    """The 99th percentile."""
    return sorted(values)[int(0.99 * (len(values) - 1))]


def _drift_ppm(offsets: deque[tuple[int, int]]) -> int:
    """The drift of another node's clock against this one. Network delay only increases an offset,
    so the minimum of many samples is close to the true offset."""
    if len(offsets) < DRIFT_SAMPLES_MIN:
        return 0
    third = len(offsets) // 3
    first = min(islice(offsets, third), key=lambda pair: pair[1])
    last = min(islice(offsets, len(offsets) - third, None), key=lambda pair: pair[1])
    return abs(last[1] - first[1]) * PPM // max(1, last[0] - first[0])


def find_violations(
    config: Config, coordinator: Coordinator, measured: Measurements
) -> Iterator[StatusWarning]:
    """The violated timing conditions, each with its numbers and the setting to change."""
    settings = coordinator.state.settings
    timing = replace(
        config.timing,
        lease_default_ms=settings.lease_default_ms,
        lease_max_ms=settings.lease_max_ms,
        max_clock_drift_ppm=settings.drift_ppm,
    )
    config = replace(config, timing=timing)
    latencies = Latencies(
        round_trip_ms=max(1, ceil(measured.round_trip_ms)),
        fsync_ms=max(1, ceil(measured.sync_ms)),
        busy_ms=max(timing.assumed.busy_ms, measured.stall_ms),
    )
    groups = [(group.name, group.spec) for group in coordinator.state.permanent_groups().values()]
    delay_ms = max((primary.delay_ms for primary in measured.late), default=0)
    of_majority = replace(latencies, fsync_ms=max(1, ceil(measured.majority_sync_ms)))
    as_measured = replace(config, timing=replace(timing, assumed=of_majority))

    def advise(group: str, delay_ms: float) -> str:
        # The default has no effect on a group that sets its own lease.
        own = any(name == group and spec.lease_ms for name, spec in groups)
        return _lease_remedy(as_measured, group if own else "", delay_ms)

    for check in analyze_timing(config, groups, latencies).violations:
        if not check.path.endswith(LEASE_KEYS):
            yield _warn(ClusterCode.TIMING_VIOLATED, check, latencies, _remedy(check.path))
    sessions = max(measured.sessions, len(coordinator.state.sessions))
    overloaded = measured.busy and sessions >= LOAD_SESSIONS_MIN
    # In an overload, one warning names the lease for all groups.
    for check in () if overloaded else analyze_timing(as_measured, groups).violations:
        if check.path.endswith(LEASE_KEYS):
            remedy = advise(check.path.removeprefix("group[").removesuffix("].lease"), delay_ms)
            yield _warn(ClusterCode.LEASE_TOO_SHORT, check, of_majority, remedy)
    leases = [(spec.lease_ms or timing.lease_default_ms, str(name)) for name, spec in groups]
    lease_ms, shortest = min(leases, default=(timing.lease_default_ms, ""))
    heartbeat_ms = timing.heartbeat_ms or lease_ms // 3
    step_down_ms = holder_deadline_ms(0, lease_ms, timing.max_clock_drift_ppm)
    if overloaded:
        # Three times the lease leaves a third of the heartbeats.
        remedy = advise(shortest, max(delay_ms, measured.ack_ms, 3 * lease_ms / DELAYS_PER_LEASE))
        if len(groups) > 1 and any(spec.lease_ms for _, spec in groups):
            remedy = f"if no group has a shorter one, {remedy}"
        yield ClusterCode.NODES_OVERLOADED(
            f"primaries may lose their roles: with {sessions} members, most nodes are short of CPU",
            f"; without timing.heartbeat, {remedy}" if timing.heartbeat_ms else f"; {remedy}",
        )
    elif heartbeat_ms + measured.ack_ms >= step_down_ms:
        yield ClusterCode.LEASE_TOO_SHORT(
            "primaries may lose their roles",
            f": a renewal takes up to {ceil(measured.ack_ms)} ms, and a lease of "
            f"{format_duration(lease_ms)} leaves {step_down_ms - heartbeat_ms} ms for it; "
            f"{advise(shortest, max(delay_ms, measured.ack_ms))}",
        )
    elif measured.late:
        worst = max(measured.late, key=lambda primary: primary.delay_ms / primary.lease_ms)
        others = f" and {len(measured.late) - 1} more" if len(measured.late) > 1 else ""
        yield ClusterCode.RENEWALS_LATE(
            "primaries may lose their roles",
            f": the renewals of {worst.group}/{worst.member}{others} "
            f"are repeatedly late, by {worst.delay_ms} ms at a lease of "
            f"{format_duration(worst.lease_ms)}; {advise(worst.group, worst.delay_ms)}",
        )
    if (elections := measured.elections - measured.handovers) >= ELECTIONS_WARNING:
        yield ClusterCode.FREQUENT_ELECTIONS(
            f"{elections} elections in ten minutes that no operator asked for",
            "; see the nodes' logs. If the leaders kept running, check their disks, machines and "
            "network, or raise timing.election_min and timing.election_max",
        )
    if measured.drift_ppm > timing.max_clock_drift_ppm:
        yield ClusterCode.CLOCK_DRIFT(
            f"the clocks of {coordinator.name} and {measured.drifting_node} drifted apart",
            f" by {measured.drift_ppm / 1e4:.2g} %, and {timing.max_clock_drift_ppm / 1e4:g} % "
            f"is allowed: two members could both act as primary. Check for paused machines and "
            f"faulty clocks, or raise timing.max_clock_drift",
        )


def _warn(code: Code, check: Constraint, latencies: Latencies, remedy: str) -> StatusWarning:
    """A warning with the risk and the measurements. `config check` shows the arithmetic."""
    if check.name not in RISKS:
        return code(describe_violation(check), f"; {remedy}")
    return code(
        RISKS[check.name].format(check=check),
        f": a disk write takes up to {latencies.fsync_ms} ms, a round trip "
        f"{latencies.round_trip_ms} ms, and a node may be busy for {latencies.busy_ms} ms; "
        f"{remedy}",
    )


def _remedy(path: str) -> str:
    """Group settings are changed with a command, all others in the configuration file."""
    group, _, setting = path.removeprefix("group[").partition("].")
    verb = "raise" if path.startswith("timing.election") else "change"
    return f"coordctl group set {group} --{setting} ..." if setting else f"{verb} {path}"


def _lease_remedy(config: Config, group: str, delay_ms: float) -> str:
    """`group`: empty for the default lease."""
    lease_ms = advised_lease_ms(config, delay_ms)
    lease = format_duration(lease_ms)
    how = f'set timing.lease_default = "{lease}", then run: coordctl config apply'
    if group:
        how = f"run: coordctl group set {group} --lease {lease}"
    if lease_ms > config.timing.lease_max_ms:
        how = f"raise timing.lease_max, and {how}"
    return f"a lease of {lease} would hold. Members get it at their next start if you {how}"


class TimingMonitor:
    """Samples the node reports once a second, and evaluates them on request."""

    def __init__(self, coordinator: Coordinator, clock: Clock, config: Config) -> None:
        self._coordinator = coordinator
        self._clock = clock
        self._config = config
        self._window = SampleWindow()
        self._sessions = deque([0], maxlen=WINDOW)
        self._delays = RenewalDelays(coordinator, clock, config.timing.heartbeat_ms)
        coordinator.subscribe(self._delays.on_events)

    async def run(self) -> None:
        """Runs until cancelled."""
        while True:
            self.sample()
            await pause(SAMPLE_INTERVAL_S)

    def sample(self) -> None:
        silent_ms = self._coordinator.nodes_silent_ms()
        reports = [
            (report, age_ms)
            for report in self._coordinator.nodes()
            if 0 <= (age_ms := silent_ms.get(NodeName(report.node), -1)) < 2_000 * SAMPLE_INTERVAL_S
        ]
        # A node that has just started does not know the cluster's term yet.
        raft_term = self._coordinator.header().raft_term if self._coordinator.status().quorum else 0
        self._window.add(
            self._clock.node_ms(), raft_term, reports, busy=most_nodes_busy(self._coordinator)
        )
        self._sessions.append(len(self._coordinator.state.sessions))

    def evaluate(self) -> tuple[admin_pb2.Timing | None, list[StatusWarning]]:
        """The measurements and their warnings, once there are enough samples."""
        measured = self._window.summarize()
        if measured is None:
            return None, []
        measured = replace(
            measured, late=self._delays.late_primaries(), sessions=max(self._sessions)
        )
        warnings = list(find_violations(self._config, self._coordinator, measured))
        timing = admin_pb2.Timing(
            round_trip=duration_to_proto(ceil(measured.round_trip_ms * 10) / 10),
            sync=duration_to_proto(measured.sync_ms),
            ack=duration_to_proto(measured.ack_ms),
            stall=duration_to_proto(measured.stall_ms),
            elections=measured.elections,
            drift_ppm=measured.drift_ppm,
            broken=[warning.message for warning in warnings],
        )
        return timing, warnings
