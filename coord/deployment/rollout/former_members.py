"""Finds the databases' members whose hosts a deployment takes out of their service.

The cluster would report them as lost for ever. But no promotion waits for a removed member,
so a deployment removes one only while the others have all the data.
"""

import json
import tomllib
from collections.abc import Iterator

from coord.api.v1 import types_pb2
from coord.core.planning.ranking import SMALL_LAG_MS
from coord.deployment.model import Deployment, Host
from coord.deployment.rollout.gate import HealthGate
from coord.deployment.survey import MemberName, Survey
from coord.wire.conditions import is_served


def find_former_members(
    deployment: Deployment, surveys: dict[Host, Survey], gate: HealthGate
) -> Iterator[MemberName]:
    """Those that can be removed now. It knows a member by its host's name, which is the id that
    `service add` gives it, and so leaves alone one that was installed by hand."""
    origins = [text for survey in surveys.values() if (text := survey.get("host", "origin"))]
    if not origins:
        return
    surveyed = {host.name: survey for host, survey in surveys.items()}
    for service, name in sorted(set.intersection(*map(_placements, origins))):
        units = deployment.units(service, "agent")
        if any(name in (host.name, unit.member) for host, unit in units.items()):
            continue
        unit = next((unit for unit in units.values() if unit.database), None)
        if unit is None or (state := gate.member((service, name)).state) not in ("lost", "left"):
            continue
        if surveyed[name].is_running(unit.name) if name in surveyed else state == "lost":
            continue  # It may only be cut off from the nodes, and still confirm commits.
        remaining = [gate.member((service, one.member)) for one in units.values()]
        if all(map(is_served, gate.group(service).slots)) and all(map(_is_current, remaining)):
            yield service, name


def _placements(origin: str) -> set[tuple[str, str]]:
    """The services and their hosts at a host's last deployment; see `describe_origin`."""
    try:
        services = tomllib.loads(json.loads(origin)["inventory"])["service"]
        return {(service["name"], host) for service in services for host in service["hosts"]}
    except (ValueError, KeyError, TypeError):
        return set()


def _is_current(member: types_pb2.Member) -> bool:
    """Also true of one that this deployment adds, or that never takes over."""
    if member.slots or member.nofailover or not member.state:
        return True
    status = member.replication
    return not member.unfit and status.HasField("lag_ms") and status.lag_ms <= SMALL_LAG_MS
