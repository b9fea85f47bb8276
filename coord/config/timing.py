"""The certificate: what coord's promises rest on, with this configuration's numbers put in.

Some promises are arithmetic (two members never both believe), others hold only if times fit into
each other (a coordinator's death costs no primary its role). What does not fit is refused, with the
numbers; nothing is adjusted behind the operator's back.

What the network and the disks need is assumed (`Timing.assumed`); whoever has measured it can ask
again with the measured times.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from coord.config.schema import Config, Latencies
from coord.core.ids import GroupName
from coord.core.leases import (
    PPM,
    expiry_wait_ms,
    holder_deadline_ms,
    idle_tick_ms,
    stall_step_ms,
)
from coord.core.state import GroupSpec
from coord.errors import ConfigError, Finding

# How the nodes work; a test compares these with the rooms that do it.
APPEND_PERIOD_MAX_MS: Final = 50
WINDOW_SHARE, WINDOW_MIN_MS, WINDOW_MAX_MS = 40, 5, 100

DRIFT_MIN_PPM: Final = 1000
"""NTP makes a clock run up to 500 ppm fast or slow; two clocks differ by twice that."""


def append_period_ms(election_min_ms: int) -> int:
    """How often an idle leader speaks: four times before anybody may doubt him."""
    return min(APPEND_PERIOD_MAX_MS, election_min_ms // 4)


@dataclass(frozen=True, slots=True, kw_only=True)
class Line:
    """One inequality."""

    path: str
    """The key to change if it does not hold."""
    name: str
    left: str
    relation: str
    right: str
    ok: bool
    sentence: str
    """What it is good for; reads on after "so that"."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Delay:
    """The longest that a group is without a primary: from its crash until the next one is told. In
    ms."""

    group: GroupName | None
    """None: any group that has no lease of its own."""
    lease_ms: int
    crash_ms: int
    crash_with_leader_ms: int
    """If the leading coordinator dies in the same instant."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TimingReport:
    lines: tuple[Line, ...]
    delays: tuple[Delay, ...]
    overlap_ms: int
    """The longest time with two members that truthfully believe to be primary."""
    process_died_ms: int
    """Without a leader, if his process ends: until the next one renews leases."""
    host_died_ms: int
    """The same if his machine or network goes without a word, so that he must be missed first."""

    @property
    def violations(self) -> tuple[Line, ...]:
        return tuple(line for line in self.lines if not line.ok)


def check(config: Config, groups: Sequence[tuple[GroupName, GroupSpec]]) -> TimingReport:
    """The certificate, if all of it holds; else ConfigError with every line that does not."""
    found = analyze_timing(config, groups)
    if found.violations:
        findings = [Finding(0, line.path, describe_violation(line)) for line in found.violations]
        sentences = "\n".join(f"  {finding.path}: {finding.message}" for finding in findings)
        raise ConfigError(f"times that do not fit together:\n{sentences}", findings=findings)
    return found


def describe_violation(line: Line) -> str:
    """What is wrong where a line does not hold."""
    return f"{line.left} must be {line.relation} {line.right}, so that {line.sentence}"


def analyze_timing(
    config: Config,
    groups: Sequence[tuple[GroupName, GroupSpec]],
    machines: Latencies | None = None,
) -> TimingReport:
    """Every line, whether it holds or not. `machines`: instead of the assumed ones."""
    machines = machines or config.timing.assumed
    default = _Lease(config, machines, "timing.lease_default", config.timing.lease_default_ms)
    lines = [*_nodes(config, machines), *default.lines()]
    delays = [default.delay(None, 0)]
    overlap_ms = default.overlap_ms
    certified = {default.lease_ms}
    for name, spec in groups:
        path = f"group[{name}]"
        lease = _Lease(config, machines, f"{path}.lease", spec.lease_ms or default.lease_ms)
        delay = lease.delay(name, spec.hold_ms)
        if lease.lease_ms not in certified:
            certified.add(lease.lease_ms)
            lines += lease.lines()
            overlap_ms = max(overlap_ms, lease.overlap_ms)
        if lease.lease_ms != default.lease_ms or spec.hold_ms:
            delays.append(delay)
        if spec.objective_ms:
            lines.append(_objective(path, spec, delay))
    return TimingReport(
        lines=tuple(lines),
        delays=tuple(delays),
        overlap_ms=overlap_ms,
        process_died_ms=default.process_died_ms,
        host_died_ms=default.host_died_ms,
    )


def _nodes(config: Config, machines: Latencies) -> list[Line]:
    """What the coordinators ask of themselves, whatever the leases."""
    timing = config.timing
    shortest, longest = timing.election_min_ms, timing.election_max_ms
    period_ms = append_period_ms(shortest)
    step_ms = stall_step_ms(expiry_wait_ms(timing.lease_default_ms, timing.max_clock_drift_ppm))
    slow_ms = period_ms + machines.busy_ms + machines.fsync_ms + machines.round_trip_ms
    return [
        Line(
            path="timing.max_clock_drift",
            name="drift",
            left=f"{DRIFT_MIN_PPM} ppm",
            relation="<=",
            right=f"{timing.max_clock_drift_ppm} ppm",
            ok=timing.max_clock_drift_ppm >= DRIFT_MIN_PPM,
            sentence="clocks that NTP corrects, one up and one down, stay within it",
        ),
        _less(
            "timing.election_min",
            "leader heard",
            f"append {period_ms} + busy {machines.busy_ms} + fsync {machines.fsync_ms}"
            f" + round trip {machines.round_trip_ms}",
            slow_ms,
            "election_min",
            shortest,
            "neither a busy moment nor a slow disk makes a leader look dead",
        ),
        _less(
            "timing.election_max",
            "election spread",
            f"election_min {shortest} + round trip {machines.round_trip_ms}",
            shortest + machines.round_trip_ms,
            "election_max",
            longest,
            "one node asks for votes before the others do",
        ),
        _less(
            "timing",
            "lease clock",
            f"idle tick {idle_tick_ms(step_ms)}",
            idle_tick_ms(step_ms),
            "step",
            step_ms,
            "only a stalled node's lease clock stands still, never an idle one's",
        ),
    ]


class _Lease:
    """One length of lease, and what must fit into it."""

    def __init__(self, config: Config, machines: Latencies, path: str, lease_ms: int) -> None:
        self.lease_ms = lease_ms
        self._path = path
        self._drift_ppm = drift = config.timing.max_clock_drift_ppm
        self._holder_ms = holder_deadline_ms(0, lease_ms, drift)
        self._judge_ms = expiry_wait_ms(lease_ms, drift)
        self._heartbeat_ms = config.timing.heartbeat_ms or lease_ms // 3
        self._window_ms = min(max(lease_ms // WINDOW_SHARE, WINDOW_MIN_MS), WINDOW_MAX_MS)
        trip_ms, fsync_ms = machines.round_trip_ms, machines.fsync_ms
        self._push_ms = trip_ms
        self._commit_ms = trip_ms + fsync_ms
        self._ack_ms = self._window_ms + trip_ms + self._commit_ms
        # A trial vote, the vote, the new leader's first entry, and the heartbeats that the others
        # sent him meanwhile.
        self.process_died_ms = trip_ms + 3 * self._commit_ms
        # Where nobody sees a process end, the leader must be missed first.
        self.host_died_ms = config.timing.election_max_ms + self.process_died_ms
        self._step_ms = stall_step_ms(self._judge_ms)

    @property
    def overlap_ms(self) -> int:
        """With a member whose clock runs as slow as allowed, judged by one that runs as fast."""
        member_ms = -(-self._holder_ms * PPM // (PPM - self._drift_ppm))
        return max(0, member_ms - self._judge_ms * PPM // (PPM + self._drift_ppm))

    def lines(self) -> list[Line]:
        heartbeat_ms, ack_ms, lease = self._heartbeat_ms, self._ack_ms, f"{self.lease_ms} ms"
        return [
            Line(
                path=self._path,
                name="one primary",
                left=f"a member believes for {self._holder_ms} ms",
                relation="<=",
                right=f"a node waits {self._judge_ms} ms",
                ok=self.overlap_ms == 0 and self._holder_ms <= self._judge_ms,
                sentence=f"with a lease of {lease} nobody is replaced while it may still believe",
            ),
            _less(
                self._path if heartbeat_ms * 3 <= self.lease_ms else "timing.heartbeat",
                "heartbeat",
                f"2 * heartbeat {heartbeat_ms}",
                2 * heartbeat_ms,
                "lease - drift",
                self._holder_ms,
                f"one lost heartbeat costs nobody a role at a lease of {lease}",
            ),
            _less(
                self._path,
                "coordinator dies",
                f"election {self.host_died_ms} + heartbeat {heartbeat_ms} + ack {ack_ms}",
                self.host_died_ms + heartbeat_ms + ack_ms,
                "lease - drift",
                self._holder_ms,
                f"a new leader renews a lease of {lease} before it runs out (a longer lease or "
                f"shorter elections would do)",
            ),
            _less(
                self._path,
                "coordinator stalls",
                f"heartbeat {heartbeat_ms} + ack {ack_ms} + step {self._step_ms}",
                heartbeat_ms + ack_ms + self._step_ms,
                "lease + drift",
                self._judge_ms,
                "after a stall, heartbeats that waited are read before anybody is judged",
            ),
            _less(
                self._path,
                "window",
                f"window {self._window_ms}",
                self._window_ms,
                "heartbeat",
                heartbeat_ms,
                "a heartbeat is on its way into the log before the next one comes",
            ),
        ]

    def delay(self, group: GroupName | None, hold_ms: int) -> Delay:
        """The last heartbeat was sent in the instant of the crash, and its lease waited out from
        when the nodes held it. No second lease is waited for, whoever leads."""
        judged_ms = self._ack_ms + self._judge_ms
        granted_ms = hold_ms + self._commit_ms + self._push_ms
        return Delay(
            group=group,
            lease_ms=self.lease_ms,
            crash_ms=judged_ms + granted_ms,
            crash_with_leader_ms=max(judged_ms, self.host_died_ms) + granted_ms,
        )


def _objective(path: str, spec: GroupSpec, delay: Delay) -> Line:
    return Line(
        path=f"{path}.objective",
        name="objective",
        left=f"worst failover {delay.crash_with_leader_ms} ms",
        relation="<=",
        right=f"objective {spec.objective_ms} ms",
        ok=delay.crash_with_leader_ms <= spec.objective_ms,
        sentence="what its users were promised can be kept (a shorter lease fails over sooner)",
    )


def _less(
    path: str, name: str, left: str, left_ms: int, right: str, right_ms: int, sentence: str
) -> Line:
    total = f" = {left_ms}" if "+" in left or "*" in left else ""
    return Line(
        path=path,
        name=name,
        left=f"{left}{total} ms",
        relation="<",
        right=f"{right} {right_ms} ms",
        ok=left_ms < right_ms,
        sentence=sentence,
    )
