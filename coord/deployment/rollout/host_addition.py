"""One run of `coordctl add-host`.

The order makes every interruption safe: check everything; clear the machine of what an earlier
membership has left; change the directory and register the node, which does not vote yet; and
deploy. From the third step on, `coordctl deploy` can finish the work too.
"""

from collections.abc import Iterator
from contextlib import closing
from typing import Any

from coord.api.v1 import admin_pb2
from coord.config import load
from coord.config.diff import Action
from coord.core.nodes import NodeRole
from coord.deployment.directory import inventory
from coord.deployment.directory.edits import all_or_nothing, locked
from coord.deployment.directory.restore_record import refuse_during_restore
from coord.deployment.editing.host_addition import Choices, HostAddition
from coord.deployment.editing.new_host import NewHost
from coord.deployment.editing.recovery import recorded_name
from coord.deployment.layout import CLUSTER_FILE
from coord.deployment.model import Host
from coord.deployment.planning.plan import check_cluster
from coord.deployment.planning.refusals import refuse_excess
from coord.deployment.remote.ports import blocked_ports
from coord.deployment.remote.survey import CLUSTER_FILE as INSTALLED_CLUSTER_FILE
from coord.deployment.remote.survey import Survey, ask
from coord.deployment.rollout import removal
from coord.deployment.rollout.gate import HealthGate, new_request_id
from coord.deployment.rollout.lost_hosts import (
    LostHosts,
    find_lost,
    find_rebuilt,
    move_node_data_aside,
    refuse_rebuilt,
)
from coord.deployment.rollout.session import deploy_hosts, plan_hosts, refuse_to_undo
from coord.deployment.rollout.site import Site, continued_by, refuse, select_hosts
from coord.errors import ConfigError


def add_host(
    site: Site,
    host: NewHost,
    choices: Choices,
    wheels: dict[str, bytes],
    command: str,
    *,
    dry_run: bool,
    yes: bool,
) -> dict[str, Any]:
    """Returns the plan and the warnings, for JSON. `command` repeats this run."""
    inventory.find(site.directory)
    with locked(site.directory), continued_by(site, command):
        addition = HostAddition(site.directory, host, choices)
        if not (addition.is_listed or addition.adds_node or addition.services):
            raise ConfigError(f"{host.name} would run nothing: give it --node or a --service")
        refuse_during_restore(site.directory, addition.config.cluster.id)
        with closing(site.gate(addition.config.timing.timeout_factor)) as gate:
            run = _Run(site, gate, addition, wheels, observer=choices.observer)
            plan = run.check()
            # Otherwise the deployment shows the hosts' part.
            site.console.show_plan(plan if dry_run else plan | {"hosts": [], "notes": []})
            changed = False
            if not dry_run:
                with continued_by(site, command, has_begun=True):
                    changed = run.carry_out(yes=yes)
    return {"host": host.name, "dry_run": dry_run, "changed": changed, **plan}


class _Run:
    def __init__(
        self,
        site: Site,
        gate: HealthGate,
        addition: HostAddition,
        wheels: dict[str, bytes],
        *,
        observer: bool,
    ) -> None:
        self._site, self._gate, self._addition, self._wheels = site, gate, addition, wheels
        self._name, self._observer = addition.host.name, observer
        self._registers = False
        """Whether the cluster has yet to learn of the node."""
        self._lost = LostHosts()
        self._surveys: dict[Host, Survey] = {}
        """Of the new host alone."""
        self._leftovers: list[removal.Placed] = []

    def check(self) -> dict[str, Any]:
        """Returns the plan, and leaves the directory as it is."""
        site, gate, addition, name = self._site, self._gate, self._addition, self._name
        self._check_machine()
        gate.begin(())
        refuse([] if gate.status else [f"the cluster must work, but {gate.why_unknown}"])
        self._registers = addition.has_node and not gate.node(name)
        differences = site.cluster.compare_settings()
        with all_or_nothing() as edits:
            warnings = addition.write(edits)
            deployment, config = site.load(), load(site.directory / CLUSTER_FILE)
            (host,) = select_hosts(deployment, [name])
            others = [one for one in deployment.hosts if one != host]
            self._lost = find_lost(site, gate, others)
            manual = (one for one in differences if one.action is Action.MANUAL)
            refuse([str(one) for one in manual if one.key != f"node[{name}]"])
            refuse(list(self._rivals(host)))
            self._surveys, problems = site.survey([host])
            refuse(problems)
            site.refuse_if_outdated(self._surveys)
            self._leftovers = self._find_leftovers(host)
            # No plan for the machine is valid before its leftovers are gone.
            left_out = (*self._lost.names, name) if self._leftovers else self._lost.names
            names = tuple(one.name for one in deployment.hosts if one.name not in left_out)
            surveys, changes = plan_hosts(site, names, self._wheels)
            refuse_to_undo(site, surveys, changes)
            refuse_excess(site.directory, config, surveys)
            if addition.is_listed:
                refuse_rebuilt(find_rebuilt(site, surveys, gate), gate)
            blocked = blocked_ports({one: site.connect(one) for one in surveys}, config)
            edits.undo()
        cluster = [
            f"stop and remove the earlier {unit.name} on {name}" for _, unit in self._leftovers
        ]
        cluster += [addition.describe()] * addition.changes_directory
        cluster += [f"add the node {name}"] * self._registers
        hosts = [one.describe() for one in changes]
        warnings += [*self._lost.describe(), *self._even_voters()]
        return {"hosts": hosts, "cluster": cluster, "notes": blocked, "warnings": warnings}

    def carry_out(self, *, yes: bool) -> bool:
        """Returns whether anything has changed."""
        site, gate, addition = self._site, self._gate, self._addition
        ((host, survey),) = self._surveys.items()
        leftovers = removal.UnitRemoval(site, self._surveys, self._leftovers, gate)
        leftovers.stop()
        if self._registers:
            move_node_data_aside(site, host, survey)
        leftovers.forget(delete_data=False)
        with all_or_nothing() as edits:
            if not (has_login_rules := addition.admit(edits)):
                edits.undo()
        if has_login_rules:  # A deployment starts a new member before it reloads the others.
            deploy_hosts(site, self._lost.others(site), self._wheels, yes=yes)
        with all_or_nothing() as edits:
            addition.write(edits)
            if self._registers:
                self._register()
        result = deploy_hosts(site, self._lost.others(site), self._wheels, yes=yes)
        return bool(result["changed"])

    def _check_machine(self) -> None:
        """Without its lock, for which the command would wait if the machine is one of the hosts."""
        site, name, ssh = self._site, self._name, self._addition.host.ssh
        connection = site.connect(Host(name, ssh, ()), lock=False)
        survey = ask(connection, [("text", INSTALLED_CLUSTER_FILE)])
        refuse(
            [f"{name}: {one}" for one in check_cluster(survey, self._addition.config.cluster.id)]
        )
        if (recorded := recorded_name(survey)) not in ("", name):
            refuse(
                [
                    f"{ssh} was deployed as the host {recorded}; give another address, or if that "
                    f"host is to go, first run: coordctl remove-host {recorded}"
                ]
            )

    def _rivals(self, host: Host) -> Iterator[str]:
        """What the cluster already has under the names that the host would get."""
        addition, gate, name = self._addition, self._gate, self._name
        if gate.node(name) and (addition.adds_node or not addition.has_node):
            # An interrupted run may have registered it, and then left the directory as it was.
            node = gate.read_state().roster.node(name) if addition.has_node else None
            if not node or node.role is NodeRole.VOTER or node.api != host.units[0].address:
                yield (
                    f"the cluster already has a node {name}; choose another name, or run: coordctl "
                    f"node remove {name}"
                )
        gained = {service.name for service in addition.services}
        for unit in (unit for unit in host.units if unit.member and unit.group in gained):
            state = gate.member((unit.group, unit.member)).state
            if state == "live" or (state == "lost" and not addition.is_listed):
                yield (
                    f"{unit.group} already has a {state} member {unit.member}; choose another "
                    f"name, or stop that one for good, and run: coordctl member remove "
                    f"{unit.group} {unit.member}"
                )

    def _find_leftovers(self, host: Host) -> list[removal.Placed]:
        """The units of a machine that was off when it was removed, or a node that was removed."""
        survey = self._surveys[host]
        returns = not self._addition.is_listed and recorded_name(survey) == self._name
        return [
            (host, unit)
            for _, unit in removal.placed_units(self._surveys)
            if returns or (unit.kind == "node" and self._registers)
            if survey.get("written", unit.name) or survey.get("pending", unit.name)
        ]

    def _register(self) -> None:
        node = load(self._site.directory / CLUSTER_FILE).node(self._name)
        self._site.console.say(f"adding the node {node.name}")
        request = admin_pb2.AddNodeRequest(
            name=node.name,
            peer=node.peer,
            api=node.api,
            http=node.http,
            zone=node.zone,
            observer=self._observer,
            request_id=new_request_id(),
        )
        self._gate.client().call(request, admin_pb2.AddNodeResponse)

    def _even_voters(self) -> Iterator[str]:
        count = 1 + len(self._gate.voters())
        if self._registers and not self._observer and count % 2 == 0:
            yield f"{count} voting nodes survive no more failures than {count - 1}, so add another"
