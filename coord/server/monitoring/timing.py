"""The timing certificate again, with what was measured instead of what was assumed.

`coordctl config check` takes machines for granted: a round trip, an fsync, clocks that run alike. A
cluster outlives such assumptions: a disk fills up, a node moves to another region, a host is given
more to do. So every node looks once a second at what all of them report, and the one that leads
puts it into the same inequalities.

One slow moment is no trend: of syncs the slowest in a hundred counts, of stalls only repeated ones.
"""

import asyncio
from collections import defaultdict, deque
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from itertools import islice
from math import ceil
from typing import Final

from coord.api.v1 import admin_pb2
from coord.config.schema import Config, Latencies
from coord.config.timing import analyze_timing, describe_violation
from coord.core.ids import NodeName
from coord.core.leases import PPM, holder_deadline_ms
from coord.node.port import Coordinator
from coord.ports import Clock
from coord.store.v1 import peer_pb2
from coord.wire.api import duration_to_proto

LOOK_S: Final = 1.0
WINDOW: Final = 600
"""Looks that count: ten minutes."""
LEAST: Final = 30
"""Looks before anything is said: a node that starts is busy with itself."""
STALLS_TREND: Final = 5
"""In ten minutes; fewer are accidents."""
ELECTIONS_MANY: Final = 4
"""In ten minutes. An upgrade of three nodes takes three."""
DRIFT_LEAST: Final = 240
"""Looks between which clocks are compared: reports come up to some 20 ms late, and must not look
like a clock that runs wrong."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Measured:
    """In ms, of the worst node."""

    round_trip_ms: float = 0.0
    sync_ms: float = 0.0
    ack_ms: float = 0.0
    """From a heartbeat's arrival until it is acknowledged."""
    stall_ms: int = 0
    elections: int = 0
    drift_ppm: int = 0
    """By which two nodes' clocks ran apart."""
    drifting: str = ""
    """Whose clocks these are."""


class Measuring:
    """What the nodes reported in the last ten minutes."""

    def __init__(self) -> None:
        self._looks = 0
        self._syncs: dict[str, deque[float]] = defaultdict(lambda: deque(maxlen=WINDOW))
        self._raft_terms: deque[int] = deque(maxlen=WINDOW)
        self._clocks: dict[str, deque[tuple[int, int]]] = {}
        """By node: (this node's clock, how much later it shows than that node's), in ms."""
        self._reports: list[peer_pb2.NodeReport] = []

    def look(
        self, now_ms: int, raft_term: int, heard: Iterable[tuple[peer_pb2.NodeReport, int]]
    ) -> None:
        """`heard`: each node's newest report, and how many ms ago it came."""
        self._looks += 1
        self._raft_terms.append(raft_term)
        self._reports = []
        for report, age_ms in heard:
            self._reports.append(report)
            self._syncs[report.node].append(report.sync_ms)
            self._compare(now_ms - age_ms, report)
        for gone in self._syncs.keys() - {report.node for report in self._reports}:
            del self._syncs[gone]
            self._clocks.pop(gone, None)

    def _compare(self, came_ms: int, report: peer_pb2.NodeReport) -> None:
        seen = self._clocks.setdefault(report.node, deque(maxlen=WINDOW))
        ahead_ms = came_ms - report.uptime_ms
        # A node that was started again counts from 0.
        if seen and ahead_ms - seen[-1][1] > report.uptime_ms:
            seen.clear()
        seen.append((came_ms, ahead_ms))

    def found(self) -> Measured | None:
        """None: it is too early to say."""
        if self._looks < LEAST:
            return None
        reports = self._reports
        stalls = [report.worst_stall_ms for report in reports if report.stalls >= STALLS_TREND]
        drifts = [(_drift_ppm(seen), node) for node, seen in self._clocks.items()]
        drift_ppm, drifting = max(drifts, default=(0, ""))
        return Measured(
            round_trip_ms=max((report.round_trip_ms for report in reports), default=0.0),
            sync_ms=max(map(_slow, self._syncs.values()), default=0.0),
            ack_ms=max((report.ack_ms for report in reports), default=0.0),
            stall_ms=max(stalls, default=0),
            elections=self._raft_terms[-1] - self._raft_terms[0],
            drift_ppm=drift_ppm,
            drifting=drifting,
        )


def _slow(values: Sequence[float]) -> float:
    """99 of 100 are no greater."""
    return sorted(values)[int(0.99 * (len(values) - 1))]


def _drift_ppm(seen: deque[tuple[int, int]]) -> int:
    """How fast another clock runs apart from this one. A report can only come late, never early:
    the earliest of many is as good as one that took no time."""
    if len(seen) < DRIFT_LEAST:
        return 0
    third = len(seen) // 3
    first = min(islice(seen, third), key=lambda pair: pair[1])
    last = min(islice(seen, len(seen) - third, None), key=lambda pair: pair[1])
    return abs(last[1] - first[1]) * PPM // max(1, last[0] - first[0])


def broken(config: Config, coordinator: Coordinator, seen: Measured) -> list[str]:
    """What does not hold any more, each with its numbers and the setting to change."""
    timing = config.timing
    machines = Latencies(
        round_trip_ms=max(1, ceil(seen.round_trip_ms)),
        fsync_ms=max(1, ceil(seen.sync_ms)),
        busy_ms=max(timing.assumed.busy_ms, seen.stall_ms),
    )
    groups = [(group.name, group.spec) for group in coordinator.state.groups.values()]
    found = [
        f"as measured, {describe_violation(line)}; {_remedy(line.path)}"
        for line in analyze_timing(config, groups, machines).violations
    ]
    leases_ms = {spec.lease_ms or timing.lease_default_ms for _, spec in groups}
    lease_ms = min(leases_ms, default=timing.lease_default_ms)
    heartbeat_ms = timing.heartbeat_ms or lease_ms // 3
    believes_ms = holder_deadline_ms(0, lease_ms, timing.max_clock_drift_ppm)
    if heartbeat_ms + seen.ack_ms >= believes_ms:
        found.append(
            f"as measured, heartbeat {heartbeat_ms} + ack {ceil(seen.ack_ms)} ms must be < lease - "
            f"drift {believes_ms} ms, so that healthy primaries keep their roles; the nodes are "
            f"overloaded, or change timing.lease_default"
        )
    if seen.elections >= ELECTIONS_MANY:
        found.append(
            f"{seen.elections} elections in ten minutes: leading nodes are taken for dead; look at "
            f"their machines and network, or raise timing.election_min and timing.election_max"
        )
    if seen.drift_ppm > timing.max_clock_drift_ppm:
        found.append(
            f"the clocks of {coordinator.name} and {seen.drifting} ran apart by "
            f"{seen.drift_ppm / 1e4:.2g} %, and {timing.max_clock_drift_ppm / 1e4:g} % is allowed: "
            f"two members could believe to be primary. Is a machine paused at times, or its clock "
            f"broken? Else raise timing.max_clock_drift"
        )
    return found


def _remedy(path: str) -> str:
    """Groups are changed by a command, everything else in the nodes' files."""
    group, _, setting = path.removeprefix("group[").partition("].")
    return f"coordctl group set {group} --{setting} ..." if setting else f"change {path}"


class Recheck:
    """Looks once a second, and judges when asked."""

    def __init__(self, coordinator: Coordinator, clock: Clock, config: Config) -> None:
        self._coordinator = coordinator
        self._clock = clock
        self._config = config
        self._measuring = Measuring()

    async def run(self) -> None:
        """Until cancelled."""
        while True:
            self.look()
            await asyncio.sleep(LOOK_S)

    def look(self) -> None:
        silent_ms = self._coordinator.nodes_silent_ms()
        heard = [
            (report, age_ms)
            for report in self._coordinator.nodes()
            if 0 <= (age_ms := silent_ms.get(NodeName(report.node), -1)) < 2_000 * LOOK_S
        ]
        raft_term = self._coordinator.header().raft_term
        self._measuring.look(self._clock.node_ms(), raft_term, heard)

    def told(self) -> admin_pb2.Timing | None:
        """None: too early."""
        seen = self._measuring.found()
        if seen is None:
            return None
        return admin_pb2.Timing(
            round_trip=duration_to_proto(ceil(seen.round_trip_ms * 10) / 10),
            sync=duration_to_proto(seen.sync_ms),
            ack=duration_to_proto(seen.ack_ms),
            stall=duration_to_proto(seen.stall_ms),
            elections=seen.elections,
            drift_ppm=seen.drift_ppm,
            broken=broken(self._config, self._coordinator, seen),
        )
