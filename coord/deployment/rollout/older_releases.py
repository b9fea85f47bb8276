"""Refuses to put this release beside nodes and agents that are older than the one before it.

Stopped units do not count, because this release opens the data of every other. Neither do routers,
parents and guardians, which a reload leaves running.
"""

from collections.abc import Collection, Iterator, Mapping
from contextlib import closing
from typing import Final

from coord.config import Config
from coord.core.levels import MIN_LEVEL
from coord.deployment.model import Host
from coord.deployment.planning.host_checks import installed_version, release
from coord.deployment.remote.survey import Survey, agent_status, unit_named
from coord.deployment.rollout.gate import HealthGate
from coord.deployment.rollout.site import Site, refuse

PREVIOUS: Final = "0.7.0"
"""0.5.0 and 0.6.0 have its feature level too, so only the versions tell them apart."""
TWO_WAYS: Final = (
    f"This release cannot run beside one before {PREVIOUS}. Either upgrade to {PREVIOUS} first, "
    "or stop all nodes, agents and routers and run this again. To stop them, run the first command "
    "on every host that does not have this release yet, and then the second:\n"
    "    sudo systemctl stop 'coord-router@*' 'coord-agent@*'\n"
    "    sudo systemctl stop 'coordd@*'"
)
_HAS_PROCESSES: Final = ("active", "reloading", "activating", "deactivating")


def refuse_older_units(
    site: Site, surveys: Mapping[Host, Survey], kinds: Collection[str] = ("node", "agent")
) -> None:
    """Judges by the hosts alone, because this coordctl may not understand their nodes."""
    problems = []
    for host, survey in surveys.items():
        units = [name for name in _running(survey) if unit_named(name).kind in kinds]
        installed = installed_version(survey)
        if _is_older(installed):
            problems += [f"{host.name}: {name} runs coord {installed}" for name in units]
        elif release(installed)[:2] == release(PREVIOUS)[:2]:
            problems += _agents_not_reloaded(site, host, survey)
    _refuse(problems)


def refuse_older_cluster(
    site: Site, surveys: Mapping[Host, Survey], config: Config, version: str
) -> None:
    """Asks the nodes, which may run another release than their hosts have, or on a host that is
    left out. `version` is this coordctl's."""
    stopped = {
        host.name
        for host, survey in surveys.items()
        if not any(unit_named(name).kind == "node" for name in _running(survey))
    }
    if stopped.issuperset(node.name for node in config.nodes):
        return
    with closing(site.gate()) as gate:
        running = {name: one for name, one in gate.node_versions().items() if name not in stopped}
        _refuse([f"node {n} runs coord {one}" for n, one in running.items() if _is_older(one)])
        if set(running.values()) - {version}:  # A leader of this release raises the level itself.
            _refuse_lower_level(gate)


def _refuse_lower_level(gate: HealthGate) -> None:
    if gate.look() and gate.read_state().feature_level < MIN_LEVEL:
        problem = (
            f"the cluster is below feature level {MIN_LEVEL}, which it reaches once every "
            f"node has run {PREVIOUS}; start or remove any node that is down"
        )
        _refuse([problem])


def _agents_not_reloaded(site: Site, host: Host, survey: Survey) -> Iterator[str]:
    """An agent reports no version, so one that is older than an unfinished or manual installation
    counts as older. A node that is older too shows that the same release was installed again."""
    units = [*map(unit_named, _running(survey))]
    if any(unit.kind == "node" and survey.get("outdated", unit.name) for unit in units):
        return
    for unit in (unit for unit in units if unit.kind == "agent"):
        if survey.get("pending", unit.name) or not survey.get("host", "package"):
            connection = site.connect(host)
            pid = agent_status(connection, unit).get("agent")
            if pid and connection.call("predates_installation", str(pid)):
                yield (
                    f"{host.name}: {unit.name} still runs what it had before {PREVIOUS} was "
                    f"installed; run there: sudo systemctl reload {unit.name}"
                )


def _running(survey: Survey) -> list[str]:
    return [name for name in survey.units() if survey.get("active", name) in _HAS_PROCESSES]


def _is_older(version: str) -> bool:
    """False for a missing or unknown one."""
    return [] < release(version) < release(PREVIOUS)


def _refuse(problems: list[str]) -> None:
    if problems:
        refuse([*problems, TWO_WAYS])
