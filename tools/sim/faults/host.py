"""Faults on members' hosts: agents, guardians, programs, the state disk, the log and /proc."""

from collections.abc import Callable
from functools import wraps
from typing import TypeVar

from tools.sim.cluster.agent import SimAgent
from tools.sim.cluster.member import SimMember
from tools.sim.env.clock import SECOND
from tools.sim.faults.context import Fault, FaultContext
from tools.sim.recovery import remove_duplicate

M = TypeVar("M", bound=SimMember)


def _on(kind: type[M]) -> Callable[[Callable[[FaultContext, M], str]], Fault]:
    """Applies a fault to a running member of this kind, more often to a primary."""

    def decorate(fault: Callable[[FaultContext, M], str]) -> Fault:
        @wraps(fault)
        def apply(sim: FaultContext) -> str:
            candidates = [
                one
                for one in sim.members
                if isinstance(one, kind) and one.alive and not one.clock.suspended
            ]
            if not candidates:
                return ""
            member = sim.rng.weighted(
                candidates, [3 if one.primary_terms() else 1 for one in candidates]
            )
            description = fault(sim, member)
            return description and f"{member.key}: {description}"

        return apply

    return decorate


def _set_temporarily(sim: FaultContext, target: object, name: str, value: object) -> None:
    """Sets an attribute, and later resets it to zero, false or empty."""
    setattr(target, name, value)
    sim.later(0.5, 12, lambda: setattr(target, name, type(value)()))


@_on(SimMember)
def kill_agent(sim: FaultContext, member: SimMember) -> str:
    if member.kernel.witness is None:
        return ""
    member.kill_agent()
    return "its agent is killed"


@_on(SimAgent)
def freeze_agent(sim: FaultContext, member: SimAgent) -> str:
    if member.frozen:
        return ""
    member.freeze(machine=False)
    sim.later(0.1, 12, member.thaw)
    return "its agent is frozen"


@_on(SimAgent)
def reload_with_slow_disk(sim: FaultContext, member: SimAgent) -> str:
    _set_temporarily(sim, member.kernel, "disk_ms", sim.rng.between(20, 1000) * member.time_scale)
    member.kill_agent()
    return f"its agent is reloaded, and the state disk takes {member.kernel.disk_ms:.0f} ms"


@_on(SimMember)
def fill_state_disk(sim: FaultContext, member: SimMember) -> str:
    _set_temporarily(sim, member.kernel, "disk_full", True)
    return "its state disk is full"


@_on(SimAgent)
def delay_guardian_messages(sim: FaultContext, member: SimAgent) -> str:
    _set_temporarily(
        sim, member.kernel, "link_delay_ms", sim.rng.between(5, 1500) * member.time_scale
    )
    return f"its guardian reads messages {member.kernel.link_delay_ms:.0f} ms late"


@_on(SimAgent)
def kill_guardian(sim: FaultContext, member: SimAgent) -> str:
    if member.guardian is None or not member.guardian.process.alive:
        return ""
    member.guardian.process.kill()
    return "its guardian is killed"


@_on(SimAgent)
def freeze_guardian(sim: FaultContext, member: SimAgent) -> str:
    if member.guardian is None or not member.guardian.process.alive:
        return ""
    member.guardian.process.freeze()
    sim.later(0.1, 12, member.guardian.process.thaw)
    return "its guardian is frozen"


@_on(SimMember)
def block_log(sim: FaultContext, member: SimMember) -> str:
    span_s = sim.rng.between(0.5, 12) * sim.options.fault_scale
    member.kernel.log_blocked_until_us = sim.world.now_us + int(span_s * SECOND)
    return f"its log is blocked for {span_s:.1f} s"


@_on(SimAgent)
def program_ignores_sigterm(sim: FaultContext, member: SimAgent) -> str:
    _set_temporarily(sim, member.programs, "ignores_sigterm", True)
    return "its program ignores SIGTERM"


@_on(SimAgent)
def program_crashes(sim: FaultContext, member: SimAgent) -> str:
    return "its program crashes" if member.programs.crash() else ""


@_on(SimMember)
def process_inspection_fails(sim: FaultContext, member: SimMember) -> str:
    if member.kernel.witness is None:
        return ""
    _set_temporarily(sim, member.kernel, "failing", sim.rng.one_of(["pidfd", "proc"]))
    return f"{member.kernel.failing} calls fail on its host"


@_on(SimMember)
def clone_state_directory(sim: FaultContext, member: SimMember) -> str:
    if member.host != member.name:
        return ""
    clone = sim.add_member(member.name, member.group, sim.request_id(f"{member.name}'s clone"))
    clone.witnessed = member.witnessed
    clone.kernel.files = dict(member.kernel.files)
    # A disk image has the same machine id. A container has the same boot id.
    shared = sim.rng.one_of(["origin", "boot"])
    clone.kernel.boot_identity[shared] = member.kernel.boot_identity[shared]
    clone.start()
    sim.later(0.5, 10, lambda: remove_duplicate(sim, clone))
    return "a second host starts with a copy of its state directory"


HOST_FAULTS: dict[Fault, float] = {
    kill_agent: 3,
    freeze_agent: 2,
    reload_with_slow_disk: 2,
    fill_state_disk: 0.5,
    delay_guardian_messages: 2,
    kill_guardian: 1,
    freeze_guardian: 1,
    block_log: 2,
    program_ignores_sigterm: 2,
    program_crashes: 2,
    process_inspection_fails: 1,
    clone_state_directory: 1,
}
