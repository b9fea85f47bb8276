"""Finds signs that a machine which the directory does not have can act as a member, or does."""

from collections.abc import Iterator

from coord.config import Config
from coord.core.warnings import GroupCode
from coord.deployment.directory import identities
from coord.deployment.editing.host_removal import service_folders
from coord.deployment.layout import CLUSTER_FILE
from coord.deployment.model import Deployment, Host
from coord.deployment.planning.plan import HostPlan
from coord.deployment.remote.survey import Survey
from coord.deployment.rollout.former_members import last_placements
from coord.deployment.rollout.gate import HealthGate
from coord.net.addresses import split_host_port


def left_rules(
    deployment: Deployment, config: Config, surveys: dict[Host, Survey], gate: HealthGate
) -> Iterator[str]:
    """A note for each rule of a deployed service that no host uses. One of a live member is left
    out unless a deployment has installed that, because members may be installed by hand."""
    hosts = {host.name for host in deployment.hosts}
    placed = set().union(*last_placements(surveys))
    for identity in identities.admitted(config):
        service, host = identity.service, identity.host
        own = {one.name for one in deployment.units(service, "agent")}
        if not own:
            continue
        if host in own:
            if identity != (current := identities.identity_of(config, service, host)):
                yield (
                    f"the access rule {identity} admits an earlier machine of {host}; once "
                    f"{current} is deployed, delete it from {CLUSTER_FILE}, and deploy again"
                )
            continue
        was_deployed = (service, host) in placed or service in service_folders(
            deployment.directory, host
        )
        if was_deployed or not gate.session((service, host)):
            remedy = f"delete the rule from {CLUSTER_FILE}, and deploy again"
            yield (
                f"the access rule {identity} belongs to no host of {service}, so a machine with "
                f"its certificate can become primary; unless you maintain that one by hand, "
                + (remedy if host in hosts else f"run: coordctl remove-host {host}")
            )


def misplaced_members(plan: HostPlan, gate: HealthGate) -> Iterator[str]:
    """A note for each of the host's members whose session may be another machine's."""
    for step in plan.steps:
        unit = step.unit
        member = gate.member((unit.group, unit.member))
        if member.state != "live":
            continue
        label = f"the member {unit.member} of {unit.group}"
        remedy = "if that is an earlier machine of this host, switch it off"
        found, wanted = (split_host_port(one)[0] for one in (member.address, unit.address))
        is_changing = step.running and (step.write or step.action)
        if found and wanted and found != wanted and not is_changing:
            yield f"{label} is at {found}, not at {wanted}; {remedy}"
        elif not step.running:
            where = member.incarnation or "an unnamed place"
            yield f"{label} is live ({where}), but {unit.name} does not run here; {remedy}"
        else:
            for one in gate.group(unit.group).warning_details:
                if (one.code, one.member) == (GroupCode.MEMBER_ID_SHARED.name, unit.member):
                    yield one.message
