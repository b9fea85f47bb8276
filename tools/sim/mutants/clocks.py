"""Mutants that use the wrong clock, or miss a pause of the machine."""

from typing import Any

from coord.agent.process.deadline import KillDeadline
from coord.client.interruptions.pauses import PauseMonitor
from coord.client.member.failsafe_runner import FailsafeRunner
from coord.client.runtime import timers
from coord.core.pauses import HostOffset, Interruption
from coord.node.cluster_clock import ClusterClock
from coord.system.host_clock import PauseMeter
from tools.sim.mutants.base import mutant
from tools.sim.patches import Original, Patches


def _promise_on_member_clock(patches: Patches) -> None:
    def create(original: Original, self: Any, *args: Any) -> None:
        original(self, *args)
        self._tracker.failsafe.node_ms = self._pool.clock.member_ms

    patches.wrap(FailsafeRunner, "__init__", create)


@mutant(
    "on_demote runs as soon as the member's clock shows a pause",
    faults=("set_rtc_forward", "pause_machine"),
)
def timers_ignore_pause(patches: Patches) -> None:
    patches.replace(timers, "GAIN_MIN_MS", 1 << 60)
    patches.replace(PauseMonitor, "_wake", lambda self: None)


def _assume_lease_left(patches: Patches, left_ms: int) -> None:
    patches.wrap(
        HostOffset, "after", lambda after, self, reading, _: after(self, reading, lambda: left_ms)
    )


@mutant(
    "the RTC's second of doubt is not taken off a lease that outlasts it",
    clock_lease_ms=3000,
    agents=True,
)
def pause_overcounted(patches: Patches) -> None:
    _assume_lease_left(patches, 0)


@mutant("a lease that may have ended during a pause is over at once", clock_lease_ms=5000)
def pause_undercounted(patches: Patches) -> None:
    _assume_lease_left(patches, 1 << 40)


@mutant(
    "after a pause, the agent tries a renewal before it stops the program",
    clock_lease_ms=5000,
    agents=True,
)
def stop_before_renewal(patches: Patches) -> None:
    patches.replace(Interruption, "delay_stop", lambda _, at, *__: at)


@mutant("a member takes a pause of its machine off its lease", faults=("pause_machine",))
def pause_unnoticed(patches: Patches) -> None:
    patches.replace(PauseMeter, "lost_ms", lambda self: 0)


@mutant(
    "the guardian takes a pause off the kill deadline without the agent",
    faults=("pause_machine",),
    agents=True,
)
def guardian_ignores_pause(patches: Patches) -> None:
    patches.replace(KillDeadline, "after_pauses", lambda self, *_: self)


@mutant(
    "a promise runs on the clock that errs on the slow side",
    faults=("members_lose_the_nodes", *("slew_clock",) * 40),
    # Only a takeover right after a slewed promise shows it, and a large drift margin hides it.
    rapid_faults=True,
    drift_ppm=1000,
    failsafe=True,
)
def promise_follows_slew(patches: Patches) -> None:
    _promise_on_member_clock(patches)


@mutant(
    "an RTC that is set forward shortens no promise",
    faults=("members_lose_the_nodes", *("set_rtc_forward",) * 8),
    failsafe=True,
)
def promise_counts_pauses(patches: Patches) -> None:
    _promise_on_member_clock(patches)


@mutant(
    "a jump of a wall clock does not end a pause",
    faults=("wall_clocks_jump_during_a_pause", "freeze_member", "kill_member", "slow_network"),
    time_scale=1,
)
def pause_on_the_wall_clock(patches: Patches) -> None:
    patches.replace(ClusterClock, "now_ms", lambda self: self._clock.wall_ms())
