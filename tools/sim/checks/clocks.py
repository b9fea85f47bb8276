"""A disturbed clock stops a primary only if its lease may have ended, and then in time.

The check runs last, in a healthy cluster at the default timing. In each round, every primary's
machine gets a fault that leaves time on the lease, and its work must go on. Then each is cut off
and paused for any time, and its work must end within the bounds that the manual gives.
"""

from collections.abc import Callable
from functools import partial

from tools.sim.cluster.member import SimMember
from tools.sim.env.clock import MS, SECOND, SimRtc
from tools.sim.faults.context import FaultContext

ROUND_US = 6 * SECOND
LONG_PAUSE_US = 2500 * MS
LONG_OVERRUN_US = 120 * MS
"""How long work may outlast both its lease and a long pause. This includes the time to kill it."""
SHORT_OVERRUN_US = 1200 * MS


def _rtc(member: SimMember) -> SimRtc:
    assert member.clock.rtc is not None
    return member.clock.rtc


def _harmless_us(sim: FaultContext, member: SimMember) -> int:
    """A lease below 3 s has no room for the RTC's second of doubt."""
    lease_ms = member.tracker.lease_ms
    return int(sim.rng.between(0.5, 1) * (0.3 if lease_ms >= 3000 else 0.2) * lease_ms * MS)


def pause_briefly(sim: FaultContext, member: SimMember) -> str:
    member.pause(span_us := _harmless_us(sim, member))
    return f"a short pause of {span_us // MS} ms"


def suspend_until_the_stop_is_due(sim: FaultContext, member: SimMember) -> str:
    """It leaves just under a quarter of the lease. Only a long lease is surely renewed in that."""
    lease_ms = member.tracker.lease_ms
    if lease_ms < 5000:
        return pause_briefly(sim, member)
    span_us = member.lease_end_us() - sim.world.now_us - lease_ms * MS * 24 // 100
    member.freeze(machine=True)
    sim.world.after(span_us, member.thaw)
    return f"a suspend of {span_us // MS} ms"


def step_rtc(sim: FaultContext, member: SimMember) -> str:
    step_us = _harmless_us(sim, member) * sim.rng.one_of([1, 1, -1, -5000])
    _rtc(member).offset_us += step_us
    return f"a step of the RTC by {step_us // MS} ms"


def slow_rtc(sim: FaultContext, member: SimMember) -> str:
    rtc = _rtc(member)
    rtc.delay_us = sim.rng.one_of([60, 300, 1500]) * MS
    sim.world.after(ROUND_US // 2, partial(setattr, rtc, "delay_us", 0))
    return f"a slow RTC, whose readings take {rtc.delay_us // MS} ms"


def fail_rtc(sim: FaultContext, member: SimMember) -> str:
    def repair() -> None:
        if not rtc.failure():
            sim.checker.fail(f"{member.key} does not report its failing RTC")
        rtc.failing = False

    rtc = _rtc(member)
    rtc.failing = True
    sim.world.after(ROUND_US * 2 // 3, repair)
    return "a failing RTC"


HARMLESS: dict[Callable[[FaultContext, SimMember], str], float] = {
    pause_briefly: 4,
    suspend_until_the_stop_is_due: 2,
    step_rtc: 3,
    slow_rtc: 1,
    fail_rtc: 1,
}


def check_clocks(sim: FaultContext) -> None:
    for _ in range(sim.options.clock_rounds):
        _run_round(sim, _expect_work, ROUND_US)
    _run_round(sim, _expect_stop, 2 * ROUND_US)


def _run_round(
    sim: FaultContext, disturb: Callable[[FaultContext, SimMember, int], None], span_us: int
) -> None:
    end_us = sim.world.now_us + span_us
    for member in sim.members:
        if member.work():
            sim.world.after(sim.rng.fraction() * SECOND, partial(disturb, sim, member, end_us))
    sim.world.run_until(end_us, sim.checker.violations)


def _expect_work(sim: FaultContext, member: SimMember, end_us: int) -> None:
    work, terms = member.work(), member.primary_terms()
    fault = sim.rng.weighted(list(HARMLESS), list(HARMLESS.values()))(sim, member)
    sim.trace(f"{member.key} has {fault}")

    def check() -> None:
        moved = any((member.group, *owned) in sim.checker.handovers for owned in terms.items())
        if work and member.work() != work and not moved:
            sim.checker.fail(f"{member.key} stopped its work after {fault}")

    sim.world.at(end_us, check)


def _expect_stop(sim: FaultContext, member: SimMember, end_us: int) -> None:
    world, rtc = sim.world, _rtc(member)
    sim.network.separate(member.host, [node.name for node in sim.nodes])
    rtc.delay_us = sim.rng.one_of([0, 0, 60 * MS])
    span_us = int(sim.rng.between(0.1, 5) * SECOND)
    overrun_us = LONG_OVERRUN_US if span_us >= LONG_PAUSE_US else SHORT_OVERRUN_US

    def pause() -> None:
        sim.trace(f"{member.key} is cut off, and paused for {span_us // MS} ms")
        due_us = max(member.lease_end_us(), world.now_us + span_us) + overrun_us + 2 * rtc.delay_us
        member.skip_checks(due_us - world.now_us)
        member.pause(span_us)
        world.at(min(due_us, end_us), check)

    def check() -> None:
        if member.work():
            sim.checker.fail(f"{member.key} outlasts its lease after a pause of {span_us // MS} ms")

    world.after(sim.rng.between(0.2, 1) * SECOND, pause)  # No acknowledgement is on its way then.
