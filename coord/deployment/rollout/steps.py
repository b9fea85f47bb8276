"""Deploys one unit at a time: the nodes, the cluster's settings, the agents, and the routers."""

from collections.abc import Iterable

from coord.config.diff import Action
from coord.core.warnings import ReplicationCode
from coord.deployment.layout import LAST_PRIMARY_FILE
from coord.deployment.rollout.gate import NotHealthy
from coord.deployment.rollout.interfaces import RunningCluster
from coord.deployment.rollout.last_primary import has_lineage
from coord.deployment.rollout.stages import certificates, delays
from coord.deployment.rollout.stages.nodes import deploy_nodes
from coord.deployment.rollout.stages.passwords import NewPasswords
from coord.deployment.rollout.stages.restarts import AgentRestarts
from coord.deployment.rollout.stages.tasks import Task, TaskRunner, finish


class Rollout:
    def __init__(
        self,
        runner: TaskRunner,
        cluster: RunningCluster,
        new_passwords: Iterable[str] = (),
        *,
        yes: bool,
    ) -> None:
        self._runner, self._gate, self._cluster = runner, runner.gate, cluster
        self._restarts = AgentRestarts(runner, cluster, yes=yes)
        self._passwords = NewPasswords(runner, self._restarts, new_passwords)

    def run(self, first_members: dict[str, str] | None = None) -> None:
        """Applies all steps, or raises CoordError. See last_primary.py for `first_members`."""
        runner, passwords = self._runner, self._passwords
        runner.exempt.update(s.unit.group for _, s in runner.tasks if passwords.gets_password(s))
        # Where nothing runs yet, an installation can interrupt nothing.
        idle = [host for host in runner.hosts if not any(step.running for step in host.plan.steps)]
        runner.prepare_at_once(idle)
        runner.exempt_broken_programs()
        certificates.trust_new_authorities(runner)
        if not self._gate.status:
            certificates.renew_node_certificates(runner)
        deploy_nodes(runner)
        if any(one.action is Action.APPLY for one in self._cluster.compare_settings()):
            self._cluster.apply_settings()
        for batch in self._batches():
            agents = [task for task in batch if task.step.unit.kind == "agent"]
            services = dict.fromkeys(task.step.unit.instance for task in agents)
            mixed = {s.unit.group for _, s in agents if not passwords.needs_only_password(s)}
            only_password = runner.exempt - mixed
            passwords.pass_on([one for one in agents if one.step.unit.group in only_password])
            for service in (one for one in services if one not in only_password):
                tasks = [task for task in agents if task.step.unit.instance == service]
                self._deploy_agents(tasks, (first_members or {}).get(service, ""))
            self._deploy_routers([task for task in batch if task.step.unit.kind == "router"])
        for host in runner.hosts:
            runner.prepare(host)
        certificates.retire_authorities(runner)

    def _batches(self) -> list[list[Task]]:
        """A database that a program uses comes first, with its routers, because the program may
        need it in order to start. But a database's new password is needed most by its pooling
        routers and then by its programs, which cannot log in without it."""
        tasks = [*self._runner.needed("agent"), *self._runner.needed("router")]
        used = {name for _, step in self._runner.tasks for name in step.unit.uses}

        def batch(task: Task) -> int:
            unit = task.step.unit
            if unit.group in self._passwords.databases:
                pools = any(file.path.endswith("/users.txt") for file in task.step.write)
                return 0 if pools and unit.kind == "router" and task.step.verb == "update" else 2
            return 0 if unit.group in used else 1

        return [[task for task in tasks if batch(task) == number] for number in range(3)]

    def _deploy_routers(self, tasks: list[Task]) -> None:
        for task in sorted(tasks, key=lambda task: task.step.running):
            self._gate.wait()
            self._runner.apply(task)
            if task.step.verb in ("start", "restart"):
                self._runner.restart(task)
            task.host.finish(task.step)

    def _deploy_agents(self, tasks: list[Task], first: str) -> None:
        """Members with a problem come first, and the primary last. A group that does not serve is
        checked only when all have had their turn, because its primary may need a standby."""
        gate, runner, restarts = self._gate, self._runner, self._restarts
        runner.exempt.discard(tasks[0].step.unit.group)
        for task in tasks:  # If that fails on one host, no other has changed its version.
            runner.install_requirements(task)
        gate.wait()
        runner.protect_what_works()
        reloaded = self._repair_logins(tasks)
        tasks.sort(key=lambda task: (not runner.has_problem(task.step), runner.owns(task.step)))
        starts = any(not task.step.running for task in tasks)
        returns = bool(first) and not has_lineage(gate, tasks[0].step.unit.group)
        if returns:
            tasks.sort(key=lambda task: task.step.unit.member != first)
        for task in tasks:
            step = task.step
            if returns and step.unit.member != first:
                self._await_lineage(step.unit.group, first, tasks)
            if step.verb == "restart":
                restarts.prepare(task)
            else:
                if task not in reloaded:
                    runner.apply(task)
                if not step.running:
                    runner.restart(task)
                elif step.action:
                    runner.watch([task], hold_s=delays.CHECKS_S if step.write else delays.REPORT_S)
                    # With an SDK, it may need its new endpoints to find the cluster.
                    absent = step.unit.sdk and not any(map(gate.session, step.members))
                    if absent or (runner.has_problem(step) and restarts.pending(step)):
                        restarts.restart_broken(task)
            if any(group in gate.groups for group, _ in step.members):
                runner.require([task])
        groups = {task.step.unit.group for task in tasks if task.step.unit.group}
        hold_s = delays.REPORT_S if starts else 0
        runner.require(tasks, also=lambda: map(gate.why_no_primary, groups), hold_s=hold_s)
        runner.protect_what_works()

        restarts.restart_programs(tasks)
        while waiting := [task for task in tasks if restarts.must_restart(task.step)]:
            changed = [
                task for task in tasks if task not in waiting and task.step.unit.idle_standbys
            ]
            restarts.restart_agent(min(waiting, key=lambda task: runner.owns(task.step)), changed)
        finish(tasks)
        restarts.await_successors(groups)

    def _await_lineage(self, group: str, first: str, tasks: list[Task]) -> None:
        problem = f"{first} has the newest data of {group}, and must become its primary first"
        if not (own := [task for task in tasks if task.step.unit.member == first]):
            raise NotHealthy(
                f"{problem}. Deploy it there too, or give up those data by deleting "
                f"services/{group}/{LAST_PRIMARY_FILE}"
            )
        self._runner.watch(own, also=lambda: [] if has_lineage(self._gate, group) else [problem])

    def _repair_logins(self, tasks: list[Task]) -> list[Task]:
        """Agents that cannot log in get their files at once, because no standby could pass the
        gate before its primary has a valid certificate. Returns the tasks that were applied."""
        reloaded = []
        for task in sorted(tasks, key=lambda task: not self._runner.owns(task.step)):
            members = map(self._gate.member, task.step.members)
            codes = {one.code for member in members for one in member.warning_details}
            if ReplicationCode.AGENT_LOGIN_FAILS.name not in codes:
                continue
            if task.step.verb == "reload":
                self._runner.apply(task)
                reloaded.append(task)
            else:
                certificates.renew_before_restart(self._runner, task)
        return reloaded
