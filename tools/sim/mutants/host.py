"""Mutants of the client runner, the agent, its guardian and its witness."""

import logging
from dataclasses import replace
from typing import Any

from coord.agent.member.managed import ManagedMember
from coord.agent.process import procfs
from coord.agent.process.deadline import KillDeadline
from coord.agent.process.guardian_client import GuardianClient
from coord.agent.process.jobs import Jobs
from coord.agent.supervisor.actions import Stopped
from coord.agent.supervisor.deadlines import Deadlines
from coord.agent.supervisor.machine import Supervisor
from coord.agent.witness import registry
from coord.client.lease.actions import Demote
from coord.client.member import joining, runner
from coord.client.member.runner import SessionRunner
from tools.sim.cluster.guardian import SimGuardian
from tools.sim.env.kernel import current
from tools.sim.mutants.base import mutant
from tools.sim.patches import Original, Patches


@mutant(
    "the next agent gets the end of the lease as a clock reading",
    faults=("reload_with_slow_disk", "isolate_member"),
    agents=True,
    fault_scale=1.5,
)
def handoff_as_time_left(patches: Patches) -> None:
    async def open_(original: Original, self: GuardianClient) -> Any:
        handoff = await original(self)
        return handoff and replace(handoff, until_ms=handoff.until_ms - self._clock.member_ms())

    def init(original: Original, *args: Any, **kwargs: Any) -> None:
        *others, handoff = args
        handoff = handoff and replace(
            handoff, until_ms=handoff.until_ms + kwargs["clock"].member_ms()
        )
        original(*others, handoff, **kwargs)

    patches.wrap(GuardianClient, "open", open_)
    patches.wrap(ManagedMember, "__init__", init)


@mutant(
    "the guardian gets the kill deadline as a clock reading",
    faults=("delay_guardian_messages", "freeze_agent", "program_ignores_sigterm"),
    agents=True,
    fault_scale=1.5,
)
def deadline_as_time_left(patches: Patches) -> None:
    def shifted(message: dict[str, Any], sign: int) -> dict[str, Any]:
        # "fuse" is the guardian protocol's key for the kill deadline.
        if not message.get("fuse"):
            return message
        both = zip(message["fuse"], current().clock.steady_ns(), strict=True)
        return message | {"fuse": [at + sign * now for at, now in both]}

    patches.wrap(
        GuardianClient, "_send", lambda send, self, **sent: send(self, **shifted(sent, -1))
    )
    patches.wrap(Jobs, "handle", lambda handle, self, sent: handle(self, shifted(sent, 1)))


@mutant(
    "a blocked log does not delay the guardian's kill",
    faults=("block_log", "freeze_agent", "isolate_member"),
    agents=True,
    fault_scale=1.5,
)
def log_before_kill(patches: Patches) -> None:
    """Also removes the backstops and the kernel's timer, which would kill such a guardian."""
    patches.replace(KillDeadline, "kill_timer_ns", lambda self, now: None)
    patches.replace(SimGuardian, "log", lambda self, text: current().kernel.write_log())
    patches.replace(KillDeadline, "backstop", lambda self, now: KillDeadline((1 << 62, 1 << 62)))


@mutant(
    "a state directory from another boot proves no death",
    faults=("clone_state_directory",),
    agents=True,
)
def copied_state_is_death(patches: Patches) -> None:
    def trusted(original: Original, stored: Any, here: Any) -> Any:
        rebooted = stored["boot"] != here["boot"]
        return [replace(member, ended=rebooted) for member in original(stored, stored)]

    patches.wrap(registry, "trusted", trusted)


@mutant(
    "an error while inspecting a process proves no death",
    faults=("process_inspection_fails", "kill_agent"),
    witnessed=True,
)
def inspection_error_is_death(patches: Patches) -> None:
    patches.wrap(procfs, "alive", lambda alive, *process: bool(alive(*process)))


@mutant(
    "a program has ended only when all its child processes have exited",
    faults=("program_crashes", "operator_moves_a_slot"),
    agents=True,
)
def orphans_survive(patches: Patches) -> None:
    def kill(original: Original, self: Jobs, *, expired: bool) -> None:
        if not any(job.main and job.result for job in self._jobs.values()):
            original(self, expired=expired)

    patches.wrap(Jobs, "_kill", kill)


@mutant(
    "the session runner releases a slot only after on_demote has returned",
    faults=("operator_moves_a_slot", "program_ignores_sigterm"),
    agents=True,
)
def runner_does_not_wait(patches: Patches) -> None:
    def carry_out(original: Original, self: SessionRunner, action: Any) -> None:
        original(self, action)
        if isinstance(action, Demote):
            self._stopped(self._grant(action.slot, action.term))

    patches.wrap(SessionRunner, "_execute", carry_out)


@mutant(
    "a blocked log does not delay on_demote",
    faults=("block_log", "isolate_member"),
    fault_scale=1.5,
)
def runner_log_blocks(patches: Patches) -> None:
    for module in (runner, joining):
        patches.replace(module, "log", logging.getLogger("tools.sim.unqueued"))


@mutant(
    "the supervisor reports a stop only after the program has stopped",
    faults=("operator_moves_a_slot", "program_ignores_sigterm"),
    agents=True,
)
def supervisor_does_not_wait(patches: Patches) -> None:
    patches.wrap(Supervisor, "demoted", lambda demoted, *args: [*demoted(*args), Stopped()])


@mutant(
    "the lease cuts the program's stop timeout short",
    faults=("isolate_member", "freeze_agent", "program_ignores_sigterm"),
    agents=True,
    fault_scale=1.5,
)
def kill_after_stop_timeout(patches: Patches) -> None:
    patches.replace(Deadlines, "kill_at_ms", lambda self: self.until_ms + self._stop_timeout_ms)
