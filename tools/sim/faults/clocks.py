"""Faults of the clocks on members' machines: slewing, pauses by the hypervisor and RTC steps."""

from tools.sim.env.clock import SECOND
from tools.sim.faults.context import Fault, FaultContext, pick_member

SLEW_PPM = 83_333
"""chrony's default limit."""
PAUSE_MIN_S = 2.6
"""The first reading of the RTC shows a pause of this length, whatever its phase."""


def slew_clock(sim: FaultContext) -> str:
    member, ppm = pick_member(sim), sim.rng.one_of([SLEW_PPM, -SLEW_PPM])
    if member.clock.slew_ppm:
        return ""

    def slew(rate_ppm: int) -> None:
        member.clock.slew(rate_ppm)
        sim.checker.authority_changed(member)  # Its lease ends at another true time.

    slew(ppm)
    sim.later(2, 12, lambda: slew(0))
    return f"the clock of {member.key} is slewed by {ppm} ppm"


def pause_machine(sim: FaultContext) -> str:
    """Its agent may stay frozen for longer, so that only the guardian can act."""
    member = pick_member(sim)
    if not member.alive or member.frozen or member.clock.suspended:
        return ""
    member.pause(int(sim.rng.between(PAUSE_MIN_S, 8) * sim.options.time_scale * SECOND))
    if member.under_agent and sim.rng.happens(0.5):
        member.freeze(machine=False)
        sim.later(0.1, 30, member.thaw)
    return f"the machine of {member.key} is paused"


def set_rtc_forward(sim: FaultContext) -> str:
    member = pick_member(sim)
    assert member.clock.rtc is not None
    member.clock.rtc.offset_us += int(sim.rng.between(0, 6) * sim.options.time_scale * SECOND)
    return f"the RTC of {member.key} is set forward"


CLOCK_FAULTS: dict[Fault, float] = {slew_clock: 1, pause_machine: 2, set_rtc_forward: 0.5}
