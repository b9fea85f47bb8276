"""Adds a host to a cluster's directory, or a node or services to a host that it has."""

import re
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from coord.config import certs
from coord.config import load as load_config
from coord.config.cert_checks import host_names
from coord.config.chains import parse
from coord.config.load import read_text, read_toml
from coord.deployment.databases.tls import DatabaseTls
from coord.deployment.directory import identities, inventory, keys
from coord.deployment.directory.agent_file import AgentFile
from coord.deployment.directory.edits import Edits, toml
from coord.deployment.editing import host_copy, host_removal
from coord.deployment.editing.new_host import NewHost
from coord.deployment.layout import (
    AGENT_FILE,
    CERTS,
    CLUSTER_FILE,
    DATABASES,
    DEPLOY_FILE,
    HOSTS,
    ServicePaths,
)
from coord.errors import ConfigError
from coord.net.addresses import join_address, parse_ip, split_address

_PORTS = ("peer", "api", "http", "dns")
_SECTION = re.compile(r"""(?m)(^[ \t]*(#.*)?\r?\n)*^[ \t]*\[\[?([\w."' -]+)\]\]?[ \t]*(#.*)?\r?$""")
"""A header, with the comments and empty lines above it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Choices:
    """The options of `coordctl add-host`. Empty or None: the default."""

    like: str = ""
    services: tuple[str, ...] | None = None
    node: bool | None = None
    observer: bool = False
    zone: str = ""
    region: str = ""
    ssh: str = ""


class HostAddition:
    """Describes the directory as it was at its creation. It writes only what is missing, so a host
    that is listed gets nothing but what the choices name. Raises ConfigError."""

    def __init__(self, directory: Path, host: NewHost, choices: Choices) -> None:
        self._directory, self._choices, name = directory, choices, host.name
        path = inventory.find(directory)
        self.config = load_config(directory / CLUSTER_FILE)
        self._listed = listed = inventory.read(path, self.config)
        self._nodes = _node_tables(directory)
        self.is_listed = name in listed.hosts
        self._check(host)
        kept = None if self.is_listed else host_removal.last_host_removal(directory, name)
        self._earlier = kept and host_removal.removed_host(kept, name)
        self._kept = kept if self._earlier else None
        """The folder with its files, if it was removed."""
        self.model = choices.like or max(listed.hosts, key=lambda one: len(self._services_of(one)))
        self.host = replace(host, ssh=listed.hosts.get(name) or self._destination(host))
        had_node = name in _node_tables(self._kept) if self._kept else not self.is_listed
        wants_node = (had_node or choices.observer) if choices.node is None else choices.node
        self.adds_node = wants_node and name not in self._nodes
        self.has_node = self.adds_node or name in self._nodes
        wanted = self._wanted_services()
        self.services = [
            one for one in listed.services if one.name in wanted and name not in one.hosts
        ]
        """Those that it gains."""

    @property
    def changes_directory(self) -> bool:
        return not self.is_listed or self.adds_node or bool(self.services)

    def describe(self) -> str:
        parts = ["a node"] * self.adds_node + [one.name for one in self.services]
        origin = ""
        if self._choices.services is None and not self.is_listed:
            returns = self._kept and not self._choices.like
            origin = ", as before its removal" if returns else f", like {self.model}"
        return f"add {self.host.name} to the directory with {', '.join(parts)}{origin}"

    def write(self, edits: Edits) -> list[str]:
        """Returns warnings."""
        directory = self._directory
        if not self.is_listed:
            _insert(edits, directory / DEPLOY_FILE, "host", self.host.section)
        if self.adds_node:
            _insert(edits, directory / CLUSTER_FILE, "node", self._node_section())
        if self.has_node and not self.config.security.insecure:
            self._issue_node_certificate(edits)
        self.admit(edits)
        warnings = [one for service in self.services for one in self._add_service(edits, service)]
        if self.changes_directory:
            tables = (*self._nodes.values(), *_node_tables(self._kept).values())
            host_removal.replace_endpoints(edits, directory, {one["api"] for one in tables})
        return warnings

    def admit(self, edits: Edits) -> bool:
        """Adds the address to the databases' lists that name each of their hosts. Returns whether
        one has login rules of that kind, which its servers need before the host can clone."""
        has_rules = False
        for service in self.services:
            folders = self._folders(service)
            addresses = [*map(host_copy.member_host, folders)]
            shared = AgentFile(folders[0].parent.parent, folders[0].name).shared
            for path in filter(None, (shared, *(one / AGENT_FILE for one in folders))):
                with edits.document(path) as file:
                    routers = file.get("mariadb", {}).get("routers", [])
                    if addresses[0] in routers and self.host.address not in routers:
                        routers.append(self.host.address)
                    rules = file.get("postgres", {}).get("access", [])
                    has_rules |= _extend(rules, addresses, self.host.address)
        return has_rules

    # ---- what it gets ----

    def _check(self, host: NewHost) -> None:
        name, choices, hosts = host.name, self._choices, self._listed.hosts
        for other in hosts:
            if other == name and host.address not in self._addresses(name):
                raise ConfigError(
                    f"{name} is already at {self._address(name)}: choose another name, or if that "
                    f"machine is lost, run: coordctl replace-host {name} {host.ssh}"
                )
            if other != name and other.lower() == name.lower():
                raise ConfigError(f"there is already a host {other}: choose another name")
            if other != name and host.address in self._addresses(other):
                raise ConfigError(f"{other} is already at {host.address}: give another address")
        owners = (certs.AUTHORITY, *(rule.name.lower() for rule in self.config.security.access))
        if not self.is_listed and (name.lower() in owners or parse_ip(name)):
            raise ConfigError(
                f"{name} cannot name a host, because it is an address or a certificate's name: "
                f"write a name such as n4, and then the address"
            )
        if not self.is_listed and host_removal.deployed_identities(self._directory, name):
            raise ConfigError(
                f"{CLUSTER_FILE} still admits an earlier machine of {name}; first run: coordctl "
                f"remove-host {name}"
            )
        if choices.like and choices.like not in hosts:
            raise ConfigError(
                f"{DEPLOY_FILE} has no host '{choices.like}'; it has: {', '.join(hosts)}"
            )
        known = [one.name for one in self._listed.services]
        for unknown in (one for one in choices.services or () if one not in known):
            raise ConfigError(
                f"{DEPLOY_FILE} has no service '{unknown}'; it has: {', '.join(known) or 'none'}"
            )
        if choices.ssh and not inventory.destination_host(choices.ssh):
            raise ConfigError(
                f"{choices.ssh!r} is not a destination for ssh, such as ssh://anna@10.0.0.4:2222"
            )

    def _wanted_services(self) -> list[str]:
        choices = self._choices
        if choices.services is not None:
            return list(choices.services)
        if choices.like or not (self._kept or self.is_listed):
            return self._services_of(self.model)
        earlier = read_toml(self._kept / DEPLOY_FILE).get("service", ()) if self._kept else ()
        return [one["name"] for one in earlier if self.host.name in one["hosts"]]

    def _destination(self, host: NewHost) -> str:
        """By default with the user and the port of its earlier machine, or of the model."""
        if self._choices.ssh:
            return self._choices.ssh
        old = self._earlier.ssh if self._earlier else self._listed.hosts[self.model]
        old_api = _node_tables(self._kept).get(host.name, {}).get("api")
        if old_api and split_address(old_api)[0] == host.ssh:
            return old  # It may be an alias.
        user = host.ssh.rpartition("@")[0] or old.removeprefix("ssh://").rpartition("@")[0]
        user = f"{user}@" if user else ""
        if port := re.fullmatch(r"ssh://.*:(\d+)", old):
            return f"ssh://{user}{join_address(host.address, int(port[1]))}"
        return user + host.address

    def _services_of(self, host: str) -> list[str]:
        return [one.name for one in self._listed.services if host in one.hosts]

    def _addresses(self, host: str) -> list[str]:
        """The first is the one at which clients reach it."""
        node = self._nodes.get(host, {})
        found = [split_address(node[port])[0] for port in ("api", *_PORTS) if port in node]
        folders = host_removal.service_folders(self._directory, host).values()
        found += filter(None, map(host_copy.member_host, folders))
        return [
            one.lower() for one in (*found, inventory.destination_host(self._listed.hosts[host]))
        ]

    def _address(self, host: str) -> str:
        return self._addresses(host)[0]

    def _location(self, model: dict[str, Any]) -> dict[str, str]:
        """Its zone and region, for a table like `model`. They are never guessed, because a wrong or
        missing one would mislead drains and the choice of a standby."""
        name = self.host.name
        own = self._nodes.get(name) or _node_tables(self._kept).get(name, {})
        found = {key: getattr(self._choices, key) or own.get(key, "") for key in host_copy.LOCATION}
        for key in (key for key in found if model.get(key) and not found[key]):
            raise ConfigError(f"other hosts have a {key}, such as {model[key]}: add --{key}")
        return found

    def _folders(self, service: inventory.Service) -> list[Path]:
        """Those of its present hosts, beginning with the one to copy."""
        parent = self._directory / ServicePaths(service.name).source / HOSTS
        return [parent / one for one in sorted(service.hosts, key=lambda one: one != self.model)]

    # ---- the node ----

    def _node_section(self) -> str:
        name, address = self.host.name, self.host.address
        model = _node_tables(self._kept).get(name) or self._nodes.get(self.model)
        model = model or next(iter(self._nodes.values()))
        ports = {key: split_address(model[key]) for key in _PORTS if key in model}
        values = {"name": name} | {key: join_address(address, one[1]) for key, one in ports.items()}
        hosts = {host for host, _ in ports.values()}
        if model["name"] == name and address in hosts:
            values = dict(model)
        elif len(hosts) > 1:
            raise ConfigError(
                f"the node {model['name']} has several addresses, so one is not enough for {name}: "
                f"write its [[node]] and [[host]] yourself, and run this with --like {self.model}"
            )
        else:
            for key in (key for key in model if key.startswith("listen")):
                if re.match(r"\*|0\.0\.0\.0|\[?::1?(\]|$)|127\.0\.0\.1\b|localhost", model[key]):
                    values[key] = model[key]  # Any other is an address of the model's machine.
            if not parse_ip(address):  # On the host itself, its name may resolve to 127.0.1.1.
                values.setdefault("listen", "*")
        values |= {key: value for key, value in self._location(model).items() if value}
        return "\n[[node]]\n" + "".join(f"{key} = {toml(one)}\n" for key, one in values.items())

    def _issue_node_certificate(self, edits: Edits) -> None:
        """One that exists stays, as from another CA, unless it is for an earlier address."""
        name, folder = self.host.name, self._directory / CERTS
        cert, key = (folder / f"{name}.{end}" for end in ("crt", "key"))
        node = _node_tables(self._directory)[name]
        hosts = [*dict.fromkeys(split_address(node[port])[0] for port in ("api", "http"))]
        if cert.exists():
            named = {one for found in parse(keys.read(cert))[:1] for one in host_names(found)}
            if not self.adds_node or name not in named or named >= set(hosts):
                return
        edits.vacate(cert, key)
        certs.issue(folder, name, hosts=hosts)

    # ---- the services ----

    def _add_service(self, edits: Edits, service: inventory.Service) -> Iterator[str]:
        directory, name = self._directory, self.host.name
        model, *peers = self._folders(service)
        values = AgentFile(model.parent.parent, model.name).values
        if "mysql" in values and ":" in self.host.address:
            raise ConfigError("MySQL cannot clone from an IPv6 address: give the host a DNS name")
        if (model.with_name(name) / AGENT_FILE).exists():  # As after a restore without the host.
            host_copy.move_folder(edits, model.with_name(name), self.host.address)
        else:
            kept = host_removal.service_folders(self._kept, name) if self._kept else {}
            member_keys = self._location({} if service.name in kept else values.get("member", {}))
            member_keys |= dict.fromkeys(() if self._choices.like else host_copy.RANK, "")
            if values.get("process", {}).get("run") == "sdk":
                member_keys = {}  # Its program has these settings.
            copied = host_copy.copy_folder(
                edits,
                model,
                host_copy.member_host(model) or self._address(model.name),
                self.host,
                peers=peers,
                earlier=kept.get(service.name),
                member_keys=member_keys,
            )
            if copied:
                source = model.relative_to(directory)
                yield f"{name} gets unchanged copies of {', '.join(copied)} from {source}/"
        with edits.document(directory / DEPLOY_FILE) as file:
            next(one for one in file["service"] if one["name"] == service.name)["hosts"].append(
                name
            )
        yield from self._add_identity(edits, service.name, model.name)
        grown = replace(service, hosts=(*service.hosts, name))
        if (tls := DatabaseTls(directory, grown)).has_begun:
            tls.issue_certificates(edits)
        for kind in (kind for kind in DATABASES if kind in values):
            if not (service.routers or "virtual_ip" in values):
                yield (
                    f"clients of {service.name} that you maintain yourself must list {name}, which "
                    f"can become its primary; see: coordctl service connection {service.name}"
                )
            if len(grown.hosts) == 3 and values[kind].get("synchronous") == "on":
                yield (
                    f"{service.name} commits without a standby while none is up; with three hosts, "
                    f'it can afford synchronous = "strict"'
                )

    def _add_identity(self, edits: Edits, service: str, model: str) -> list[str]:
        """With the model's rights, under a name that no earlier machine has. Returns warnings."""
        directory, path, name = self._directory, self._directory / CLUSTER_FILE, self.host.name
        rules = {rule["name"]: rule for rule in read_toml(path).get("access", ())}
        if not (rule := rules.get(str(identities.identity_of(self.config, service, model)))):
            return []
        if (own := str(identities.identity_of(self.config, service, name))) not in rules:
            values = {"name": own} | {key: rule[key] for key in ("role", "groups") if key in rule}
            lines = "".join(f"{key} = {toml(value)}\n" for key, value in values.items())
            _insert(edits, path, "access", f"\n[[access]]\n{lines}")
        reused = [one for one in identities.reused(directory) if one[:2] == (service, name)]
        warnings = identities.replace_identities(edits, directory, reused)
        identity = identities.identity_of(load_config(path), service, name)
        if not (self.config.security.insecure or (files := identity.files(directory))[0].exists()):
            edits.reserve(*files)
            certs.issue(directory / CERTS, str(identity), kind="client")
        return warnings


def _node_tables(folder: Path | None) -> dict[str, dict[str, Any]]:
    """By name, those of a directory or of a removal's folder."""
    nodes = read_toml(folder / CLUSTER_FILE).get("node", ()) if folder else ()
    return {one["name"]: one for one in nodes}


def _extend(entries: list[str], addresses: list[str], new: str) -> bool:
    """Repeats, for the new address, each entry that the list has for all of these. Returns whether
    there is any."""
    found = False
    for entry in [*map(str, entries)]:
        *copies, own = (
            host_copy.address_replacer(addresses[0], one)(entry) for one in (*addresses, new)
        )
        if own != entry and all(one in entries for one in copies):
            found = True
            if own not in entries:  # The order of login rules matters.
                entries.insert(max(map(entries.index, copies)) + 1, own)
    return found


def _insert(edits: Edits, path: Path, key: str, section: str) -> None:
    """Puts the section after the last [[key]]. A comment belongs to the section below it."""
    text = read_text(path)
    headers = [*_SECTION.finditer(text)]
    own = [number for number, one in enumerate(headers) if one[3].strip("\"' ") == key]
    if not own or own[-1] == len(headers) - 1:
        edits.append(path, section)
        return
    following = headers[own[-1] + 1]
    # Comments that follow a key directly, and end with an empty line, are the upper section's.
    upper = re.match(r"([ \t]*#.*\n)+(?=[ \t]*\r?\n)", following[0])
    at = following.start() + (upper.end() if upper else 0)
    edits.replace(path, text[:at] + section + text[at:])
