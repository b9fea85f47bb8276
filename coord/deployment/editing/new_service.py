"""Adds a service to a cluster's directory."""

import re
from collections.abc import Iterator, Sequence
from ipaddress import ip_interface
from pathlib import Path
from typing import Final

from coord.config import Config, certs
from coord.config import load as load_config
from coord.deployment.databases.tls import DatabaseTls
from coord.deployment.directory import identities, inventory
from coord.deployment.directory.edits import Edits, all_or_nothing, locked
from coord.deployment.editing import service_texts as texts
from coord.deployment.editing.new_host import NewHost, parse_host
from coord.deployment.editing.service_removal import (
    kept_secrets,
    last_removal,
    restore_files,
    restore_settings,
)
from coord.deployment.editing.service_texts import NewService
from coord.deployment.layout import (
    AGENT_FILE,
    CERTS,
    CLUSTER_FILE,
    DEPLOY_FILE,
    DROP_INS,
    HOSTS,
    IGNORED_SECRETS,
    REQUIREMENTS_FILE,
    SECRET_NAME,
    SERVICE_NAME,
    SERVICE_NAME_RULE,
)
from coord.deployment.loading.directory import load, node_hosts
from coord.deployment.model import Deployment, Unit
from coord.errors import ConfigError
from coord.net.addresses import parse_ip

_JOINS_GROUP: Final = re.compile(rb"coord(\.(sync\.)?Member\(|\.\(\*Client\)\.Run\b)")
"""Matches the SDK's use in Python source or a Go binary."""
_PYTHON_WORD: Final = re.compile(r"\b(python[\d.]*|gunicorn|uvicorn|flask|celery)\b|\.py\b")


def add_service(
    directory: Path, service: NewService, wanted: Sequence[str]
) -> tuple[dict[str, str], list[str]]:
    """`wanted` are names of hosts, or new hosts; none means all. Returns the address of each of the
    service's hosts, and warnings. Raises ConfigError, and has then changed nothing."""
    _check_options(service)
    inventory.find(directory)
    with locked(directory), all_or_nothing() as edits:
        deployment = load(directory)
        config = load_config(deployment.config_path)
        _check_cluster(config, service)
        addresses, new_hosts = _choose_hosts(deployment, config, wanted)
        if service.database == "mysql" and any(":" in one for one in addresses.values()):
            raise ConfigError("MySQL cannot clone from an IPv6 address: give the hosts DNS names")
        names_files = any(service.paths.etc in word for word in service.command)
        lacks_files = names_files and not (directory / service.paths.source).exists()
        _write_folder(edits, directory, config, service, addresses)
        hosts = list(addresses)
        listed = inventory.Service(service.name, tuple(hosts), (), ())
        for step in DatabaseTls(directory, listed).remaining_steps():
            step(edits)
        edits.append(directory / CLUSTER_FILE, texts.cluster_sections(service, hosts))
        section = texts.deploy_section(service, hosts, requirements=_is_python(directory, service))
        sections = [*(host.section for host in new_hosts), section]
        edits.append(directory / DEPLOY_FILE, "".join(sections))
        reused = (one for one in identities.reused(directory) if one.service == service.name)
        identities.replace_identities(edits, directory, reused)
        if returns := bool(kept_secrets(directory, service.name, service.database, {})):
            restore_settings(edits, directory, service.name, service.database)
        copied = (returns or lacks_files) and restore_files(edits, directory, service.name)
        try:
            agent, *_ = load(directory).units(service.name, "agent").values()
        except ConfigError as error:
            raise ConfigError(f"{service.name} was not added: {error.message}") from None
    warnings = list(_warnings(service, addresses, agent))
    if returns:
        warnings.append(
            f"{service.name} was removed earlier, and continues with its passwords, its server's "
            f"settings, and any data that its hosts have kept"
        )
    elif copied:
        warnings.append(f"{service.name} was removed earlier, and has its former files again")
    return addresses, warnings


def _is_python(directory: Path, service: NewService) -> bool:
    """Whether it may be a Python program. Its files may still have to be written."""
    folders = (directory, last_removal(directory, service.name) or directory)
    has_file = any((one / service.paths.source / REQUIREMENTS_FILE).exists() for one in folders)
    looks_so = service.sdk or any(map(_PYTHON_WORD.search, service.command))
    return bool(service.command) and (has_file or looks_so)


def _check_options(service: NewService) -> None:
    if not SERVICE_NAME.fullmatch(service.name):
        raise ConfigError(f"{service.name!r} cannot name a service: use {SERVICE_NAME_RULE}")
    if bool(service.command) == bool(service.database):
        raise ConfigError("specify either a program after `--`, or --database")
    if service.sdk and service.database:
        raise ConfigError("--sdk is for a program of your own: leave it out for a database")
    if service.sdk and service.http_check:
        raise ConfigError(
            "with --sdk, the program reports its own health: leave out --http-check, and give a "
            "router --protocol http"
        )
    if service.sdk and service.virtual_ip:
        raise ConfigError("with --sdk, no agent knows when to move a virtual IP: use --router")
    if service.database and service.http_check:
        raise ConfigError("a database has a check of its own: leave out --http-check")
    if (service.http_check or service.router) and not service.member_port:
        raise ConfigError("--http-check and --router need the program's port: add --port")
    if service.read_router and not service.database:
        raise ConfigError("--read-router needs --database: a program does not run on a standby")
    if service.protocol and service.database:
        raise ConfigError("a database's router knows its protocol: leave out --protocol")
    if service.protocol and not service.router:
        raise ConfigError("--protocol is a setting of the router: add --router")
    if service.pool_transactions and not (service.router and service.database == "postgres"):
        raise ConfigError("--pool-transactions needs --database postgres and --router")
    if service.http_check and not re.fullmatch(r"/[!-~]*", service.http_check):
        raise ConfigError("--http-check must be the path of a URL, such as /healthz")
    if service.virtual_ip and not re.fullmatch(r"[0-9A-Fa-f.:]+/[0-9]+", service.virtual_ip):
        raise ConfigError("--virtual-ip must be ADDRESS/PREFIX, such as 10.0.0.100/24")
    if re.search("[\ud800-\udfff]", "".join(service.command)):
        raise ConfigError("the program's arguments must be UTF-8 text")
    if service.command and not re.fullmatch(r"/.+|[^/\s-][^/\s]*", service.command[0]):
        raise ConfigError(
            f"{service.command[0]!r} is not a program on the hosts: give its absolute path or its "
            f"name, and then each argument as a word of its own"
        )


def _check_cluster(config: Config, service: NewService) -> None:
    if config.security.insecure or not config.security.require_client_cert:
        raise ConfigError(
            f"the service would get certificates, but with `insecure` or `require_client_cert = "
            f"false` in {CLUSTER_FILE}, the nodes ignore those: write its files by hand"
        )
    if service.name in dict(config.groups):
        raise ConfigError(
            f"{CLUSTER_FILE} already has a group {service.name}: choose another name, or edit the "
            f"files of that service"
        )


def _choose_hosts(
    deployment: Deployment, config: Config, wanted: Sequence[str]
) -> tuple[dict[str, str], list[NewHost]]:
    """The chosen hosts' addresses by name, and those of them that are new."""
    known = {host.name: inventory.destination_host(host.ssh) for host in deployment.hosts}
    known |= {node.name: node_hosts(node)[0] for node in config.nodes}
    chosen: dict[str, str] = {}
    new: list[NewHost] = []
    for text in wanted or list(known):
        name = text
        if text not in known:
            if not re.search("[=@.:]", text):
                raise ConfigError(
                    f"there is no host {text!r}, only {', '.join(known)}: write a new one as "
                    f"NAME=[USER@]ADDRESS"
                )
            free = next(f"h{n}" for n in range(1, len(known) + 2) if f"h{n}" not in known)
            host = parse_host(text, free)
            for other, address in known.items():
                if host.name == other or host.address == address:
                    raise ConfigError(f"{other} is already at {address}: write --host {other}")
            new.append(host)
            name, known[host.name] = host.name, host.address
        if name in chosen:
            raise ConfigError(f"the host {name} is listed twice")
        chosen[name] = known[name]
    return chosen, new


def _write_folder(
    edits: Edits, directory: Path, config: Config, service: NewService, addresses: dict[str, str]
) -> None:
    folder = directory / service.paths.source
    endpoints = [node.api for node in config.nodes]
    if secrets := texts.secret_files(service):
        edits.create(folder / ".gitignore", IGNORED_SECRETS)
        secrets |= kept_secrets(directory, service.name, service.database, secrets)
    for name, text in secrets.items():
        edits.create(folder / name, text, secret=True)
    edits.create(folder / DROP_INS["agent"] / "service.conf", texts.agent_drop_in(service))
    if service.routers:
        edits.create(folder / DROP_INS["router"] / "service.conf", texts.router_drop_in(service))
    if service.database:
        edits.create(folder / AGENT_FILE, texts.shared_agent_file(service, addresses))
    for host in addresses:
        own = folder / HOSTS / host
        agent = texts.agent_file(service, host, addresses, endpoints, config.cluster.id)
        edits.create(own / AGENT_FILE, agent)
        for file in service.routers:
            edits.create(own / file, texts.router_file(service, file, host, endpoints))
        identity = service.paths.identity(host)
        edits.reserve(*(directory / CERTS / f"{identity}.{end}" for end in ("crt", "key")))
        certs.issue(directory / CERTS, identity, kind="client")


def _warnings(service: NewService, addresses: dict[str, str], agent: Unit) -> Iterator[str]:
    if not service.sdk and any(_JOINS_GROUP.search(file.content) for file in agent.files):
        yield (
            f"the program seems to use an SDK of coord. If it is to hold the role itself, run "
            f"`coordctl service remove {service.name}`, and add it with --sdk"
        )
    if len(addresses) == 1:
        yield "with only one host, the service cannot fail over"
    if service.pool_transactions:
        yield (
            "with --pool-transactions, a caller loses its session's state after each transaction, "
            "mostly without an error: SET, advisory locks, temporary tables, LISTEN and, on Debian "
            "12, prepared statements. Use it only for programs that are written for that"
        )
    if service.database in ("mariadb", "mysql") and not (service.router or service.virtual_ip):
        yield "without --router or --virtual-ip, clients have no address that follows the primary"
    if any(SECRET_NAME.search(word) for word in service.command[1:]):
        yield "other accounts on a host can read a program's arguments: put secrets into a file"
    if service.database == "mysql":
        yield (
            "Debian has no package of MySQL: before you deploy, install the server and client of "
            "MySQL 8.4 or newer on each host, and disable the service mysql"
        )
    if service.command and re.match("/(home|root|tmp)/", service.command[0]):
        yield "a service cannot see /home, /root and /tmp: install the program elsewhere"
    if service.virtual_ip:
        network = ip_interface(service.virtual_ip).network
        for host, address in addresses.items():
            if (ip := parse_ip(address)) and ip not in network:
                yield (
                    f"{host} is at {address}, outside {network}: unless it also has an address in "
                    f"that network, set `interface` in its {AGENT_FILE}"
                )
