"""Loads a cluster's directory, and checks all of it that does not depend on the hosts."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

from coord.config import Config
from coord.config import load as load_config
from coord.config.cert_checks import expiry_remedy, find_problems
from coord.config.schema import NodeConfig, path_for_node
from coord.deployment.databases.defaults import UNIT_SETTINGS
from coord.deployment.databases.variables import add_database_files
from coord.deployment.directory import inventory, keys
from coord.deployment.directory.webhook import url_file_contents
from coord.deployment.layout import CERTS, CLUSTER_FILE
from coord.deployment.loading.service_folder import ServiceFolder
from coord.deployment.model import Deployment, File, Host, Unit
from coord.errors import ConfigError
from coord.net.addresses import parse_ip, split_address


def load(directory: Path) -> Deployment:
    """Raises ConfigError, with the first error of each node and member."""
    directory = directory.absolute()
    path = inventory.find(directory)
    config = load_config(directory / CLUSTER_FILE)
    listed = inventory.read(path, config)
    _check_paths(directory, config)
    guard = keys.KeyGuard(config)
    errors: list[str] = []
    units: dict[str, list[Unit]] = {name: [] for name in listed.hosts}
    security, client = config.security, config.client
    if security.ca and client.cert and client.key and client.cert.exists():
        with _collect(errors):
            keys.check_client(security.ca, client.cert, client.key)
    for node in config.nodes:
        with _collect(errors):
            units[node.name].append(_node_unit(directory, config, node, guard))
    addresses = [inventory.destination_host(ssh) for ssh in listed.hosts.values()]
    addresses += [host for node in config.nodes for host in node_hosts(node)]
    owners = {parse_ip(address): "a host" for address in addresses}
    for service in listed.services:
        folder = ServiceFolder(directory, config, service, guard)
        for host in service.hosts:
            with _collect(errors):
                ports = [port for one in units[host] if one.kind == "node" for port in one.ports]
                units[host] += [_deny_ports(_set_limits(one), ports) for one in folder.units(host)]
        for ip in folder.virtual_ips:
            if (owner := owners.setdefault(ip, service.name)) != service.name:
                errors.append(f"the virtual IP {ip} of {service.name} already belongs to {owner}")
    order = ("node", "agent", "router")
    hosts = tuple(
        Host(name, ssh, tuple(sorted(units[name], key=lambda unit: order.index(unit.kind))))
        for name, ssh in listed.hosts.items()
    )
    if errors := list(dict.fromkeys((*errors, *_conflicts(hosts)))):
        raise ConfigError("\n".join(errors))
    return add_database_files(Deployment(directory, hosts))


def node_hosts(node: NodeConfig) -> list[str]:
    """The hosts that a node's certificate must name. The first is that of its gRPC port."""
    return list(dict.fromkeys(split_address(address)[0] for address in (node.api, node.http)))


@contextmanager
def _collect(errors: list[str]) -> Iterator[None]:
    try:
        yield
    except ConfigError as error:
        errors.append(error.message)


def _check_paths(directory: Path, config: Config) -> None:
    """The same file must work in the directory and in /etc/coord."""
    file = directory / CLUSTER_FILE
    if config.storage.dir.is_relative_to(directory):
        raise ConfigError(
            f'{file}: a node cannot store its data beside this file: set dir = "/var/lib/coord" '
            f"under [storage]"
        )
    for key in ("ca", "cert", "key"):
        path = getattr(config.security, key)
        if path and path.parent != directory / CERTS:
            raise ConfigError(
                f"{file}: security.{key} must be a relative path in {CERTS}/, such as "
                f'"{CERTS}/{path.name}", so that it is right both here and on the hosts'
            )


def _node_unit(directory: Path, config: Config, node: NodeConfig, guard: keys.KeyGuard) -> Unit:
    security = config.security
    contents = {directory / CLUSTER_FILE: keys.read(directory / CLUSTER_FILE)}
    if not security.insecure:
        paths = [
            directory / CERTS / path_for_node(path, node.name).name
            for path in (security.ca, security.cert, security.key)
        ]
        ca, cert, key = map(keys.read, paths)
        if problems := find_problems(ca, cert, key, names=[node.name, *node_hosts(node)]):
            parts = filter(None, (", and ".join(problems), expiry_remedy(ca, cert, node.name)))
            raise ConfigError(f"{node.name} cannot use {paths[1]}: {'; '.join(parts)}")
        contents |= zip(paths, (ca, cert, key), strict=True)
        for path, content in contents.items():
            guard.check(path, content, own=cert if path in paths[1:] else b"")
    contents |= url_file_contents(directory, config)
    files = (
        File(f"/etc/coord/{path.relative_to(directory)}", content, source=path)
        for path, content in contents.items()
    )
    ports = dict.fromkeys(node.listen_address(port)[1] for port in node.ports)
    return Unit("node", node.name, tuple(files), ports=tuple(ports), address=node.api)


def _deny_ports(unit: Unit, ports: list[int]) -> Unit:
    """Forbids binding the node's ports, for clients that take a database's certificate for a node's
    (see `coord.tls.nodes_ca`). systemd needs libbpf for this, and version 257 loses the rules at a
    daemon-reload. `tcp` would omit MPTCP."""
    rules = (f"SocketBindDeny={port}" for port in ports)
    unit = _add_drop_in(unit, "coord-node-ports", "The ports of this host's node.", *rules)
    return replace(unit, packages=(*unit.packages, "libbpf1")) if ports and unit.data else unit


def _set_limits(unit: Unit) -> Unit:
    """The file's name sorts first, so that the operator's drop-ins override it."""
    if unit.data and (settings := UNIT_SETTINGS.get(unit.database)):
        return _add_drop_in(unit, "00-coord-database", "As in Debian's own unit.", *settings)
    return unit


def _add_drop_in(unit: Unit, name: str, comment: str, *settings: str) -> Unit:
    text = "".join(f"{line}\n" for line in (f"# {comment}", "[Service]", *settings))
    file = File(f"/etc/systemd/system/{unit.name}.d/{name}.conf", text.encode(), 0o644, "root")
    return replace(unit, files=(*unit.files, file))


def _conflicts(hosts: tuple[Host, ...]) -> Iterator[str]:
    members: dict[tuple[str, str], str] = {}
    for host in hosts:
        users: dict[int, Unit] = {}
        for unit in host.units:
            for port in unit.ports:
                if (other := users.setdefault(port, unit)) is not unit:
                    yield (
                        f"on {host.name}, {other.name} and {unit.name} both use port {port}: "
                        f"choose another port for one of them"
                    )
            if unit.member:
                first = members.setdefault((unit.group, unit.member), host.name)
                if first != host.name:
                    yield (
                        f"the members of {unit.group} on {first} and {host.name} both have the id "
                        f"'{unit.member}': give each its own"
                    )
