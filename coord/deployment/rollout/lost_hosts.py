"""Finds the hosts whose machines are gone: they do not answer, or another machine does.

A new machine must not be deployed as the old one. The nodes would refuse its node, and the old
machine would keep its rights.
"""

import json
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from coord.config.load import parse, read_text
from coord.core.ids import NodeName
from coord.core.nodes import Node, NodeRole, Roster
from coord.deployment import layout
from coord.deployment.model import Host
from coord.deployment.planning.plan import parse_cluster
from coord.deployment.remote.survey import CLUSTER_FILE, Survey, ask
from coord.deployment.rollout.former_members import last_placements
from coord.deployment.rollout.gate import HealthGate
from coord.deployment.rollout.site import Site, refuse
from coord.engine.bootstrap import REPLACED_PREFIX

_MOVE_ASIDE = f"""cd "$0" 2>/dev/null && [ -e identity ] || exit 0
aside=$(mktemp -d {REPLACED_PREFIX}XXXX)
find . -mindepth 1 -maxdepth 1 ! -name '{REPLACED_PREFIX}*' ! -name identity ! -name lost+found \\
  -exec mv -t "$aside" {{}} + && mv identity "$aside"
"""


@dataclass(frozen=True, slots=True)
class LostHosts:
    """Those that a command leaves out, so that it can repair something else first."""

    silent: tuple[str, ...] = ()
    """Neither ssh nor the cluster hears from them. They may return."""
    rebuilt: tuple[str, ...] = ()

    @property
    def names(self) -> tuple[str, ...]:
        return (*self.silent, *self.rebuilt)

    def others(self, site: Site) -> tuple[str, ...]:
        """The hosts to deploy. Empty: all."""
        names = tuple(host.name for host in site.load().hosts if host.name not in self.names)
        return names if self.names else ()

    def describe(self) -> Iterator[str]:
        for name in self.silent:
            yield f"{name} does not answer, and is left out; deploy, replace or remove it later"
        for name in self.rebuilt:
            yield f"{name} has a new machine, and is left out until: coordctl replace-host {name}"


def find_lost(site: Site, gate: HealthGate, hosts: list[Host]) -> LostHosts:
    """Raises HostError if the cluster still hears from one, or the directory is outdated."""
    surveys, problems = site.survey(hosts)
    site.refuse_if_outdated(surveys)
    silent, rebuilt = (
        [host for host in hosts if host not in surveys],
        find_rebuilt(site, surveys, gate),
    )
    if any(any(gate.running_on(host)) for host in silent):
        refuse(problems)
    refuse([*(problem for host in rebuilt for problem in still_running(gate, host))])
    return LostHosts(*(tuple(host.name for host in some) for some in (silent, rebuilt)))


def still_running(gate: HealthGate, host: Host) -> list[str]:
    return [f"{host.name} still runs {one}; turn that machine off" for one in gate.running_on(host)]


def refuse_rebuilt(hosts: list[Host], gate: HealthGate) -> None:
    if not hosts:
        return
    problems = [
        f"{host.name}: this is not the machine that has run under that name" for host in hosts
    ]
    if not gate.status:
        problems.append(
            "the cluster does not work: first deploy the other hosts with --host, or if a "
            "majority of the nodes is lost, use restore-cluster"
        )
    refuse(problems, next=f"coordctl replace-host {hosts[0].name}")


def find_rebuilt(site: Site, surveys: Mapping[Host, Survey], gate: HealthGate) -> list[Host]:
    """The hosts with another machine than the one that the cluster knows under their name."""
    rebuilt, placements = _with_other_node(site, surveys, gate), last_placements(dict(surveys))
    for host, survey in surveys.items():
        if host.has_node or not _is_blank(host, survey):
            continue
        # A member that no deployment has placed there was installed by hand.
        known = (unit.group for unit in host.units if gate.member((unit.group, unit.member)).state)
        if any(
            not placements or any((group, host.name) in one for one in placements)
            for group in known
        ):
            rebuilt.append(host)
    return rebuilt


def has_node_data(site: Site, host: Host, survey: Survey) -> bool:
    return bool(_read_node_file(site, host, survey, "identity"))


def move_node_data_aside(site: Site, host: Host, survey: Survey) -> None:
    """The data of a removed or replaced node would keep a new node of that name from starting."""
    site.connect(host).call("run", "sh", "-c", _MOVE_ASIDE, node_folder(site, host, survey))


def node_folder(site: Site, host: Host, survey: Survey) -> str:
    config = parse_cluster(survey.get("text", CLUSTER_FILE))
    config = config or parse(read_text(site.directory / layout.CLUSTER_FILE), Path(CLUSTER_FILE))
    return str(config.storage.dir / host.name)


def _is_blank(host: Host, survey: Survey) -> bool:
    """A deployment begins by recording its origin, and `uninstall` leaves the users' homes."""
    homes = (survey.get("user", unit.user) for unit in host.units)
    return not (survey.get("host", "origin") or survey.facts.get("file") or any(homes))


def _with_other_node(site: Site, surveys: Mapping[Host, Survey], gate: HealthGate) -> list[Host]:
    """The hosts whose node has never worked there, and lacks the data with which it has run. This
    asks what the nodes ask when they admit a peer; see coord/daemon/join_guard.py."""
    nodes = {host: survey for host, survey in surveys.items() if host.has_node}
    suspects = [
        host
        for host, survey in nodes.items()
        if not survey.get("written", name := host.units[0].name)
        and (gate.node_problem(host.name) or not survey.is_running(name))
    ]
    if not suspects:
        return []
    known: dict[tuple[str, int], set[str]] = {}
    for host, survey in nodes.items():
        for key, incarnation in (
            _read_node_file(site, host, survey, "admission").get("peers", {}).items()
        ):
            name, _, since = key.partition("#")
            known.setdefault((name, int(since or 0)), set()).add(incarnation)
    roster, found = _read_roster(gate), []
    for host in suspects:
        own = _read_node_file(site, host, nodes[host], "identity").get("incarnation")
        listed = roster.node(host.name)
        newest = max((since for name, since in known if name == host.name), default=0)
        expected = known.get((host.name, listed.since if listed else newest), set())
        if listed and listed.incarnation:
            expected = {listed.incarnation.hex()}
        if listed or not roster.nodes:
            is_voter = listed is not None and listed.role is NodeRole.VOTER
            if expected - {own} or (is_voter and not own):
                found.append(host)
    return found


def _read_roster(gate: HealthGate) -> Roster:
    """Empty if the cluster does not work. The status does not tell a lost node from a replaced one
    that has yet to start."""
    if not gate.status:
        return Roster()
    roster = gate.read_state().roster
    initial = (Node(name=NodeName(node.name)) for node in gate.status.nodes)
    return roster if roster.nodes else Roster(nodes=tuple(initial))


def _read_node_file(site: Site, host: Host, survey: Survey, name: str) -> dict[str, Any]:
    """Empty if it is missing or damaged."""
    path = f"{node_folder(site, host, survey)}/{name}"
    try:
        return dict(json.loads(ask(site.connect(host), [("text", path)]).get("text", path)))
    except (ValueError, TypeError):
        return {}
