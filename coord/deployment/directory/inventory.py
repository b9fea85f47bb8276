"""Reads deploy.toml, which says how to reach the hosts and which services they run."""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from coord.config import Config
from coord.config.load import config_error, parse_tables, read_text, read_toml
from coord.config.tables import Table
from coord.deployment.directory.edits import all_or_nothing
from coord.deployment.layout import (
    CLUSTER_FILE,
    DEPLOY_FILE,
    HOST_NAME,
    HOST_NAME_RULE,
    ROUTER_KEYS,
    SERVICE_NAME,
    SERVICE_NAME_RULE,
    UNPINNED,
)
from coord.errors import ConfigError
from coord.net.addresses import parse_ip

FORMER_KEY: Final = "own_drivers"
"""A service in a deploy.toml of 0.7.0 may have it. It has no effect."""
SSH_USER: Final = r"\w[\w.@-]*"
_NAME: Final = r"\w[\w.-]*"
_IPV6: Final = r"[0-9A-Fa-f]*:[0-9A-Fa-f]*:[0-9A-Fa-f:.]*"
_DESTINATION: Final = re.compile(
    rf"(?:{SSH_USER}@)?({_NAME}|{_IPV6})"
    rf"|ssh://(?:{_NAME}@)?(?:({_NAME})|\[({_IPV6})\])(?::(?P<port>\d{{1,5}}))?",
    re.ASCII,
)
_PACKAGE: Final = re.compile(r"[a-z0-9][a-z0-9+.-]*[a-z0-9+]")
"""To apt, a name that ends with "-" is a request to remove the package."""


@dataclass(frozen=True, slots=True)
class Service:
    name: str
    hosts: tuple[str, ...]
    routers: tuple[str, ...]
    """Each of the hosts also runs these routers, named by their files."""
    packages: tuple[str, ...]
    version: str = ""
    requirements: bool = False
    """Whether a requirements.txt among its files is installed."""


@dataclass(frozen=True, slots=True)
class Inventory:
    hosts: dict[str, str]
    """The destination for ssh, by the host's name."""
    services: tuple[Service, ...]


def destination_host(ssh: str) -> str:
    """The host in a destination for ssh. Empty if the destination is invalid."""
    match = _DESTINATION.fullmatch(ssh)
    if match is None or not 0 < int(match["port"] or 22) < 1 << 16:
        return ""
    host = next(filter(None, match.groups()))
    # To ssh, 10.0.0.010 is 10.0.0.8, and 10.1 is 10.0.0.1.
    return "" if re.fullmatch(r"[0-9]+\.[0-9.]*", host) and not parse_ip(host) else host


def find(directory: Path) -> Path:
    """The path of deploy.toml. Raises ConfigError if there is none."""
    path = directory / DEPLOY_FILE
    if not path.exists():
        raise ConfigError(
            f"there is no {DEPLOY_FILE} in {directory.absolute()}: change to the cluster's "
            f"directory, or create one with `coordctl init NAME HOST...`"
        )
    return path


def read(path: Path, config: Config) -> Inventory:
    """Raises ConfigError with all errors found."""
    top, findings = parse_tables(read_text(path), path)
    hosts: dict[str, str] = {}
    for table in top.tables("host"):
        _read_host(table, hosts)
    for node in config.nodes:
        if node.name not in hosts:
            top.error(
                "host",
                f"the node {node.name} of {CLUSTER_FILE} has no host",
                f'add a [[host]] with name = "{node.name}" and ssh = "USER@ADDRESS"',
            )
    services: dict[str, Service] = {}
    for table in top.tables("service"):
        service = _read_service(table, hosts)
        if services.setdefault(service.name, service) is not service:
            table.error("name", f"duplicate name '{service.name}'")
    top.finish()
    if findings.errors:
        raise config_error(path, findings.errors)
    return Inventory(hosts, tuple(services.values()))


def former_key_notes(directory: Path) -> Iterator[str]:
    for service in read_toml(directory / DEPLOY_FILE).get("service", ()):
        if FORMER_KEY in service:
            yield (
                f"{service['name']} loses the key {FORMER_KEY} in {DEPLOY_FILE}: every service now "
                f"works as with true. Commit that change"
            )


def remove_former_key(directory: Path) -> None:
    """Raises ConfigError."""
    with all_or_nothing() as edits, edits.document(directory / DEPLOY_FILE) as file:
        for service in file.get("service", ()):
            service.pop(FORMER_KEY, None)


def _read_host(table: Table, hosts: dict[str, str]) -> None:
    name, ssh = table.text("name"), table.text("ssh")
    if not HOST_NAME.fullmatch(name):
        table.error("name", f"must be {HOST_NAME_RULE}")
    elif name.lower() in map(str.lower, hosts):  # Some file systems ignore the case.
        table.error("name", f"duplicate name '{name}'")
    if not destination_host(ssh):
        table.error(
            "ssh",
            "must be a destination for ssh",
            'such as "anna@10.0.0.1" or "ssh://anna@10.0.0.1:2222"',
        )
    elif ssh in hosts.values():
        table.error("ssh", f"another host is also {ssh}")
    table.finish()
    hosts[name] = ssh


def _read_service(table: Table, known_hosts: dict[str, str]) -> Service:
    service = Service(
        name=table.text("name"),
        hosts=table.texts("hosts"),
        routers=tuple(file for key, file in ROUTER_KEYS.items() if table.flag(key, False)),
        packages=table.texts("packages"),
        version=table.text("version"),
        requirements=table.flag("requirements", False),
    )
    table.flag(FORMER_KEY, False)
    if not re.fullmatch(rf"|{UNPINNED}|[0-9]+(\.[0-9]+)?", service.version):
        table.error("version", f'must be a major version such as "17" or "11.8", or "{UNPINNED}"')
    if not SERVICE_NAME.fullmatch(service.name):
        table.error("name", f"must be {SERVICE_NAME_RULE}")
    if not service.hosts:
        table.error("hosts", "must name at least one host", 'such as ["n1", "n2"]')
    if len(set(service.hosts)) < len(service.hosts):
        table.error("hosts", "lists a host twice")
    for host in service.hosts:
        if host not in known_hosts:
            table.error("hosts", f"there is no [[host]] with the name '{host}'")
    for package in service.packages:
        if not _PACKAGE.fullmatch(package):
            table.error("packages", f"'{package}' is not the name of a Debian package")
    table.finish()
    return service
