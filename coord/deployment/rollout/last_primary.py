"""Lets a database that was removed without its data continue with the newest copy.

A deleted group loses its lineage, so the first member that starts would become primary, even with
stale data. A file in the service's folder therefore has the last primary's id and term, until the
group has a lineage again. If the last primary is unknown, the file is empty and the group stays.
"""

from collections.abc import Iterator, Mapping
from pathlib import Path

from coord.api.v1 import member_pb2
from coord.config.load import read_text
from coord.deployment.layout import LAST_PRIMARY_FILE, ServicePaths
from coord.deployment.model import Deployment, Host
from coord.deployment.remote.survey import Survey, data_marker
from coord.deployment.rollout.gate import HealthGate
from coord.errors import NotFound, OutcomeUnknown, Unavailable
from coord.system.files import write_atomically
from coord.wire.conditions import is_served


def _path(directory: Path, service: str) -> Path:
    return directory / ServicePaths(service).source / LAST_PRIMARY_FILE


def _write(path: Path, text: str) -> None:
    write_atomically(path, text.encode(), mode=0o644, shared_directory=True)


def remember(directory: Path, service: str, gate: HealthGate) -> None:
    """Records the primary before the members stop, or keeps an earlier record."""
    path, slots = _path(directory, service), gate.group(service).slots
    text = "".join(f"{slot.owner} {slot.term}\n" for slot in slots if is_served(slot))
    if text or not path.exists():
        _write(path, text)


def forget(directory: Path, service: str) -> None:
    _path(directory, service).unlink(missing_ok=True)


def needs_group(directory: Path, service: str, gate: HealthGate) -> bool:
    """Whether only the lineage tells which of the stopped members' copies is the newest."""
    if not gate.look():
        raise Unavailable(gate.why_unknown)
    path, terms = _path(directory, service), [slot.term for slot in gate.group(service).slots]
    if not any(terms) or read_text(path).split()[1:] == [str(terms[0])]:
        return False
    if _read_record(gate, service).data:
        _write(path, "")
        return True
    return False


def first_members(directory: Path) -> dict[str, str]:
    """By service, the member that starts first if the group has no lineage. It may be empty."""
    paths = directory.glob(str(_path(Path(), "*")))
    return {path.parent.name: read_text(path).strip().partition(" ")[0] for path in paths}


def check_data(
    deployment: Deployment, surveys: Mapping[Host, Survey], gate: HealthGate
) -> Iterator[str]:
    """Objects to a first member without data, which would serve an empty database."""
    for service, first in first_members(deployment.directory).items():
        is_empty = {
            unit.member: host in surveys and not surveys[host].get("exists", data_marker(unit))
            for host, unit in deployment.units(service, "agent").items()
        }
        others = [member for member, empty in is_empty.items() if not empty]
        if is_empty.get(first) and others and not has_lineage(gate, service):
            yield (
                f"{first} was the last primary of {service}, but has no data, while "
                f"{', '.join(others)} may have some. Bring its data back, or write the name of the "
                f"member with the newest data into {_path(Path(), service)}; that member may lack "
                f"the last commits"
            )


def forget_started(directory: Path, gate: HealthGate) -> None:
    for service in first_members(directory):
        if has_lineage(gate, service):
            forget(directory, service)


def has_lineage(gate: HealthGate, group: str) -> bool:
    try:
        return _read_record(gate, group).lineage.term > 0
    except (Unavailable, OutcomeUnknown):
        return False


def _read_record(gate: HealthGate, group: str) -> member_pb2.HeirsResponse:
    try:
        return gate.client().call(member_pb2.HeirsRequest(group=group), member_pb2.HeirsResponse)
    except NotFound:
        return member_pb2.HeirsResponse()
