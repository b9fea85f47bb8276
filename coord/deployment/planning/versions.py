"""Keeps all members of a database on one major version, whichever Debian their hosts have."""

from collections.abc import Mapping
from pathlib import Path
from typing import Final

from coord.deployment.directory.edits import Edits
from coord.deployment.layout import DEPLOY_FILE, UNPINNED
from coord.deployment.model import Host, Unit
from coord.deployment.remote.survey import Survey
from coord.errors import ConfigError

_IN_DEBIAN: Final = {
    "12": {"postgres": "15", "mariadb": "10.11"},
    "13": {"postgres": "17", "mariadb": "11.8"},
}
"""For a new host, whose apt has no package lists yet."""


def available(unit: Unit, survey: Survey) -> list[str]:
    """The versions that the host can run, the preferred one first. Empty if they are unknown."""
    release = survey.get("host", "system").removeprefix("debian ")
    usual = _IN_DEBIAN.get(release, {}).get(unit.database, "")
    return [*dict.fromkeys((survey.get("versions", unit.database) or usual).split())]


def choose(surveys: Mapping[Host, Survey]) -> dict[str, str]:
    """A version for each service that has none yet. Raises ConfigError if the hosts share none."""
    offers: dict[str, dict[str, list[str]]] = {}
    for host, survey in surveys.items():
        for unit in (unit for unit in host.units if unit.version == UNPINNED):
            of_data = survey.get("text", f"{unit.data}/PG_VERSION").split()
            if found := of_data or available(unit, survey):
                offers.setdefault(unit.instance, {})[host.name] = found
    chosen = {}
    for service, by_host in offers.items():
        first, *others = by_host.values()
        if not (shared := [one for one in first if all(one in other for other in others)]):
            listed = "; ".join(f"{name}: {', '.join(found)}" for name, found in by_host.items())
            raise ConfigError(
                f"nothing was changed, because the hosts of {service} share no version of its "
                f"server ({listed}): use one release of Debian, or add an apt repository"
            )
        chosen[service] = shared[0]
    return chosen


def pin(edits: Edits, directory: Path, versions: Mapping[str, str]) -> None:
    with edits.document(directory / DEPLOY_FILE) as file:
        for service in file.get("service", ()):
            if service["name"] in versions:
                service["version"] = versions[service["name"]]
