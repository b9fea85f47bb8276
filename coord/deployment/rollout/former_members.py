"""Finds the databases' members whose hosts a deployment takes out of their service.

The cluster would report them as lost for ever. But no promotion waits for a removed member,
so a deployment removes one only while the others have all the data.
"""

import json
import tomllib
from collections.abc import Iterable, Iterator

from coord.api.v1 import types_pb2
from coord.core.planning.ranking import SMALL_LAG_MS
from coord.deployment.model import Deployment, Host
from coord.deployment.remote.survey import MemberName, Survey
from coord.deployment.rollout.gate import HealthGate
from coord.wire.conditions import is_group_served


def find_former_members(
    deployment: Deployment, surveys: dict[Host, Survey], gate: HealthGate
) -> Iterator[MemberName]:
    """The members that can be removed now. It knows each by its host's name, which `service add`
    makes its id, and so ignores one that was installed by hand."""
    if not (placements := last_placements(surveys)):
        return
    surveyed = {host.name: survey for host, survey in surveys.items()}
    for service, name in sorted(set.intersection(*placements)):
        units = deployment.units(service, "agent")
        if any(name in (host.name, unit.member) for host, unit in units.items()):
            continue
        unit = next((unit for unit in units.values() if unit.database), None)
        if unit is None or (state := gate.member((service, name)).state) not in ("lost", "left"):
            continue
        if surveyed[name].is_running(unit.name) if name in surveyed else state == "lost":
            continue  # It may only be cut off from the nodes, and still confirm commits.
        if not why_data_needed(gate, service, [one.member for one in units.values()]):
            yield service, name


def why_data_needed(gate: HealthGate, group: str, remaining: Iterable[str]) -> str:
    """Why the group cannot give up the data of a member that is not among the `remaining` ones."""
    if not is_group_served(gate.group(group)):
        return "no primary serves"
    behind = (one for one in remaining if not _is_current(gate.member((group, one))))
    return next((f"{one} is not known to keep up" for one in behind), "")


def last_placements(surveys: dict[Host, Survey]) -> list[set[tuple[str, str]]]:
    """For each host that has a record, the services and their hosts at its last deployment."""
    origins = (survey.get("host", "origin") for survey in surveys.values())
    return [_placements(origin) for origin in origins if origin]


def _placements(origin: str) -> set[tuple[str, str]]:
    """See `describe_origin`."""
    try:
        services = tomllib.loads(json.loads(origin)["inventory"])["service"]
        return {(service["name"], host) for service in services for host in service["hosts"]}
    except (ValueError, KeyError, TypeError):
        return set()


def _is_current(member: types_pb2.Member) -> bool:
    """Whether it is current, is being added, or never takes over."""
    if member.slots or member.nofailover or not member.state:
        return True
    status = member.replication
    return not member.unfit and status.HasField("lag_ms") and status.lag_ms <= SMALL_LAG_MS
