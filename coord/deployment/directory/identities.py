"""The names under which the nodes admit a service's agent and routers on one host.

An identity is the name of an access rule and of a certificate: `SERVICE@HOST`. The nodes know a
certificate only by that name, so a machine loses its rights only if no rule ever has the name
again. The directory therefore lists the revoked names, and a later machine of the same host is
called `SERVICE@HOST@NUMBER`.
"""

import re
from collections.abc import Iterable
from datetime import UTC, datetime
from pathlib import Path
from typing import Final, NamedTuple

from coord.config import Config, certs
from coord.config import load as load_config
from coord.config.access import Role, covers
from coord.config.load import read_text
from coord.deployment.directory import inventory
from coord.deployment.directory.edits import Edits
from coord.deployment.layout import CERTS, CLUSTER_FILE, HOST_NAME, ServicePaths
from coord.errors import ConfigError
from coord.system import SystemClock

REVOKED_FILE: Final = f"{CERTS}/revoked.txt"
_HEADING: Final = "# No access rule gets these names again. Keep this file in git.\n"
_NAME: Final = re.compile(rf"([a-z][a-z0-9_-]*)@({HOST_NAME.pattern})(?:@([1-9][0-9]*))?")


class ServiceIdentity(NamedTuple):
    service: str
    host: str
    number: int = 0
    """Higher for each later machine of the host. 0: the name has no number."""

    def __str__(self) -> str:
        first = ServicePaths(self.service).identity(self.host)
        return f"{first}@{self.number}" if self.number else first

    def files(self, directory: Path) -> list[Path]:
        """Its certificate and its key."""
        return [directory / CERTS / f"{self}.{end}" for end in ("crt", "key")]


def parse_identities(names: Iterable[str]) -> list[ServiceIdentity]:
    """Leaves out names of another form."""
    matches = filter(None, map(_NAME.fullmatch, names))
    return sorted(ServiceIdentity(match[1], match[2], int(match[3] or 0)) for match in matches)


def admitted(config: Config) -> list[ServiceIdentity]:
    """Those that have a member's rule for their service."""
    rules = {rule.name: rule for rule in config.security.access if rule.role == Role.MEMBER}
    return [one for one in parse_identities(rules) if covers(rules[str(one)].groups, one.service)]


def identity_of(config: Config, service: str, host: str) -> ServiceIdentity:
    """The one whose certificate the host gets. It may have no rule."""
    own = (one for one in admitted(config) if (one.service, one.host) == (service, host))
    return max(own, default=ServiceIdentity(service, host))


def revoked(directory: Path) -> list[ServiceIdentity]:
    path = directory / REVOKED_FILE
    return parse_identities(read_text(path).splitlines() if path.exists() else ())


def record_revoked(edits: Edits, directory: Path, identities: Iterable[ServiceIdentity]) -> None:
    for identity in sorted(set(identities).difference(revoked(directory))):
        edits.append(directory / REVOKED_FILE, f"{identity}\n", heading=_HEADING)


def in_use(directory: Path) -> list[ServiceIdentity]:
    """Those of the services and hosts in deploy.toml."""
    config = load_config(directory / CLUSTER_FILE)
    services = inventory.read(inventory.find(directory), config).services
    wanted = {identity_of(config, one.name, host) for one in services for host in one.hosts}
    return sorted(wanted.intersection(admitted(config)))


def reused(directory: Path) -> list[ServiceIdentity]:
    """Those in use that an earlier machine may have a certificate for."""
    earlier = revoked(directory)
    return [
        one
        for one in in_use(directory)
        if any(old[:2] == one[:2] and old.number >= one.number for old in earlier)
    ]


def replace_identities(
    edits: Edits, directory: Path, identities: Iterable[ServiceIdentity]
) -> list[str]:
    """Revokes each, and gives its rule to a new name with a new certificate. Returns a note for
    each that stays because the directory cannot issue one."""
    notes = []
    for old in identities:
        new = old._replace(number=_next_number(directory, old))
        edits.reserve(*new.files(directory))
        try:
            certs.issue(directory / CERTS, str(new), kind="client")
        except ConfigError:
            notes.append(
                f"an earlier machine of {old.host} can still join {old.service} as {old}, because "
                f"{CERTS}/ca.key cannot issue a certificate; keep that machine off, or give the "
                f"host the identity {new} by hand"
            )
            continue
        with edits.document(directory / CLUSTER_FILE) as file:
            next(rule for rule in file["access"] if rule["name"] == str(old))["name"] = str(new)
        edits.vacate(*old.files(directory))
        record_revoked(edits, directory, [old])
    return notes


def _next_number(directory: Path, old: ServiceIdentity) -> int:
    """The time, so that two copies of the directory do not choose the same one."""
    now = datetime.fromtimestamp(SystemClock().wall_ms() / 1000, UTC)
    earlier = (one.number for one in (old, *revoked(directory)) if one[:2] == old[:2])
    return max(int(f"{now:%Y%m%d%H%M%S}"), max(earlier) + 1)
