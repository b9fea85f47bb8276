"""Faults on members' hosts: agents, guardians, programs, the state disk, the log and /proc."""

from collections.abc import Callable
from functools import wraps
from typing import TypeVar

from coord.sim.cluster.agent import SimAgent
from coord.sim.cluster.member import SimMember
from coord.sim.env.clock import SECOND
from coord.sim.faults.context import Fault, Trouble
from coord.sim.recovery import end_twin

M = TypeVar("M", bound=SimMember)


def _on(kind: type[M]) -> Callable[[Callable[[Trouble, M], str]], Fault]:
    """Applies a fault to a running member of this kind, more often to a primary."""

    def decorate(fault: Callable[[Trouble, M], str]) -> Fault:
        @wraps(fault)
        def apply(sim: Trouble) -> str:
            able = [
                one
                for one in sim.members
                if isinstance(one, kind) and one.alive and not one.clock.suspended
            ]
            if not able:
                return ""
            member = sim.rng.weighted(able, [3 if one.claims() else 1 for one in able])
            what = fault(sim, member)
            return what and f"{member.key}: {what}"

        return apply

    return decorate


def _set(sim: Trouble, target: object, name: str, value: object) -> None:
    """For a while; then the attribute is zero, false or empty again."""
    setattr(target, name, value)
    sim.later(0.5, 12, lambda: setattr(target, name, type(value)()))


@_on(SimMember)
def kill_agent(sim: Trouble, member: SimMember) -> str:
    if member.kernel.witness is None:
        return ""
    member.kill_agent()
    return "its agent is killed"


@_on(SimAgent)
def freeze_agent(sim: Trouble, member: SimAgent) -> str:
    if member.frozen:
        return ""
    member.freeze(machine=False)
    sim.later(0.1, 12, member.thaw)
    return "its agent is frozen"


@_on(SimAgent)
def reload_with_slow_disk(sim: Trouble, member: SimAgent) -> str:
    _set(sim, member.kernel, "disk_ms", sim.rng.between(20, 1000) * member.pace)
    member.kill_agent()
    return f"its agent is reloaded, and the state disk takes {member.kernel.disk_ms:.0f} ms"


@_on(SimMember)
def fill_state_disk(sim: Trouble, member: SimMember) -> str:
    _set(sim, member.kernel, "disk_full", True)
    return "its state disk is full"


@_on(SimAgent)
def delay_guardian_messages(sim: Trouble, member: SimAgent) -> str:
    _set(sim, member.kernel, "link_delay_ms", sim.rng.between(5, 1500) * member.pace)
    return f"its guardian reads messages {member.kernel.link_delay_ms:.0f} ms late"


@_on(SimAgent)
def kill_guardian(sim: Trouble, member: SimAgent) -> str:
    if member.guardian is None or not member.guardian.process.alive:
        return ""
    member.guardian.process.kill()
    return "its guardian is killed"


@_on(SimAgent)
def freeze_guardian(sim: Trouble, member: SimAgent) -> str:
    if member.guardian is None or not member.guardian.process.alive:
        return ""
    member.guardian.process.freeze()
    sim.later(0.1, 12, member.guardian.process.thaw)
    return "its guardian is frozen"


@_on(SimMember)
def block_log(sim: Trouble, member: SimMember) -> str:
    span_s = sim.rng.between(0.5, 12) * sim.options.lasting
    member.kernel.log_blocked_until_us = sim.world.now_us + int(span_s * SECOND)
    return f"its log is blocked for {span_s:.1f} s"


@_on(SimAgent)
def program_ignores_sigterm(sim: Trouble, member: SimAgent) -> str:
    _set(sim, member, "ignores_sigterm", True)
    return "its program ignores SIGTERM"


@_on(SimAgent)
def program_crashes(sim: Trouble, member: SimAgent) -> str:
    return "its program crashes" if member.programs.crash() else ""


@_on(SimMember)
def process_inspection_fails(sim: Trouble, member: SimMember) -> str:
    if member.kernel.witness is None:
        return ""
    _set(sim, member.kernel, "failing", sim.rng.one_of(["pidfd", "proc"]))
    return f"{member.kernel.failing} calls fail on its host"


@_on(SimMember)
def clone_state_directory(sim: Trouble, member: SimMember) -> str:
    if member.host != member.name:
        return ""
    clone = sim.add_member(member.name, member.group, sim.request(f"{member.name}'s clone"))
    clone.witnessed = member.witnessed
    clone.kernel.files = dict(member.kernel.files)
    # A disk image has the same machine id. A container has the same boot id.
    shared = sim.rng.one_of(["origin", "boot"])
    clone.kernel.place[shared] = member.kernel.place[shared]
    clone.start()
    sim.later(0.5, 10, lambda: end_twin(sim, clone))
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
