"""What a host has now. A survey changes nothing."""

import json
from collections import defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from hashlib import sha256
from pathlib import PurePath
from typing import Any

from coord.agent.process.state_lock import LOCK_FILE
from coord.deployment.model import File, Host, Unit
from coord.deployment.remote.ssh import SshConnection

CLUSTER_FILE = "/etc/coord/cluster.toml"
CA_FILE = "/ca.crt"
MEMBER_CERT = "/etc/coord-*/member.crt"
ROUTER_SETTINGS = "/etc/coord/routers/*.env"
VENV_PACKAGE = "python3-venv"
AGENT = "/opt/coord/bin/coord-agent"

DISTRIBUTION_SERVICES = {
    80: ("nginx", "apache2"),
    3306: ("mariadb",),
    5432: ("postgresql",),
    6379: ("redis-server",),
    6432: ("pgbouncer",),
}
"""By the port that they take when a package starts them."""
WRITTEN_FOLDERS = ("/opt/coord", "/etc", "/usr/local", "/var/lib")

MemberName = tuple[str, str]
"""A group and a member's id."""


def main_file(unit: Unit) -> str:
    """The file whose keys decide whether a reload is enough."""
    return CLUSTER_FILE if unit.kind == "node" else f"/etc/coord/agents/{unit.instance}.toml"


def data_marker(unit: Unit) -> str:
    """A path that exists if a member has data."""
    return unit.data and f"{unit.data}/{'PG_VERSION' if unit.database == 'postgres' else 'mysql'}"


def state_marker(unit: Unit) -> str:
    """A path that exists once an agent has used the directory."""
    return unit.state and f"{unit.state}/{LOCK_FILE}"


@dataclass(frozen=True, slots=True)
class Survey:
    facts: Mapping[str, Mapping[str, str]]
    """By kind and name, as the function `survey` in remote.sh prints them."""
    members: dict[str, list[MemberName]] = field(default_factory=dict)
    """Those of each running agent, by its unit's name."""

    def get(self, kind: str, name: str) -> str:
        return self.facts.get(kind, {}).get(name, "")

    def units(self) -> list[str]:
        return sorted(self.facts.get("active", {}))

    def is_running(self, unit: str) -> bool:
        return self.get("active", unit) in ("active", "reloading")

    def has(self, file: File) -> bool:
        wanted = f"{sha256(file.content).hexdigest()} {file.mode:o} root {file.group}"
        return self.get("file", file.path) == wanted

    def had(self, file: File) -> bool:
        """Whether it is a password that a deployment has replaced."""
        digest = sha256(file.content).hexdigest()
        is_earlier = f"{digest}  {file.path}" in self.get("host", "passwords").splitlines()
        return is_earlier and not (self.get("file", file.path) or digest).startswith(digest)

    def listening_ports(self) -> set[int]:
        rows = self.get("host", "listening").splitlines()
        return {int(row.split()[1].rpartition(":")[2], 16) for row in rows}


def ask(connection: SshConnection, questions: Iterable[tuple[str, str]]) -> Survey:
    words = connection.call("survey", *(word for pair in questions for word in pair)).split("\0")
    facts: dict[str, dict[str, str]] = defaultdict(dict)
    for kind, name, value in zip(words[0::3], words[1::3], words[2::3], strict=False):
        facts[kind][name] = value.removeprefix("\ufeff").strip()
    return Survey(facts)


def take_survey(connection: SshConnection, host: Host, names: Iterable[str] = ()) -> Survey:
    """`names` are those of other hosts, which this one has to resolve."""
    questions = [("package", VENV_PACKAGE), ("text", CLUSTER_FILE)]
    questions += [("mount", path) for path in WRITTEN_FOLDERS] + [("name", one) for one in names]
    for unit in host.units:
        questions += [("service", name) for name in rival_services(unit)]
        if unit.version:
            questions += [("versions", unit.database), ("text", f"{unit.data}/PG_VERSION")]
        questions += [("unit", unit.name), ("text", main_file(unit)), ("user", unit.user)]
        questions += [("exists", data_marker(unit)), ("exists", state_marker(unit))]
        questions += [("file", file.path) for file in unit.files]
        questions += [("text", file.path) for file in unit.files if file.path.endswith(CA_FILE)]
        compared = (MEMBER_CERT, ROUTER_SETTINGS)
        questions += [
            ("text", f.path) for f in unit.files if any(map(PurePath(f.path).match, compared))
        ]
        questions += [("text", unit.environment.marker)] if unit.environment else []
        questions += [("package", name) for name in unit.packages]
        questions += [("program", name) for name in unit.programs]
    survey = ask(connection, dict.fromkeys(question for question in questions if question[1]))
    for name in filter(survey.is_running, survey.units()):
        if (unit := unit_named(name)).kind == "agent":
            survey.members[name] = _members(connection, unit)
    return survey


def rival_services(unit: Unit) -> list[str]:
    return [name for port in unit.ports for name in DISTRIBUTION_SERVICES.get(port, ())]


def unit_named(name: str) -> Unit:
    """A unit that the directory does not have."""
    template, _, instance = name.removesuffix(".service").partition("@")
    if template == "coordd":
        return Unit("node", instance, ())
    return Unit("agent" if template == "coord-agent" else "router", instance, ())


def _members(connection: SshConnection, unit: Unit) -> list[MemberName]:
    return [(entry["group"], entry["member"]) for entry in member_statuses(connection, unit)]


def member_statuses(connection: SshConnection, unit: Unit) -> list[dict[str, Any]]:
    return list(agent_status(connection, unit).get("members", []))


def agent_status(connection: SshConnection, unit: Unit) -> dict[str, Any]:
    """The exit status tells the member's role, and the log may follow the JSON."""
    command = (AGENT, "--config", main_file(unit), "status", "--output", "json")
    _, output = connection.try_call("run", *command)
    try:
        status, _ = json.JSONDecoder().raw_decode(output)
    except ValueError:
        return {}
    return dict(status)
