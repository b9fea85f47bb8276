"""One run of `coordctl remove-host`.

The order makes every interruption safe: move the primaries; stop the host's services, or lock a
lost one out of its databases; remove its members and its node; clear the host; and only then change
the directory and deploy it. Each step looks at what is left to do, so a second run continues the
first.
"""

from collections.abc import Iterator
from contextlib import closing, suppress
from typing import Any

from coord.api.v1 import admin_pb2, types_pb2
from coord.config.document import read_file
from coord.config.load import read_toml
from coord.deployment.directory.agent_file import AgentFile
from coord.deployment.directory.edits import all_or_nothing
from coord.deployment.editing import host_removal
from coord.deployment.editing.recovery import recorded_name
from coord.deployment.editing.service_removal import UNDEPLOYED
from coord.deployment.layout import AGENT_FILE, DATABASES, DEPLOY_FILE
from coord.deployment.model import Host, Unit
from coord.deployment.planning.plan import check_cluster
from coord.deployment.remote.ports import OPEN
from coord.deployment.remote.survey import CLUSTER_FILE, MemberName, Survey
from coord.deployment.rollout import removal
from coord.deployment.rollout.agents_password import databases_of, lock_out
from coord.deployment.rollout.former_members import why_data_needed
from coord.deployment.rollout.gate import HealthGate, new_request_id
from coord.deployment.rollout.lost_hosts import LostHosts, find_lost, move_node_data_aside
from coord.deployment.rollout.session import deploy_hosts, plan_hosts, refuse_to_undo
from coord.deployment.rollout.site import Site, continued_by, refuse, refuse_lasting, select_hosts
from coord.errors import CoordError, NotFound, Rejected
from coord.net.addresses import split_address


class HostRemoval:
    """Raises CoordError."""

    def __init__(self, site: Site, name: str, wheels: dict[str, bytes]) -> None:
        self._site, self._console, self._name, self._wheels = site, site.console, name, wheels
        self._deployment = deployment = site.load()
        self._file = read_file(deployment.config_path)
        self._config = self._file.config
        self._others = [host for host in deployment.hosts if host.name != name]
        self._kept = kept = host_removal.last_host_removal(site.directory, name)
        listed = next((host for host in deployment.hosts if host.name == name), None)
        self._is_listed = listed is not None
        self._rules = host_removal.deployed_identities(site.directory, name)
        folders = host_removal.service_folders(site.directory, name)
        self._edits_directory = bool(listed or self._rules or folders)
        if not (self._edits_directory or kept):
            select_hosts(deployment, [name])  # It raises.
        self._deploys = self._edits_directory or bool(kept and (kept / UNDEPLOYED).exists())
        if kept and self._deploys and not self._edits_directory:
            folders = host_removal.service_folders(kept, name)
        self._host = listed or (kept and host_removal.removed_host(kept, name))
        """None if the directory does not say how to reach it."""
        self._members = {(one.service, name) for one in self._rules if one.service not in folders}
        for service, folder in folders.items():
            member = read_toml(folder / AGENT_FILE).get("member", {})
            self._members.add((service, member.get("id", name)))
        self._members |= {(u.group, u.member) for u in (listed.units if listed else ()) if u.member}
        self._members -= {(u.group, u.member) for host in self._others for u in host.units}
        self._survey: Survey | None = None
        """None while the host does not answer."""
        self._answers = False
        """Whether any machine answers at its address."""
        self._lost = LostHosts()
        """Of the other hosts."""

    def run(self, command: str, *, dry_run: bool, delete_data: bool, yes: bool) -> dict[str, Any]:
        """Returns the plan and the result's lines, for JSON. `command` repeats this run."""
        site, name = self._site, self._name
        with closing(site.gate(self._config.timing.timeout_factor)) as gate:
            gate.begin((u.group, u.member) for host in self._others for u in host.units if u.member)
            refuse([] if gate.status else [gate.why_unknown])
            gate.nodes.discard(name)
            self._connect()
            self._lost = find_lost(site, gate, self._others)
            if not self._deploys and self._survey is None:
                lines = [f"Nothing to change: {name} is already removed."]
                if delete_data and (left := self._left_data()):
                    left = f"nothing was deleted: {left}"
                    if self._answers and not dry_run:  # Only then are data known to stay.
                        raise CoordError(f"{name} is already removed, and {left}")
                    lines.insert(0, f"warning: {left}")
                return {"host": name, "dry_run": dry_run, "changed": False, "lines": lines}
            self._check(gate)
            plan = self._plan(gate, delete_data=delete_data)
            self._console.show_plan(plan)
            result = {"host": name, "dry_run": dry_run, "changed": not dry_run, **plan}
            if dry_run:
                return result | {"lines": ["Dry run, nothing changed."]}
            if not yes:
                is_off = "" if self._survey else " Its machine must be switched off."
                self._console.confirm(f"Remove {name}?{is_off}")
            with continued_by(site, command, has_begun=True):
                lines = self._carry_out(gate, delete_data=delete_data, yes=yes)
        return result | {"lines": lines}

    # ---- before the confirmation ----

    def _connect(self) -> None:
        site, host = self._site, self._host
        if host and all(host.ssh != other.ssh for other in self._others):
            surveys, problems = site.survey([host])
            survey, self._answers = surveys.get(host), host in surveys
            for problem in problems:
                self._console.say(problem, err=True)
            # The address may belong to a blank machine or to another's by now.
            if survey and not any(check_cluster(survey, self._config.cluster.id)):
                recorded = recorded_name(survey)  # Hosts that 0.2.0 has deployed have none.
                is_installed = any(survey.get("written", unit.name) for unit in host.units)
                if recorded == self._name or (is_installed and not recorded):
                    self._survey = survey

    def _check(self, gate: HealthGate) -> None:
        refuse(list(self._lasting_problems(gate)))
        refuse_lasting(gate, lambda: self._problems(gate))
        refuse(list(self._unstopped_databases(gate)))
        for group, slot in self._owned(gate):
            request = admin_pb2.SwitchoverRequest(group=group, slot=slot, dry_run=True)
            try:
                gate.client().call(request, admin_pb2.SwitchoverResponse)
            except Rejected as error:
                refuse([f"{group} cannot switch over: {error.message}"])
        if self._deploys:
            with all_or_nothing() as edits:
                if self._edits_directory:
                    host_removal.remove_host_files(edits, self._deployment, self._name)
                refuse_to_undo(self._site, *plan_hosts(self._site, self._reached(), self._wheels))
                edits.undo()

    def _lasting_problems(self, gate: HealthGate) -> Iterator[str]:
        name = self._name
        if [node.name for node in self._config.nodes] == [name]:
            yield f"{name} has the only node; use add-host first, or run: coordctl uninstall"
        listed = {node.name for node in gate.last.nodes}
        if differing := (listed ^ {node.name for node in self._config.nodes}) - {name}:
            yield f"the cluster and cluster.toml differ in the nodes {', '.join(sorted(differing))}"
        for unit in self._host.units if self._host else ():
            if unit.kind != "agent":
                continue
            others = self._remaining(unit.group)
            if not others:
                yield (
                    f"{unit.group} has no other host; give it one with add-host, run `coordctl "
                    f"service remove {unit.group}`, or delete its [[service]] from {DEPLOY_FILE}"
                )
            elif len(others) == 1 and self._is_strict(unit.group):
                yield (
                    f'{unit.group} would have no standby, and with synchronous = "strict" commit '
                    f'nothing; give it one with add-host, or set "on" and deploy'
                )

    def _problems(self, gate: HealthGate) -> Iterator[str]:
        """Those that may pass by themselves."""
        name, node = self._name, gate.node(self._name)
        yield _why_node_needed(gate, name)
        if self._survey is None:
            heard = [f"its member of {g}" for g, m in self._members if gate.session((g, m))]
            if node and not gate.node_problem(name):
                heard.append("its node")
            if heard:
                why = "ssh does not reach it" if self._is_listed else f"{DEPLOY_FILE} lacks it"
                yield f"{name} cannot be stopped, because {why}, but {heard[0]} runs; switch it off"
        yield from self._data_problems(gate)

    def _unstopped_databases(self, gate: HealthGate) -> Iterator[str]:
        """A server whose agent is only cut off from the nodes can still confirm commits."""
        for unit in self._host.units if self._host and not self._survey else ():
            if not (unit.data and gate.member((unit.group, unit.member)).state):
                continue
            words = (unit.group, *map(str, split_address(unit.address)))
            hosts = (host for host in self._others if host.name not in self._lost.names)
            results = (self._site.connect(host).call("try_ports", *words) for host in hosts)
            if any(result.split() == [unit.group, OPEN] for result in results):
                yield (
                    f"{unit.address} still answers, so {unit.group} may run there; switch "
                    f"{self._name} off. If that is another machine, first run: coordctl member "
                    f"remove {unit.group} {unit.member}"
                )

    def _data_problems(self, gate: HealthGate) -> Iterator[str]:
        for group, member in sorted(self._members):
            others = self._remaining(group)
            if not gate.member((group, member)).state:
                continue
            standbys = [one.member for one in others if one.database]
            has_data = standbys or self._keeps_data(gate.group(group))
            if has_data and (why := why_data_needed(gate, group, standbys)):
                yield (
                    f"{member} may have commits of {group} that no other has, because {why}; "
                    f"repair that, or give them up with: coordctl member remove {group} {member}"
                )

    def _keeps_data(self, group: types_pb2.Group) -> bool:
        """A program that reports its progress has data too, but its standbys report no lag. While
        no member reports, only a `by_progress` that the file states is a sign of that."""
        is_stated = "by_progress" in self._file.group_keys.get(group.name, ())
        reports = any(member.HasField("progress") for member in group.members)
        return group.spec.by_progress and (is_stated or reports)

    def _plan(self, gate: HealthGate, *, delete_data: bool) -> dict[str, Any]:
        name, notes = self._name, []
        own = [f"switch {group} over" for group in dict(self._owned(gate))]
        if self._host and self._survey:
            units = removal.placed_units({self._host: self._survey})
            own += [f"stop and remove {unit.name}" for _, unit in units]
            folders = [one for _, u in units for one in removal.data_folders(u, self._survey)]
            own += [f"DELETE {folder}" for folder in folders if delete_data]
            own += [] if self._foreign_units() else ["remove coord"]
            notes += [f"{one} was installed by hand, and stays" for one in self._foreign_units()]
        else:
            notes.append("coord cannot be stopped there, so its machine must be off")
        cluster = [
            f"change the password of the agents of {service}"
            for service in databases_of(self._site, self._lost_members())
        ]
        cluster += [f"remove the member {m} from {g}" for g, m in self._known_members(gate)]
        cluster += [f"remove the node {name}"] if gate.node(name) else []
        cluster += [f"revoke the access rule {identity}" for identity in self._rules]
        cluster += [f"take {name} out of the directory, and deploy that"] * self._deploys
        others = [
            f"{host} does not answer, and keeps the old access rules until you deploy it"
            for host in self._lost.silent
        ]
        others += LostHosts(rebuilt=self._lost.rebuilt).describe()
        others += [
            f'with synchronous = "strict", {group} commits only while both of its other members run'
            for group, _ in sorted(self._members)
            if len(self._remaining(group)) == 2 and self._is_strict(group)
        ]
        if name in (voters := _voters(gate)) and len(voters) == 3:
            others.append("two nodes survive the failure of neither, so use add-host soon")
        hosts = [{"name": name, "changes": own, "notes": notes}]
        return {"hosts": hosts, "cluster": cluster, "notes": others}

    # ---- after it ----

    def _carry_out(self, gate: HealthGate, *, delete_data: bool, yes: bool) -> list[str]:
        site, name, lines = self._site, self._name, []
        self._stop_services(gate)
        absent = [name, *self._lost.names]
        warnings = lock_out(site, gate, self._lost_members(), absent, self._lost.silent)
        self._remove_members(gate)
        if gate.look() and gate.node(name):
            gate.wait(lambda: [_why_node_needed(gate, name)])
            self._console.say(f"removing the node {name}")
            request = admin_pb2.RemoveNodeRequest(name=name, request_id=new_request_id())
            with suppress(NotFound):
                gate.client().call(request, admin_pb2.RemoveNodeResponse)
        gate.wait(lambda: [f"{name} is still a node"] if gate.node(name) else [])
        if self._host and self._survey:
            lines = self._clear(self._host, self._survey, gate, delete_data=delete_data)
        if self._edits_directory:
            with all_or_nothing() as edits:
                self._kept = host_removal.remove_host_files(edits, self._deployment, name)
        assert self._kept is not None
        if delete_data and (left := self._left_data()):
            warnings.append(left)
        if self._deploys:
            deploy_hosts(site, self._reached(), self._wheels, yes=yes)
            self._remove_members(gate)  # A lost host may have returned before it lost its rules.
            (self._kept / UNDEPLOYED).unlink()
        kept = self._kept.relative_to(site.directory)
        lines += [f"warning: {one}" for one in warnings]
        lines.append(f"Removed {name}. Its files are in {kept}/, which git ignores.")
        if self._host and not self._survey:
            lines.append("If its machine returns, run this command again to remove coord from it.")
        return lines

    def _stop_services(self, gate: HealthGate) -> None:
        if not (self._host and self._survey):
            return
        gate.wait()
        for group, slot in self._owned(gate):
            self._console.say(f"{self._name}: switching {group} over")
            self._site.cluster.switch_over(group, slot)
        gate.wait(lambda: self._data_problems(gate))
        surveys = {self._host: self._survey}
        services = [one for one in removal.placed_units(surveys) if one[1].kind != "node"]
        removal.UnitRemoval(self._site, surveys, services, gate).stop()

    def _remove_members(self, gate: HealthGate) -> None:
        def problems() -> Iterator[str]:
            yield from (
                f"{'/'.join(one)} is still live" for one in self._members if gate.session(one)
            )
            yield from self._data_problems(gate)

        gate.wait(problems)
        for group, member in self._known_members(gate):
            self._console.say(f"removing the member {member} from {group}")
            request = admin_pb2.RemoveMemberRequest(
                group=group, member=member, request_id=new_request_id()
            )
            with suppress(NotFound):
                gate.client().call(request, admin_pb2.RemoveMemberResponse)

    def _clear(
        self, host: Host, survey: Survey, gate: HealthGate, *, delete_data: bool
    ) -> list[str]:
        """Returns the lines that say which data stay."""
        connection, surveys = self._site.connect(host), {host: survey}
        units = removal.placed_units(surveys)
        nodes = [one for one in units if one[1].kind == "node"]
        removal.UnitRemoval(self._site, surveys, nodes, gate).stop()
        if nodes and survey.get("text", CLUSTER_FILE):
            move_node_data_aside(self._site, host, survey)
        stopped = removal.UnitRemoval(self._site, surveys, units, gate)
        lines = stopped.forget(delete_data=delete_data)
        if not self._foreign_units():
            connection.call("uninstall")
        return lines

    # ---- questions ----

    def _reached(self) -> tuple[str, ...]:
        """The hosts to deploy. Empty: all."""
        return tuple(name for name in self._lost.others(self._site) if name != self._name)

    def _left_data(self) -> str:
        """Names the data that the command could not delete. Empty if none are left."""
        assert self._kept is not None
        folders = host_removal.data_folders(self._site.directory, self._kept, self._name)
        if not (self._host and self._answers):
            return f"its machine cannot be reached, and may keep data in {', '.join(folders)}"
        found = ", ".join(removal.with_files(self._site, self._host, folders))
        return found and (
            f"{self._host.ssh} still has {found}. Nothing there shows any more that these belong "
            f"to {self._name}, so check that, and delete them by hand"
        )

    def _lost_members(self) -> set[MemberName]:
        """Those that cannot be stopped, until the directory records that they are dealt with."""
        return self._members if self._edits_directory and not self._survey else set()

    def _remaining(self, group: str) -> list[Unit]:
        units = self._deployment.units(group, "agent")
        return [unit for host, unit in units.items() if host.name != self._name]

    def _is_strict(self, group: str) -> bool:
        folder = self._site.directory / "services" / group
        hosts = (host for host in self._deployment.units(group, "agent") if host in self._others)
        files = [AgentFile(folder, host.name).values for host in hosts]
        return any(
            f.get(kind, {}).get("synchronous") == "strict" for f in files for kind in DATABASES
        )

    def _owned(self, gate: HealthGate) -> list[tuple[str, int]]:
        """The groups and slots of its live members."""
        live = filter(gate.session, sorted(self._members))
        return [(name[0], slot) for name in live for slot in gate.member(name).slots]

    def _known_members(self, gate: HealthGate) -> list[MemberName]:
        """A successor in failsafe mode can outlast its member's record."""
        return [
            (group, member)
            for group, member in sorted(self._members)
            if gate.member((group, member)).state
            or any(one.member == member for one in gate.group(group).failsafe.successors)
        ]

    def _foreign_units(self) -> list[str]:
        """Those that run on the host, and that no deployment has installed."""
        if not (self._host and self._survey):
            return []
        own = {unit.name for _, unit in removal.placed_units({self._host: self._survey})}
        return [
            one for one in filter(self._survey.is_running, self._survey.units()) if one not in own
        ]


def _voters(gate: HealthGate) -> list[str]:
    return [one.name for one in gate.last.nodes if not one.observer and one.role != "learner"]


def _why_node_needed(gate: HealthGate, name: str) -> str:
    """Why the other voters would have no majority among themselves."""
    if name not in (voters := _voters(gate)):
        return ""
    troubled = [problem for one in voters if one != name and (problem := gate.node_problem(one))]
    if 2 * len(troubled) < len(voters) - 1:
        return ""
    return f"without {name} there would be no majority, because {' and '.join(troubled)}"
