"""Mutants that use the wrong clock, or miss a pause of the machine."""

from collections.abc import Callable
from typing import Any

from coord.agent.process.deadline import KillDeadline
from coord.client.failsafe.runner import FailsafeRunner
from coord.client.lease.pauses import PauseMonitor
from coord.client.runtime import timers
from coord.core.pauses import HostOffset, Interruption
from coord.sim.mutants.base import Mutant
from coord.sim.patches import Patches
from coord.system.host_clock import PauseMeter


def promise_on_member_clock(patches: Patches) -> None:
    def create(original: Callable[..., Any], self: Any, *args: Any) -> None:
        original(self, *args)
        self._tracker.failsafe.node_ms = self._pool.clock.member_ms

    patches.wrap(FailsafeRunner, "__init__", create)


def timers_ignore_pause(patches: Patches) -> None:
    patches.replace(timers, "GAIN_MIN_MS", 1 << 60)
    patches.replace(PauseMonitor, "_wake", lambda self: None)


def assume_lease_left(left_ms: int) -> Callable[[Patches], None]:
    return lambda patches: patches.wrap(
        HostOffset, "after", lambda after, self, reading, _: after(self, reading, lambda: left_ms)
    )


CLOCK_MUTANTS = (
    Mutant(
        name="pause-overcounted",
        safeguard="the RTC's second of doubt is not taken off a lease that outlasts it",
        change=assume_lease_left(0),
        clock_lease_ms=3000,
        agents=True,
    ),
    Mutant(
        name="pause-undercounted",
        safeguard="a lease that may have ended during a pause is over at once",
        change=assume_lease_left(1 << 40),
        clock_lease_ms=5000,
    ),
    Mutant(
        name="stop-before-renewal",
        safeguard="after a pause, the agent tries a renewal before it stops the program",
        change=lambda patches: patches.replace(Interruption, "delay_stop", lambda _, at, *__: at),
        clock_lease_ms=5000,
        agents=True,
    ),
    Mutant(
        name="pause-unnoticed",
        safeguard="a member takes a pause of its machine off its lease",
        change=lambda patches: patches.replace(PauseMeter, "lost_ms", lambda self: 0),
        faults=("pause_machine",),
    ),
    Mutant(
        name="guardian-ignores-pause",
        safeguard="the guardian takes a pause off the kill deadline without the agent",
        change=lambda patches: patches.replace(KillDeadline, "after_pauses", lambda self, *_: self),
        faults=("pause_machine",),
        agents=True,
    ),
    Mutant(
        name="timers-ignore-pause",
        safeguard="on_demote runs as soon as the member's clock shows a pause",
        change=timers_ignore_pause,
        faults=("set_rtc_forward", "pause_machine"),
    ),
    Mutant(
        name="promise-follows-slew",
        safeguard="a promise runs on the clock that errs on the slow side",
        change=promise_on_member_clock,
        faults=("members_lose_the_nodes", *("slew_clock",) * 40),
        # Only a takeover right after a slewed promise shows it, and a large drift margin hides it.
        rapid_faults=True,
        drift_ppm=1000,
        failsafe=True,
    ),
    Mutant(
        name="promise-counts-pauses",
        safeguard="an RTC that is set forward shortens no promise",
        change=promise_on_member_clock,
        faults=("members_lose_the_nodes", *("set_rtc_forward",) * 8),
        failsafe=True,
    ),
)
