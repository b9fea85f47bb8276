"""Writes the directory of a new cluster."""

from collections.abc import Sequence
from pathlib import Path
from typing import Final

from coord.config import certs
from coord.config import load as load_config
from coord.config.load import NODES_MAX
from coord.deployment.directory.dashboard import add_token
from coord.deployment.directory.edits import all_or_nothing, refuse_existing, toml
from coord.deployment.directory.git import IGNORED
from coord.deployment.directory.history import HEADING, HISTORY_FILE
from coord.deployment.editing.new_host import NewHost, parse_host
from coord.deployment.layout import (
    CERTS,
    CLUSTER_FILE,
    DASHBOARD_TOKEN_FILE,
    DEPLOY_FILE,
    HOST_NAME,
    HOST_NAME_RULE,
)
from coord.deployment.loading.directory import load
from coord.errors import ConfigError
from coord.net.addresses import is_loopback, join_address, parse_ip
from coord.system import SystemRandomSource

ADMIN: Final = "admin"
PORTS: Final = {"peer": 7001, "api": 7101, "http": 7201}

_CLUSTER: Final = """\
# The nodes read this file as /etc/coord/cluster.toml, and coordctl reads it here.
[cluster]
name = "{name}"
id = "{id}"
{nodes}
[storage]
dir = "/var/lib/coord"

[security]
ca = "certs/ca.crt"
cert = "certs/{{node}}.crt"
key = "certs/{{node}}.key"

# To hear of failovers and warnings, put the URL of a chat's webhook into this file.
# [notifications]
# url_file = "webhook-url"

# The certificate that coordctl uses.
[client]
cert = "certs/{admin}.crt"
key = "certs/{admin}.key"

[[access]]
name = "{admin}"
role = "admin"
"""

_DEPLOY: Final = """\
# What `coordctl deploy` installs where. A host runs the node of the same name, if there is one.
"""


def create_cluster(directory: Path, name: str, destinations: Sequence[str]) -> list[str]:
    """Returns warnings. Raises ConfigError, and has then changed nothing."""
    if not HOST_NAME.fullmatch(name):
        raise ConfigError(f"{name!r} cannot name a cluster: use {HOST_NAME_RULE}")
    if parse_ip(name):
        raise ConfigError(f"{name} is an address: the cluster's name comes before its hosts")
    hosts = [parse_host(text, f"n{number}") for number, text in enumerate(destinations, 1)]
    _check_hosts(hosts)
    for entry in (CLUSTER_FILE, DEPLOY_FILE, CERTS, DASHBOARD_TOKEN_FILE, ".gitignore"):
        refuse_existing(directory / entry)
    folder = directory / CERTS
    with all_or_nothing() as edits:
        edits.create(directory / ".gitignore", IGNORED)
        edits.create(directory / HISTORY_FILE, HEADING)
        edits.folder(folder, 0o700)
        for owner in (certs.AUTHORITY, ADMIN, *(host.name for host in hosts)):
            edits.reserve(folder / f"{owner}.crt", folder / f"{owner}.key")
        certs.create_authority(folder, name=name)
        certs.issue(folder, ADMIN, kind="client")
        for host in hosts:
            certs.issue(folder, host.name, hosts=[host.address])
        unique = f"{name}-{SystemRandomSource().token(6).hex()}"
        nodes = "".join(map(_node_section, hosts))
        text = _CLUSTER.format(name=name, id=unique, nodes=nodes, admin=ADMIN)
        edits.create(directory / CLUSTER_FILE, text)
        edits.create(directory / DEPLOY_FILE, _DEPLOY + "".join(host.section for host in hosts))
        add_token(edits, directory)
        config = load_config(load(directory).config_path)
    return [
        *(f"{warning.message}; {warning.suggestion}" for warning in config.warnings),
        *(
            f"other machines cannot reach {host.name} at {host.address}"
            for host in hosts
            if is_loopback(host.address)
        ),
    ]


def _check_hosts(hosts: Sequence[NewHost]) -> None:
    if len(hosts) > NODES_MAX:
        raise ConfigError(
            f"a cluster has at most {NODES_MAX} nodes: name three or five hosts here, and the "
            f"others with `coordctl service add --host`"
        )
    for index, host in enumerate(hosts):
        if host.name.lower() in (certs.AUTHORITY, ADMIN):
            raise ConfigError(f"'{host.name}' cannot name a host: a certificate has that name")
        if not _is_dns_name(host.name):
            raise ConfigError(f"'{host.name}' cannot name a node: use a name such as n1")
        for other in hosts[:index]:
            if host.name.lower() == other.name.lower():
                raise ConfigError(f"two hosts have the name {host.name}: give each its own")
            if host.address == other.address:
                raise ConfigError(f"{host.address} is listed twice: each node needs its own host")


def _is_dns_name(name: str) -> bool:
    return all(name.split(".")) and parse_ip(name) is None


def _node_section(host: NewHost) -> str:
    lines = ["", "[[node]]", f"name = {toml(host.name)}"]
    lines += [f"{key} = {toml(join_address(host.address, port))}" for key, port in PORTS.items()]
    if parse_ip(host.address) is None:
        lines.append('listen = "*"  # On the host itself, its name may resolve to 127.0.1.1.')
    return "\n".join((*lines, ""))
