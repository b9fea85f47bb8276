"""Changes a unit on its host, and waits until it works."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any, NamedTuple

from coord.deployment.planning.plan import UnitStep
from coord.deployment.rollout.changes import HostChanges
from coord.deployment.rollout.gate import HealthGate, NotHealthy
from coord.deployment.rollout.interfaces import Terminal

EXITS_MAX = 3
"""The consecutive exits after which an SDK program counts as broken."""


class Task(NamedTuple):
    host: HostChanges
    step: UnitStep


class TaskRunner:
    def __init__(self, console: Terminal, hosts: list[HostChanges], gate: HealthGate) -> None:
        self.console, self.hosts, self.gate = console, hosts, gate
        self.tasks = [Task(host, step) for host in hosts for step in host.plan.steps]
        self.exempt: set[str] = set()
        """The groups that may fail for lack of a new password, so that nothing waits for them."""

    def say(self, task: Task, text: str) -> None:
        self.console.say(f"{task.host.name}: {text}")

    def needed(self, kind: str) -> list[Task]:
        return [task for task in self.tasks if task.step.unit.kind == kind and task.step.needed]

    def protect_what_works(self) -> None:
        """The cluster may not have answered at the start, for example for expired certificates."""
        self.gate.begin(name for task in self.tasks for name in task.step.members)
        self.exempt_broken_programs()

    def exempt_broken_programs(self) -> None:
        """Stops waiting for broken programs, which would hold up their own repair."""
        self.stop_protecting(self.exempt)
        for host, step in self.needed("agent"):
            is_awaited = step.running and step.unit.group not in self.exempt
            if is_awaited and host.program_exits(step.unit) >= EXITS_MAX:
                self.gate.members.difference_update(step.members)

    def stop_protecting(self, groups: set[str]) -> None:
        gate = self.gate
        gate.members = {name for name in gate.members if name[0] not in groups}
        gate.groups = {name: slots for name, slots in gate.groups.items() if name not in groups}

    def prepare(self, host: HostChanges) -> None:
        plan = host.plan
        if plan.packages:
            self.console.say(f"{host.name}: installing {', '.join(plan.packages)}")
            host.install_packages()
        host.mask_services()
        host.create_users()
        if plan.install:
            self.console.say(f"{host.name}: installing coord")
            host.install_coord()

    def prepare_at_once(self, hosts: list[HostChanges]) -> None:
        with ThreadPoolExecutor() as pool:
            list(pool.map(self.prepare, hosts))

    def install_requirements(self, task: Task) -> None:
        if task.step.install_requirements:
            self.prepare(task.host)
            self.say(task, f"installing the requirements of {task.step.unit.instance}")
            task.host.install_requirements(task.step)

    def apply(self, task: Task, *, check: bool = True) -> None:
        self.prepare(task.host)
        self.install_requirements(task)
        verb = "reloading" if task.step.verb == "reload" else "writing the files of"
        self.say(task, f"{verb} {task.step.unit.name}")
        task.host.apply(task.step, check=check)

    def restart(self, *tasks: Task) -> None:
        for task in tasks:
            verb = "restarting" if task.step.running else "starting"
            self.say(task, f"{verb} {task.step.unit.name}")
        joining = [name for _, step in tasks if step.unit.sdk for name in step.members]
        if joining and self.gate.look():
            self.gate.note_restart(joining)
        on_all_hosts(tasks, lambda task: task.host.restart(task.step))

    def require(self, tasks: list[Task], **options: Any) -> None:
        """Passes the gate with these units, which have to work from now on."""
        gate = self.gate
        for _, step in tasks:
            gate.nodes |= {step.unit.instance} if step.unit.kind == "node" else set()
            gate.members.update(step.members)
        self.watch(tasks, **options)

    def watch(
        self,
        tasks: list[Task],
        also: Callable[[], Iterable[str]] = tuple,
        exits_max: int = EXITS_MAX,
        **options: Any,
    ) -> None:
        """Passes the gate, or raises NotHealthy with the log of the unit that does not work."""

        exits: dict[HostChanges, int] = {}

        def failed() -> list[Task]:
            return [
                task
                for task in tasks
                if exits.get(task.host, 0) >= exits_max or task.host.has_failed(task.step.unit)
            ]

        def problems() -> Iterator[str]:
            yield from also()
            for host, step in tasks:
                unit = step.unit
                name = unit.group, unit.member
                if not unit.sdk or name not in self.gate.members:
                    continue
                exits[host] = host.program_exits(unit)
                if exits[host]:
                    yield f"the program of {unit.group} has ended on {host.name}"
                elif not self.gate.member(name).state:
                    yield f"the program on {host.name} must join $COORD_GROUP as $COORD_MEMBER"

        try:
            self.gate.wait(problems, hopeless=lambda: bool(failed()), **options)
        except NotHealthy as error:
            suspects = failed() or [task for task in tasks if self.has_problem(task.step)]
            log = suspects[0].host.log(suspects[0].step.unit) if suspects else ""
            raise NotHealthy(f"{error.message}{log}") from None

    def has_problem(self, step: UnitStep) -> bool:
        if step.unit.kind == "node":
            return bool(self.gate.node_problem(step.unit.instance))
        if any(map(self.gate.member_problem, step.members)):
            return True
        return any(
            host.program_exits(step.unit) >= EXITS_MAX for host, one in self.tasks if one is step
        )

    def owns(self, step: UnitStep) -> bool:
        return any(self.gate.member(name).slots for name in step.members)


def finish(tasks: list[Task]) -> None:
    for host, step in tasks:
        host.finish(step)


def on_all_hosts(tasks: Sequence[Task], action: Callable[[Task], None]) -> None:
    """The hosts work at the same time, and each takes its tasks in order."""

    def work(host: HostChanges) -> None:
        for task in tasks:
            if task.host is host:
                action(task)

    with ThreadPoolExecutor() as pool:
        list(pool.map(work, dict.fromkeys(task.host for task in tasks)))
