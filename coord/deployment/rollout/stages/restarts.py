"""Restarts agents and their programs. A primary hands over first, and a bad change is undone."""

from collections.abc import Iterator
from contextlib import suppress

from coord.api.v1 import admin_pb2, types_pb2
from coord.deployment.planning.plan import UnitAction, UnitStep
from coord.deployment.remote.survey import MemberName
from coord.deployment.rollout.gate import NotHealthy, is_held, may_own
from coord.deployment.rollout.interfaces import RunningCluster
from coord.deployment.rollout.stages import delays
from coord.deployment.rollout.stages.tasks import Task, TaskRunner
from coord.errors import CoordError, Rejected, Unavailable

SUCCESSOR_S = 30.0


class AgentRestarts:
    def __init__(self, runner: TaskRunner, cluster: RunningCluster, *, yes: bool) -> None:
        """`yes` accepts a restart during which a group cannot serve."""
        self._runner, self._cluster, self._yes = runner, cluster, yes
        self._gate, self._console = runner.gate, runner.console

    def prepare(self, task: Task) -> None:
        """An agent that works keeps its files until its restart: they may need the new drop-in,
        as a virtual IP does, and a change that turns out to be bad must not reach it."""
        self._runner.prepare(task.host)
        if self._runner.has_problem(task.step):
            self._runner.watch([task], hold_s=delays.REPORT_S)  # It may be about to rejoin.
        if self._runner.has_problem(task.step):
            self.restart_broken(task)

    def restart_broken(self, task: Task) -> None:
        """It does no work, so nothing is lost. Only a paused group keeps a primary that fails."""
        for name in task.step.members:
            if self._gate.member(name).slots and self._gate.group(name[0]).HasField("pause"):
                self._confirm(task, name, "it is the primary of a paused group, and may be at work")
        if task.step.verb == "restart":
            self._runner.apply(task)
        self._runner.restart(task)

    def _confirm(self, task: Task, name: MemberName, downtime: str) -> None:
        if not self._yes:
            self._console.say(f"{'/'.join(name)}: {downtime}", err=True)
            self._console.confirm(f"Restart {task.step.unit.name} on {task.host.name} anyway?")

    def pending(self, step: UnitStep) -> list[tuple[MemberName, types_pb2.PendingSetting]]:
        """Those of an agent whose file was not changed are left to the operator."""
        names = step.members if step.action is UnitAction.RECONFIGURE else []
        return [(name, one) for name in names for one in self._gate.member(name).pending_settings]

    def must_restart(self, step: UnitStep) -> bool:
        """Whether the whole service must, and not only its program."""
        return step.action is UnitAction.RESTART or any(one.agent for _, one in self.pending(step))

    def restart_programs(self, tasks: list[Task]) -> None:
        """The cluster knows the order that a database's settings require."""

        def unknown() -> Iterator[str]:
            for _, step in tasks:
                for name in step.members if step.action is UnitAction.RECONFIGURE else ():
                    if not self._gate.member(name).HasField("restart_pending"):
                        yield f"{'/'.join(name)} has not reported whether it needs a restart"
                    appointments = self._gate.group(name[0]).appointments
                    if any(one.act == "restart" and one.begun for one in appointments):
                        yield f"{name[0]} is still being restarted"

        self._gate.wait(unknown)
        pending = [pair for task in tasks for pair in self.pending(task.step)]
        names = sorted({name for name, setting in pending if not setting.agent})
        for group in dict.fromkeys(group for group, _ in names):
            members = tuple(member for other, member in names if other == group)
            self._console.say(f"{group}: restarting the programs of {', '.join(members)}")
            self._cluster.restart_programs(group, members, yes=self._yes)
            self._gate.wait()

    def restart_agent(self, task: Task, untried: list[Task]) -> None:
        """A primary keeps its files until its successor works. `untried` are the standbys that have
        new files, but have not run the program with them."""
        self.hand_over(task, untried)
        if task.step.unit.sdk:
            self._restart_sdk_program(task)
            return
        if task.step.verb == "restart":
            self._runner.apply(task)
        self._runner.restart(task)
        self._runner.require([task], hold_s=delays.CHECKS_S)

    def hand_over(self, task: Task, untried: list[Task]) -> None:
        """Moves a member's role away before its restart, or asks whether to do without that."""
        if self._runner.owns(task.step):
            # A standby that was just restarted may not be promotable yet.
            self.await_successors({group for group, _ in task.step.members})
        if task.step.unit.sdk:
            self._hand_sdk_program_over(task, untried)
            return
        for name in task.step.members:
            for planned in self._plan_restart(*name):
                if planned.method == "switchover":
                    self._switch_over(task, name, untried)
            for planned in self._plan_restart(*name):
                if planned.downtime:
                    self._confirm(task, name, planned.downtime)

    def _hand_sdk_program_over(self, task: Task, untried: list[Task]) -> None:
        """The cluster plans no restart for it. With several slots, it hands over its share when it
        leaves."""
        gate, (name,) = self._gate, task.step.members
        gate.wait()
        if self._runner.owns(task.step):
            gate.wait(lambda: [gate.why_never_granted(name[0])])
            group = gate.group(name[0])
            others = (one for one in group.members if one.id != name[1] and one.state == "live")
            if all(one.ineligible or not may_own(one) for one in others):
                self._confirm(task, name, "no other member can take over")
            elif len(group.slots) == 1:
                self._switch_over(task, name, untried)
            elif is_held(group):
                self._confirm(task, name, "its slots do not move automatically")

    def _restart_sdk_program(self, task: Task) -> None:
        gate, (name,) = self._gate, task.step.members
        self._runner.apply(task)
        try:
            self._runner.restart(task)
            self._runner.require([task], hold_s=delays.CHECKS_S, exits_max=1)
        except NotHealthy as error:
            is_cause = gate.member_problem(name) or task.host.program_exits(task.step.unit)
            if not (gate.status and is_cause and (task.step.write or task.step.remove)):
                raise
            self._roll_back([task])
            result = f"The previous files are back on {task.host.name}."
            raise NotHealthy(f"{error.message}\n  {result}") from None

    def _switch_over(self, task: Task, name: MemberName, untried: list[Task]) -> None:
        gate, group = self._gate, name[0]
        slot = gate.member(name).slots[0]
        sessions = {one: gate.session(one) for _, step in untried for one in step.members}
        self._runner.say(task, f"switching {group} over")
        try:
            self._cluster.switch_over(group, slot)
        except CoordError as error:  # The new program may only be slow to start.
            if isinstance(error, Rejected) or not untried:
                raise

        def fails(other: Task) -> bool:
            unit, names = other.step.unit, other.step.members
            if any(gate.member(one).health == types_pb2.HEALTH_FAILED for one in names):
                return True
            rejoined = any(gate.session(one) not in (None, sessions[one]) for one in names)
            return unit.sdk and (rejoined or other.host.program_exits(unit) > 0)

        def failures() -> Iterator[str]:
            if slot in gate.member(name).slots:
                yield f"{group} is on {name[1]} again"
            yield from (
                f"the new version fails on {one.host.name}" for one in untried if fails(one)
            )

        # A primary with the old password is nothing to go back to, and other services are waiting.
        hold_s = 0 if group in self._runner.exempt else delays.CHECKS_S
        try:
            gate.wait(failures, hold_s=hold_s, hopeless=lambda: any(failures()))
        except NotHealthy as error:
            suspects = [
                other for other in untried if fails(other) or self._runner.has_problem(other.step)
            ]
            if not (untried and (suspects or any(failures()))) or gate.member(name).state != "live":
                raise  # The new version is not the cause, or the old primary cannot take over.
            suspect = (suspects or untried)[0]
            log = suspect.host.log(suspect.step.unit)
            self._roll_back(untried)
            result = "The previous files are back."
            if not all(step.write or step.remove for _, step in untried):
                # An earlier run has written them.
                result = "A standby still has the new files, so correct the directory soon."
            raise NotHealthy(f"{error.message}{log}\n  {result}") from None

    def _roll_back(self, tasks: list[Task]) -> None:
        """The member that has the role stops last, so that only the old primary can take it."""
        for task in sorted(tasks, key=lambda task: self._runner.owns(task.step)):
            self._runner.say(task, f"putting back the files of {task.step.unit.name}")
            task.host.systemctl("stop", task.step.unit)
        for task in tasks:
            task.host.undo(task.step)
            self._runner.restart(task)
        with suppress(NotHealthy):
            self._gate.wait(hold_s=delays.REPORT_S)

    def _plan_restart(self, group: str, member: str) -> list[types_pb2.RestartStep]:
        """What `coordctl restart` would do. Raises Conflict if the group cannot spare it."""
        request = admin_pb2.RestartGroupRequest(group=group, members=[member], dry_run=True)
        steps: list[types_pb2.RestartStep] = []

        def ask() -> Iterator[str]:
            try:
                steps[:] = self._gate.client().call(request, admin_pb2.RestartGroupResponse).steps
            except Unavailable as error:
                yield error.message

        self._gate.wait(ask)
        return steps

    def await_successors(self, groups: set[str]) -> None:
        timeout_s = min(
            SUCCESSOR_S * self._gate.timeout_factor, max(SUCCESSOR_S, self._gate.timeout_s)
        )
        with suppress(NotHealthy):  # A group's settings may rule out a successor.
            self._gate.wait(lambda: map(self._why_no_successor, groups), timeout_s=timeout_s)

    def _why_no_successor(self, group: str) -> str:
        members = self._gate.group(group).members
        standbys = [m for m in members if m.state == "live" and may_own(m) and not m.slots]
        ready = not standbys or any(not member.ineligible for member in standbys)
        return "" if ready else f"no standby of {group} can take over yet"
