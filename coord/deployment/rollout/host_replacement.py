"""One run of `coordctl replace-host`.

The order makes every interruption safe: give the host new identities; lock the old machine out of
its databases; record the replacement; replace the node; and only then install the new machine.
"""

from contextlib import closing

from coord.api.v1 import admin_pb2
from coord.config import load
from coord.deployment.directory import identities
from coord.deployment.directory.edits import all_or_nothing
from coord.deployment.editing import host_replacement as replacement
from coord.deployment.editing.new_host import parse_host
from coord.deployment.model import Host
from coord.deployment.remote.survey import CLUSTER_FILE, Survey
from coord.deployment.rollout.agents_password import lock_out
from coord.deployment.rollout.gate import HealthGate, new_request_id
from coord.deployment.rollout.lost_hosts import (
    find_lost,
    find_rebuilt,
    move_node_data_aside,
    still_running,
)
from coord.deployment.rollout.session import deploy_hosts, plan_hosts
from coord.deployment.rollout.site import Site, continued_by, refuse, select_hosts


def replace_host(
    site: Site, name: str, address: str, wheels: dict[str, bytes], command: str
) -> list[str]:
    """Leaves out other lost hosts. `command` repeats this run. Returns warnings."""
    (old,) = select_hosts(deployment := site.load(), [name])
    begun = replacement.unfinished(site.directory)
    continues = name in begun and address in ("", begun[name])
    with closing(site.gate()) as gate, continued_by(site, command):
        gate.begin(())
        alive, has_node = still_running(gate, old), bool(gate.node(name))
        refuse([] if continues else alive)
        refuse([] if gate.status else [gate.why_unknown])
        lost = find_lost(site, gate, [host for host in deployment.hosts if host != old])
        with all_or_nothing() as edits:
            if address:
                replacement.move_host(edits, deployment, old, parse_host(address, name))
            surveys, changes = plan_hosts(site, lost.others(site), {})
            site.refuse_if_outdated(surveys)
            (plan,) = (host.plan for host in changes if host.name == name)
            # For hosts' files from before 0.7.0, which may have gone to a new machine as the old.
            is_new = plan.new_node or plan.host in find_rebuilt(site, surveys, gate)
            is_new = is_new or not surveys[plan.host].facts.get("file")
            if is_new:
                refuse(alive)
            elif has_node and not continues:
                refuse(
                    [f"{name} already has a node's files; to go on with it, run: coordctl deploy"]
                )
            own = [one for one in identities.in_use(site.directory) if one.host == name]
            revokes = is_new or not continues
            warnings = identities.replace_identities(edits, site.directory, own if revokes else ())
        with continued_by(site, command, has_begun=True):
            if revokes:  # Before the successor has the old machine's names in the databases.
                gate.nodes.discard(name)
                members = {(unit.group, unit.member) for unit in old.units}
                warnings += lock_out(site, gate, members, [name, *lost.names], lost.silent)
                replacement.record(site.directory, begun | {name: address or begun.get(name, "")})
            if has_node and is_new:
                _replace_node(site, gate, plan.host, surveys[plan.host])
            deploy_hosts(site, lost.others(site), wheels, replaced=name)
            replacement.record(site.directory, {one: begun[one] for one in begun if one != name})
    for line in lost.describe():
        site.console.say(line, err=True)
    return warnings


def _replace_node(site: Site, gate: HealthGate, host: Host, survey: Survey) -> None:
    if survey.get("text", CLUSTER_FILE):
        unit = host.units[0].name
        site.connect(host).call("run", "systemctl", "stop", "--", unit)
    move_node_data_aside(site, host, survey)
    new = load(site.load().config_path).node(host.name)
    request = admin_pb2.AddNodeRequest(
        name=host.name, replace=True, peer=new.peer, api=new.api, http=new.http
    )
    request.request_id = new_request_id()
    gate.client().call(request, admin_pb2.AddNodeResponse)
