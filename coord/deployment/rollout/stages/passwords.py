"""Gives the running programs the new password of a database's application."""

from collections.abc import Iterable

from coord.deployment.layout import APP_PASSWORD, LOCAL, ServicePaths
from coord.deployment.planning.plan import UnitStep
from coord.deployment.rollout.stages import delays
from coord.deployment.rollout.stages.restarts import AgentRestarts
from coord.deployment.rollout.stages.tasks import Task, TaskRunner, finish, on_all_hosts
from coord.errors import CoordError


class NewPasswords:
    def __init__(self, runner: TaskRunner, restarts: AgentRestarts, earlier: Iterable[str]) -> None:
        """`earlier` are databases whose hosts may have got their password in an earlier run."""
        self._runner, self._restarts = runner, restarts
        written = {step.unit.group for _, step in runner.tasks if _has_new_password(step)}
        self.databases = written.union(earlier)
        """Those whose application has got a new password."""

    def _password_files(self, step: UnitStep) -> set[str]:
        stems = (name + suffix for name in self.databases for suffix in ("", LOCAL))
        return set(map(ServicePaths(step.unit.group).database_file, stems))

    def gets_password(self, step: UnitStep) -> bool:
        """Whether a running program is not known to work with a new password."""
        return step.running and bool(self._password_files(step) & _changed_paths(step))

    def needs_only_password(self, step: UnitStep) -> bool:
        """Whether none of a program's files change but those with a new password."""
        is_only_change = not (step.remove or step.install_requirements)
        return is_only_change and _changed_paths(step) <= self._password_files(step)

    def pass_on(self, tasks: list[Task]) -> None:
        """Restarts the programs that need nothing but a new password. Each may fail until then, so
        no service waits for another, and one that fails keeps no other from its restart. Members
        that do no work restart together, and primaries hand over before any of them restarts."""
        if not tasks:
            return
        runner = self._runner
        gate, groups = runner.gate, {step.unit.group for _, step in tasks}
        runner.stop_protecting({s.unit.group for _, s in runner.tasks if not s.unit.database})
        gate.wait()
        waiting = [t for t in tasks if t.step.verb != "reload" or runner.has_problem(t.step)]
        # No other agent could reject files that it has accepted with the old password.
        upgraded = [host for host in runner.hosts if host.plan.install]
        failures: list[CoordError] = []

        def is_at_work(task: Task) -> bool:
            is_idle = task.step.unit.idle_standbys and not runner.owns(task.step)
            return task.step.running and not is_idle and not runner.has_problem(task.step)

        def obstacles(task: Task) -> list[str]:
            """A member at work stops only when those that were restarted work."""
            done = (name for one in tasks if one not in waiting for name in one.step.members)
            own = (name for name in done if name[0] == task.step.unit.group)
            return [*filter(None, map(gate.member_problem, own))] if is_at_work(task) else []

        def can_stop(task: Task) -> bool:
            try:
                self._restarts.hand_over(task, [])
            except CoordError as error:
                if not gate.look() or (is_at_work(task) and runner.owns(task.step)):
                    failures.append(error)
                    return False
            return True

        while waiting:
            runner.watch(
                [task for task in tasks if task not in waiting],
                also=lambda: obstacles(waiting[0]) if all(map(obstacles, waiting)) else [],
            )
            ready = [task for task in waiting if not obstacles(task)]
            idle = [task for task in ready if not is_at_work(task)]
            ready.sort(key=lambda task: not runner.owns(task.step))
            # Otherwise one member of each service, which is its primary only if no other is left.
            chosen = idle or [*{task.step.unit.group: task for task in ready}.values()]
            waiting[:] = [task for task in waiting if task not in chosen]
            stopping = idle or [*filter(can_stop, chosen)]
            on_all_hosts(stopping, lambda task: runner.apply(task, check=task.host in upgraded))
            runner.restart(*stopping)
        if failures:
            raise failures[0]
        runner.require(tasks, also=lambda: map(gate.why_no_primary, groups), hold_s=delays.CHECKS_S)
        finish(tasks)
        runner.exempt -= groups
        runner.protect_what_works()


def _changed_paths(step: UnitStep) -> set[str]:
    """Also those that an interrupted run has written."""
    return {*(file.path for file in step.write), *step.unfinished}


def _has_new_password(step: UnitStep) -> bool:
    """Whether it writes the application's password, which its database accepts already."""
    return step.running and any(file.path.endswith(f"/{APP_PASSWORD}") for file in step.write)
