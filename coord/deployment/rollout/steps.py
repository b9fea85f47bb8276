"""Deploys one unit at a time: the nodes, the cluster's settings, the agents, and the routers."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Any, NamedTuple

from coord.api.v1 import admin_pb2, types_pb2
from coord.config.diff import Action as ConfigAction
from coord.core.warnings import ReplicationCode
from coord.deployment.layout import APP_PASSWORD, LAST_PRIMARY_FILE, LOCAL, ServicePaths
from coord.deployment.planning.plan import Action, Step
from coord.deployment.remote.survey import MemberName
from coord.deployment.rollout.changes import HostChanges
from coord.deployment.rollout.gate import HealthGate, NotHealthy
from coord.deployment.rollout.interfaces import Cluster, Console
from coord.deployment.rollout.last_primary import has_lineage
from coord.errors import CoordError, Rejected, Unavailable
from coord.system.clock import monotonic_s, sleep

REPORT_S = 2.0
"""Until the leader has heard of a change in a node or a member."""
CHECKS_S = 5.0
"""Until a health check with the default settings has failed often enough to count."""
TLS_RELOAD_S = 11.0
"""Until agents and routers have noticed a new certificate file."""
SUCCESSOR_S = 30.0
EXITS_MAX = 3
"""The consecutive exits after which an SDK program counts as broken."""
PEM = b"-----BEGIN "


class Task(NamedTuple):
    host: HostChanges
    step: Step


class Rollout:
    def __init__(
        self,
        cluster: Cluster,
        console: Console,
        hosts: list[HostChanges],
        gate: HealthGate,
        *,
        yes: bool,
    ) -> None:
        """`yes` accepts a restart during which a group cannot serve."""
        self._cluster = cluster
        self._console = console
        self._hosts = hosts
        self._gate = gate
        self._yes = yes
        self._tasks = [Task(host, step) for host in hosts for step in host.plan.steps]
        self._with_new_password = {s.unit.group for _, s in self._tasks if _has_new_password(s)}
        """The databases whose application has got a new password."""
        self._exempt: set[str] = set()
        """The groups that may fail for lack of a new password, so that nothing waits for them."""

    def run(
        self, first_members: dict[str, str] | None = None, new_passwords: Iterable[str] = ()
    ) -> None:
        """Applies all steps, or raises CoordError. See last_primary.py for `first_members`.
        `new_passwords` are databases whose hosts may have got theirs in an earlier run."""
        self._with_new_password.update(new_passwords)
        self._exempt = {s.unit.group for _, s in self._tasks if self._gets_password(s)}
        # Where nothing runs yet, an installation can interrupt nothing.
        idle = [host for host in self._hosts if not any(step.running for step in host.plan.steps)]
        with ThreadPoolExecutor() as pool:
            list(pool.map(self._prepare, idle))
        self._exempt_broken_programs()
        self._trust_new_authorities()
        if not self._gate.status:
            self._renew_node_certificates()
        self._deploy_nodes()
        if any(one.action is ConfigAction.APPLY for one in self._cluster.compare_settings()):
            self._cluster.apply_settings()
        for stage in self._stages():
            agents = [task for task in stage if task.step.unit.kind == "agent"]
            services = dict.fromkeys(task.step.unit.instance for task in agents)
            mixed = {s.unit.group for _, s in agents if not self._needs_only_password(s)}
            only_password = self._exempt - mixed
            self._pass_password_on([one for one in agents if one.step.unit.group in only_password])
            for service in (one for one in services if one not in only_password):
                tasks = [task for task in agents if task.step.unit.instance == service]
                self._deploy_agents(tasks, (first_members or {}).get(service, ""))
            self._deploy_routers([task for task in stage if task.step.unit.kind == "router"])
        for host in self._hosts:
            self._prepare(host)
        self._retire_authorities()

    def _stages(self) -> list[list[Task]]:
        """A database that a program uses comes first, with its routers, because the program may
        need it in order to start. But a database's new password is needed most by its pooling
        routers and then by its programs, which cannot log in without it."""
        tasks = [*self._needed("agent"), *self._needed("router")]
        used = {name for _, step in self._tasks for name in step.unit.uses}

        def stage(task: Task) -> int:
            unit = task.step.unit
            if unit.group in self._with_new_password:
                pools = any(file.path.endswith("/users.txt") for file in task.step.write)
                return 0 if pools and unit.kind == "router" and task.step.verb == "update" else 2
            return 0 if unit.group in used else 1

        return [[task for task in tasks if stage(task) == number] for number in range(3)]

    def _deploy_routers(self, tasks: list[Task]) -> None:
        for task in sorted(tasks, key=lambda task: task.step.running):
            self._gate.wait()
            self._apply(task)
            if task.step.verb in ("start", "restart"):
                self._restart(task)
            task.host.finish(task.step)

    def _say(self, task: Task, text: str) -> None:
        self._console.say(f"{task.host.name}: {text}")

    def _needed(self, kind: str) -> list[Task]:
        return [task for task in self._tasks if task.step.unit.kind == kind and task.step.needed]

    def _protect_what_works(self) -> None:
        """The cluster may not have answered at the start, for example for expired certificates."""
        self._gate.begin(name for task in self._tasks for name in task.step.members)
        self._exempt_broken_programs()

    def _exempt_broken_programs(self) -> None:
        """Stops waiting for broken programs, which would hold up their own repair."""
        self._stop_protecting(self._exempt)
        for host, step in self._needed("agent"):
            is_awaited = step.running and step.unit.group not in self._exempt
            if is_awaited and host.program_exits(step.unit) >= EXITS_MAX:
                self._gate.members.difference_update(step.members)

    def _stop_protecting(self, groups: set[str]) -> None:
        gate = self._gate
        gate.members = {name for name in gate.members if name[0] not in groups}
        gate.groups = {name: slots for name, slots in gate.groups.items() if name not in groups}

    def _prepare(self, host: HostChanges) -> None:
        plan = host.plan
        if plan.packages:
            self._console.say(f"{host.name}: installing {', '.join(plan.packages)}")
            host.install_packages()
        host.mask_services()
        host.create_users()
        if plan.install:
            self._console.say(f"{host.name}: installing coord")
            host.install_coord()

    def _install_requirements(self, task: Task) -> None:
        if task.step.install_requirements:
            self._prepare(task.host)
            self._say(task, f"installing the requirements of {task.step.unit.instance}")
            task.host.install_requirements(task.step)

    def _apply(self, task: Task, *, check: bool = True) -> None:
        self._prepare(task.host)
        self._install_requirements(task)
        verb = "reloading" if task.step.verb == "reload" else "writing the files of"
        self._say(task, f"{verb} {task.step.unit.name}")
        task.host.apply(task.step, check=check)

    def _restart(self, *tasks: Task) -> None:
        for task in tasks:
            verb = "restarting" if task.step.running else "starting"
            self._say(task, f"{verb} {task.step.unit.name}")
        joining = [name for _, step in tasks if step.unit.sdk for name in step.members]
        if joining and self._gate.look():
            self._gate.note_restart(joining)
        _on_all_hosts(tasks, lambda task: task.host.restart(task.step))

    def _await(self, tasks: list[Task], **options: Any) -> None:
        """Passes the gate with these units, which have to work from now on."""
        gate = self._gate
        for _, step in tasks:
            gate.nodes |= {step.unit.instance} if step.unit.kind == "node" else set()
            gate.members.update(step.members)
        self._watch(tasks, **options)

    def _watch(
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
                if not unit.sdk or name not in self._gate.members:
                    continue
                exits[host] = host.program_exits(unit)
                if exits[host]:
                    yield f"the program of {unit.group} has ended on {host.name}"
                elif not self._gate.member(name).state:
                    yield f"the program on {host.name} must join $COORD_GROUP as $COORD_MEMBER"

        try:
            self._gate.wait(problems, hopeless=lambda: bool(failed()), **options)
        except NotHealthy as error:
            suspects = failed() or [task for task in tasks if self._has_problem(task.step)]
            log = suspects[0].host.log(suspects[0].step.unit) if suspects else ""
            raise NotHealthy(f"{error.message}{log}") from None

    def _has_problem(self, step: Step) -> bool:
        if step.unit.kind == "node":
            return bool(self._gate.node_problem(step.unit.instance))
        if any(map(self._gate.member_problem, step.members)):
            return True
        return any(
            host.program_exits(step.unit) >= EXITS_MAX for host, one in self._tasks if one is step
        )

    # ---- certificates ----

    def _trust_new_authorities(self) -> None:
        tasks = [(task, task.step.trust_first) for task in self._tasks if task.step.trust_first]
        for task, bundle in tasks:
            self._say(task, f"adding a CA for {task.step.unit.name}")
            task.host.replace_credentials(task.step, bundle)
        if tasks:
            only_nodes = all(task.step.unit.kind == "node" for task, _ in tasks)
            sleep(REPORT_S if only_nodes else TLS_RELOAD_S)
            self._protect_what_works()

    def _renew_node_certificates(self) -> None:
        """A node restarts only once the cluster has answered, which expired ones may prevent."""
        if [task for task in self._needed("node") if self._renew_before_restart(task)]:
            self._protect_what_works()

    def _renew_before_restart(self, task: Task) -> bool:
        """Returns whether the unit is to be restarted, and has got new certificates."""
        files = [file for file in task.step.write if file.content.startswith(PEM)]
        if not files or task.step.verb != "restart":
            return False
        self._say(task, f"renewing the certificate of {task.step.unit.name}")
        task.host.replace_credentials(task.step, *files)
        return True

    def _retire_authorities(self) -> None:
        tasks = [(task, task.step.trust_last) for task in self._tasks if task.step.trust_last]
        if tasks and any(task.step.unit.kind != "node" for task in self._tasks):
            sleep(TLS_RELOAD_S)
        for task, bundle in tasks:
            self._say(task, f"removing a CA for {task.step.unit.name}")
            task.host.replace_credentials(task.step, bundle)
            self._gate.wait(hold_s=REPORT_S if task.step.unit.kind == "node" else 0)

    # ---- nodes ----

    def _deploy_nodes(self) -> None:
        """A cluster without a majority is checked only when all of its nodes have had their turn.
        A node with a problem comes first, so that a change that broke it reaches no other."""
        gate, unchecked = self._gate, []

        def order(task: Task) -> tuple[bool, bool, bool]:
            node = gate.node(task.step.unit.instance)
            leads = node is not None and node.role == "leader"
            return task.step.running, not self._has_problem(task.step), leads

        for task in sorted(self._needed("node"), key=order):
            step = task.step
            if step.verb == "restart":
                self._restart_node(task)
            else:
                self._apply(task)
                if not step.running:
                    self._restart(task)
            if gate.nodes:
                self._await([task], hold_s=REPORT_S)
                task.host.finish(step)
            else:
                unchecked.append(task)
        self._await(unchecked)
        for host, step in unchecked:
            host.finish(step)

    def _restart_node(self, task: Task) -> None:
        gate, name = self._gate, task.step.unit.instance

        def wait_until_spare() -> bool:
            """False: the cluster has no majority to lose."""
            if not gate.nodes and gate.cluster_is_down():
                return False
            try:
                gate.wait(lambda: [gate.why_needed(name)])
            except NotHealthy as error:
                raise NotHealthy(
                    f"{task.step.unit.name} was not restarted: {error.message}\n  If the cluster "
                    f"cannot work until it is, stop that service by hand, and deploy again."
                ) from None
            return True

        wait_until_spare()
        self._apply(task)
        works = wait_until_spare()  # The installation has taken a while.
        since_s = monotonic_s()
        self._restart(task)
        if not works:
            return

        def not_back() -> Iterator[str]:
            node = gate.node(name)
            if node and node.uptime.ToMilliseconds() / 1000 > monotonic_s() - since_s:
                yield f"node {name} has not reported since its restart"

        self._await([task], also=not_back)
        if violations := self._cluster.violations(gate.client()):
            raise NotHealthy(f"{violations[0]}; see: coordctl verify")

    # ---- agents ----

    def _deploy_agents(self, tasks: list[Task], first: str) -> None:
        """Members with a problem come first, and the primary last. A group that does not serve is
        checked only when all have had their turn, because its primary may need a standby."""
        gate = self._gate
        self._exempt.discard(tasks[0].step.unit.group)
        for task in tasks:  # If that fails on one host, no other has changed its version.
            self._install_requirements(task)
        gate.wait()
        self._protect_what_works()
        reloaded = self._repair_logins(tasks)
        tasks.sort(key=lambda task: (not self._has_problem(task.step), self._owns(task.step)))
        starts = any(not task.step.running for task in tasks)
        returns = bool(first) and not has_lineage(gate, tasks[0].step.unit.group)
        if returns:
            tasks.sort(key=lambda task: task.step.unit.member != first)
        for task in tasks:
            step = task.step
            if returns and step.unit.member != first:
                self._await_lineage(step.unit.group, first, tasks)
            if step.verb == "restart":
                self._prepare_restart(task)
            else:
                if task not in reloaded:
                    self._apply(task)
                if not step.running:
                    self._restart(task)
                elif step.action:
                    self._watch([task], hold_s=CHECKS_S if step.write else REPORT_S)
                    # With an SDK, it may need its new endpoints to find the cluster.
                    absent = step.unit.sdk and not any(map(gate.session, step.members))
                    if absent or (self._has_problem(step) and self._pending(step)):
                        self._restart_broken(task)
            if any(group in gate.groups for group, _ in step.members):
                self._await([task])
        groups = {task.step.unit.group for task in tasks if task.step.unit.group}
        hold_s = REPORT_S if starts else 0
        self._await(tasks, also=lambda: map(gate.why_no_primary, groups), hold_s=hold_s)
        self._protect_what_works()

        self._restart_programs(tasks)
        while waiting := [task for task in tasks if self._must_restart(task.step)]:
            changed = [
                task for task in tasks if task not in waiting and task.step.unit.idle_standbys
            ]
            self._restart_agent(min(waiting, key=lambda task: self._owns(task.step)), changed)
        for host, step in tasks:
            host.finish(step)
        self._await_successors(groups)

    def _password_files(self, step: Step) -> set[str]:
        stems = (name + suffix for name in self._with_new_password for suffix in ("", LOCAL))
        return set(map(ServicePaths(step.unit.group).database_file, stems))

    def _gets_password(self, step: Step) -> bool:
        """Whether a running program is not known to work with a new password."""
        return step.running and bool(self._password_files(step) & _changed_paths(step))

    def _needs_only_password(self, step: Step) -> bool:
        """Whether none of a program's files change but those with a new password."""
        is_only_change = not (step.remove or step.install_requirements)
        return is_only_change and _changed_paths(step) <= self._password_files(step)

    def _pass_password_on(self, tasks: list[Task]) -> None:
        """Restarts the programs that need nothing but a new password. Each may fail until then, so
        no service waits for another, and one that fails keeps no other from its restart. Members
        that do no work restart together, and primaries hand over before any of them restarts."""
        if not tasks:
            return
        gate, groups = self._gate, {step.unit.group for _, step in tasks}
        self._stop_protecting({s.unit.group for _, s in self._tasks if not s.unit.database})
        gate.wait()
        waiting = [t for t in tasks if t.step.verb != "reload" or self._has_problem(t.step)]
        # No other agent could reject files that it has accepted with the old password.
        upgraded = [host for host in self._hosts if host.plan.install]
        failures: list[CoordError] = []

        def is_at_work(task: Task) -> bool:
            is_idle = task.step.unit.idle_standbys and not self._owns(task.step)
            return task.step.running and not is_idle and not self._has_problem(task.step)

        def obstacles(task: Task) -> list[str]:
            """A member at work stops only when those that were restarted work."""
            done = (name for one in tasks if one not in waiting for name in one.step.members)
            own = (name for name in done if name[0] == task.step.unit.group)
            return [*filter(None, map(gate.member_problem, own))] if is_at_work(task) else []

        def can_stop(task: Task) -> bool:
            try:
                self._hand_over(task, [])
            except CoordError as error:
                if not gate.look() or (is_at_work(task) and self._owns(task.step)):
                    failures.append(error)
                    return False
            return True

        while waiting:
            self._watch(
                [task for task in tasks if task not in waiting],
                also=lambda: obstacles(waiting[0]) if all(map(obstacles, waiting)) else [],
            )
            ready = [task for task in waiting if not obstacles(task)]
            idle = [task for task in ready if not is_at_work(task)]
            ready.sort(key=lambda task: not self._owns(task.step))
            # Otherwise one member of each service, which is its primary only if no other is left.
            chosen = idle or [*{task.step.unit.group: task for task in ready}.values()]
            waiting[:] = [task for task in waiting if task not in chosen]
            stopping = idle or [*filter(can_stop, chosen)]
            _on_all_hosts(stopping, lambda task: self._apply(task, check=task.host in upgraded))
            self._restart(*stopping)
        if failures:
            raise failures[0]
        self._await(tasks, also=lambda: map(gate.why_no_primary, groups), hold_s=CHECKS_S)
        for host, step in tasks:
            host.finish(step)
        self._exempt -= groups
        self._protect_what_works()

    def _await_lineage(self, group: str, first: str, tasks: list[Task]) -> None:
        problem = f"{first} has the newest data of {group}, and must become its primary first"
        if not (own := [task for task in tasks if task.step.unit.member == first]):
            raise NotHealthy(
                f"{problem}. Deploy it there too, or give up those data by deleting "
                f"services/{group}/{LAST_PRIMARY_FILE}"
            )
        self._watch(own, also=lambda: [] if has_lineage(self._gate, group) else [problem])

    def _repair_logins(self, tasks: list[Task]) -> list[Task]:
        """Agents that cannot log in get their files at once, because no standby could pass the
        gate before its primary has a valid certificate. Returns the tasks that were applied."""
        reloaded = []
        for task in sorted(tasks, key=lambda task: not self._owns(task.step)):
            members = map(self._gate.member, task.step.members)
            codes = {one.code for member in members for one in member.warning_details}
            if ReplicationCode.AGENT_LOGIN_FAILS.name not in codes:
                continue
            if task.step.verb == "reload":
                self._apply(task)
                reloaded.append(task)
            else:
                self._renew_before_restart(task)
        return reloaded

    def _prepare_restart(self, task: Task) -> None:
        """An agent that works keeps its files until its restart: they may need the new drop-in,
        as a virtual IP does, and a change that turns out to be bad must not reach it."""
        self._prepare(task.host)
        if self._has_problem(task.step):
            self._watch([task], hold_s=REPORT_S)  # It may be about to rejoin.
        if self._has_problem(task.step):
            self._restart_broken(task)

    def _restart_broken(self, task: Task) -> None:
        """It does no work, so nothing is lost. Only a paused group keeps a primary that fails."""
        for name in task.step.members:
            if self._gate.member(name).slots and self._gate.group(name[0]).HasField("pause"):
                self._confirm(task, name, "it is the primary of a paused group, and may be at work")
        if task.step.verb == "restart":
            self._apply(task)
        self._restart(task)

    def _confirm(self, task: Task, name: MemberName, downtime: str) -> None:
        if not self._yes:
            self._console.say(f"{'/'.join(name)}: {downtime}", err=True)
            self._console.confirm(f"Restart {task.step.unit.name} on {task.host.name} anyway?")

    def _owns(self, step: Step) -> bool:
        return any(self._gate.member(name).slots for name in step.members)

    def _pending(self, step: Step) -> list[tuple[MemberName, types_pb2.PendingSetting]]:
        """Those of an agent whose file was not changed are left to the operator."""
        names = step.members if step.action is Action.RECONFIGURE else []
        return [(name, one) for name in names for one in self._gate.member(name).pending_settings]

    def _must_restart(self, step: Step) -> bool:
        """Whether the whole service must, and not only its program."""
        return step.action is Action.RESTART or any(one.agent for _, one in self._pending(step))

    def _restart_programs(self, tasks: list[Task]) -> None:
        """The cluster knows the order that a database's settings require."""

        def unknown() -> Iterator[str]:
            for _, step in tasks:
                for name in step.members if step.action is Action.RECONFIGURE else ():
                    if not self._gate.member(name).HasField("restart_pending"):
                        yield f"{'/'.join(name)} has not reported whether it needs a restart"
                    appointments = self._gate.group(name[0]).appointments
                    if any(one.act == "restart" and one.begun for one in appointments):
                        yield f"{name[0]} is still being restarted"

        self._gate.wait(unknown)
        pending = [pair for task in tasks for pair in self._pending(task.step)]
        names = sorted({name for name, setting in pending if not setting.agent})
        for group in dict.fromkeys(group for group, _ in names):
            members = tuple(member for other, member in names if other == group)
            self._console.say(f"{group}: restarting the programs of {', '.join(members)}")
            self._cluster.restart_programs(group, members, yes=self._yes)
            self._gate.wait()

    def _restart_agent(self, task: Task, untried: list[Task]) -> None:
        """A primary keeps its files until its successor works. `untried` are the standbys that have
        new files, but have not run the program with them."""
        self._hand_over(task, untried)
        if task.step.unit.sdk:
            self._restart_sdk_program(task)
            return
        if task.step.verb == "restart":
            self._apply(task)
        self._restart(task)
        self._await([task], hold_s=CHECKS_S)

    def _hand_over(self, task: Task, untried: list[Task]) -> None:
        """Moves a member's role away before its restart, or asks whether to do without that."""
        if self._owns(task.step):  # A standby that was just restarted may not be promotable yet.
            self._await_successors({group for group, _ in task.step.members})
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
        if self._owns(task.step):
            gate.wait(lambda: [gate.why_never_granted(name[0])])
            group = gate.group(name[0])
            others = (one for one in group.members if one.id != name[1] and one.state == "live")
            if all(one.ineligible or one.nofailover or one.drained for one in others):
                self._confirm(task, name, "no other member can take over")
            elif len(group.slots) == 1:
                self._switch_over(task, name, untried)
            elif group.HasField("pause") or group.spec.failover == types_pb2.FAILOVER_MODE_MANUAL:
                self._confirm(task, name, "its slots do not move automatically")

    def _restart_sdk_program(self, task: Task) -> None:
        gate, (name,) = self._gate, task.step.members
        self._apply(task)
        try:
            self._restart(task)
            self._await([task], hold_s=CHECKS_S, exits_max=1)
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
        self._say(task, f"switching {group} over")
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
        hold_s = 0 if group in self._exempt else CHECKS_S
        try:
            gate.wait(failures, hold_s=hold_s, hopeless=lambda: any(failures()))
        except NotHealthy as error:
            suspects = [other for other in untried if fails(other) or self._has_problem(other.step)]
            if not (untried and (suspects or any(failures()))) or gate.member(name).state != "live":
                raise  # The new version is not the cause, or the old primary cannot take over.
            suspect = (suspects or untried)[0]
            log = suspect.host.log(suspect.step.unit)
            self._roll_back(untried)
            result = "The previous files are back."
            if not all(
                step.write or step.remove for _, step in untried
            ):  # An earlier run did that.
                result = "A standby still has the new files, so correct the directory soon."
            raise NotHealthy(f"{error.message}{log}\n  {result}") from None

    def _roll_back(self, tasks: list[Task]) -> None:
        """The member that has the role stops last, so that only the old primary can take it."""
        for task in sorted(tasks, key=lambda task: self._owns(task.step)):
            self._say(task, f"putting back the files of {task.step.unit.name}")
            task.host.systemctl("stop", task.step.unit)
        for task in tasks:
            task.host.undo(task.step)
            self._restart(task)
        with suppress(NotHealthy):
            self._gate.wait(hold_s=REPORT_S)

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

    def _await_successors(self, groups: set[str]) -> None:
        timeout_s = min(
            SUCCESSOR_S * self._gate.timeout_factor, max(SUCCESSOR_S, self._gate.timeout_s)
        )
        with suppress(NotHealthy):  # A group's settings may rule out a successor.
            self._gate.wait(lambda: map(self._why_no_successor, groups), timeout_s=timeout_s)

    def _why_no_successor(self, group: str) -> str:
        members = self._gate.group(group).members
        standbys = [
            m for m in members if m.state == "live" and not (m.slots or m.nofailover or m.drained)
        ]
        ready = not standbys or any(not member.ineligible for member in standbys)
        return "" if ready else f"no standby of {group} can take over yet"


def _on_all_hosts(tasks: Sequence[Task], action: Callable[[Task], None]) -> None:
    """The hosts work at the same time, and each takes its tasks in order."""

    def work(host: HostChanges) -> None:
        for task in tasks:
            if task.host is host:
                action(task)

    with ThreadPoolExecutor() as pool:
        list(pool.map(work, dict.fromkeys(task.host for task in tasks)))


def _changed_paths(step: Step) -> set[str]:
    """Also those that an interrupted run has written."""
    return {*(file.path for file in step.write), *step.unfinished}


def _has_new_password(step: Step) -> bool:
    """Whether it writes the application's password, which its database accepts already."""
    return step.running and any(file.path.endswith(f"/{APP_PASSWORD}") for file in step.write)
