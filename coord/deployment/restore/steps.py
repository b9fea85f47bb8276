"""The changes of a restore on the hosts, once the old nodes are stopped."""

from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from itertools import pairwise

from coord.core.warnings import GroupCode
from coord.deployment.model import Host
from coord.deployment.planning.plan import UnitAction
from coord.deployment.rollout.gate import NotHealthy
from coord.deployment.rollout.stages.certificates import trust_new_authorities
from coord.deployment.rollout.stages.delays import REPORT_S
from coord.deployment.rollout.stages.tasks import Task, TaskRunner, finish

FOLLOW_S = 8.0
"""How long routers and programs get to join, once the old leases have expired."""


class RestoreRollout:
    """A rollout that waits for no service, because a database serves only once an operator names
    its primary. The services' steps stay on the hosts' record for the next deployment."""

    def __init__(self, runner: TaskRunner) -> None:
        self._runner, self._gate = runner, runner.gate

    def write_nodes(self, write_data: Callable[[Host], None]) -> None:
        """Installs the nodes disabled, so that no reboot starts one before all have data."""
        self._runner.prepare_at_once(self._runner.hosts)
        trust_new_authorities(self._runner)
        for task in self._stopped("node"):
            task.step.enable = False
            self._runner.apply(task)
            write_data(task.host.plan.host)

    def start_nodes(self) -> None:
        for task in (tasks := self._stopped("node")):
            task.host.systemctl("enable", task.step.unit)
            self._runner.restart(task)
        self._runner.require(tasks)
        finish(tasks)

    def start_services(self, except_groups: Collection[str]) -> None:
        """Starts the services, and reloads surviving agents for the new addresses."""
        for task in (*self._runner.needed("agent"), *self._stopped("router")):
            step = task.step
            if step.verb == "reload" and not self._runner.owns(step):
                self._runner.apply(task)
            elif not step.running and step.unit.group not in except_groups:
                self._runner.apply(task)
                self._runner.restart(task)

    def await_old_leases(self) -> None:
        def waits() -> Iterator[str]:
            codes = {one.code for group in self._gate.last.groups for one in group.warning_details}
            if GroupCode.OLD_LEASES_WAIT.name in codes:
                yield "the old cluster's leases must expire"

        self._gate.wait(waits, hold_s=REPORT_S)

    def mark_those_behind(self) -> list[dict[str, str]]:
        """The running routers and programs with an SDK that have not joined the new cluster. They
        read their endpoints only at their start, so the next deployment restarts them."""

        def behind() -> list[Task]:
            return [
                task for task in self._runner.tasks if task.step.running and self._is_absent(task)
            ]

        with suppress(NotHealthy):
            self._gate.wait(
                lambda: [f"{step.unit.name} has not joined" for _, step in behind()],
                timeout_s=FOLLOW_S * self._gate.timeout_factor,
            )
        self._gate.wait()
        for host, step in (tasks := behind()):
            host.set_pending(step, UnitAction.RESTART)
        return [{"host": host.name, "unit": step.unit.name} for host, step in tasks]

    def _is_absent(self, task: Task) -> bool:
        unit = task.step.unit
        if unit.kind != "router":
            return unit.sdk and not self._gate.session((unit.group, unit.member))
        words = " ".join(unit.options).replace("=", " ").split()
        if (own := dict(pairwise(words)).get("--id")) is None:
            return task.step.verb == "restart"
        return all(router.id != own for router in self._gate.group(unit.group).routers)

    def _stopped(self, kind: str) -> list[Task]:
        return [task for task in self._runner.needed(kind) if not task.step.running]
