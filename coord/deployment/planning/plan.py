"""Compares a host with the directory: what has to change, and what forbids it."""

import ipaddress
import re
import tomllib
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from enum import IntEnum
from pathlib import Path
from typing import Any

from cryptography import x509

from coord.config import Config
from coord.config.document import RELOADED_KEYS, machine_settings, node_settings
from coord.config.load import parse
from coord.deployment.layout import DATABASES, ROUTER_ENDPOINTS, ServicePaths
from coord.deployment.model import File, Host, Unit
from coord.deployment.package import Package
from coord.deployment.planning import host_checks
from coord.deployment.planning.path_summary import summarize
from coord.deployment.remote.survey import (
    CA_FILE,
    CLUSTER_FILE,
    MEMBER_CERT,
    ROUTER_SETTINGS,
    VENV_PACKAGE,
    MemberName,
    Survey,
    main_file,
    unit_named,
)
from coord.errors import ConfigError

CERTIFICATE = re.compile(rb"-----BEGIN CERTIFICATE-----.*?-----END CERTIFICATE-----", re.DOTALL)
AGENT_KEYS_FIXED = (
    ("member", "group"),
    ("member", "id"),
    ("agent", "state"),
    ("witness", "socket"),
    *((kind, "data") for kind in DATABASES),
)
"""They say which member an agent is, and where its data is."""
SDK_KEYS = (
    *(("member", key) for key in ("address", "cluster", "ca", "cert", "key", "token")),
    *(("process", key) for key in ("run", "stop_mode", "stop_signal", "stop_timeout")),
    ("agent", "host_clock"),
)
"""The keys that an SDK program gets only at its start. It learns endpoints itself."""
_DISCONNECTS = "this ends its callers' connections"


class UnitAction(IntEnum):
    """What a running unit needs. The host records it before a file changes, and until it is done,
    so that a later run continues. The names are part of that record."""

    NONE = 0
    RELOAD = 1
    RECONFIGURE = 2
    """A reload, and then a restart if the agent reports settings that need one."""
    RESTART = 3


@dataclass(slots=True)
class UnitStep:
    unit: Unit
    running: bool
    pending: UnitAction
    """What the host has on record."""
    members: list[MemberName]
    action: UnitAction = UnitAction.NONE
    write: list[File] = field(default_factory=list)
    remove: list[str] = field(default_factory=list)
    unfinished: set[str] = field(default_factory=set)
    """The paths that the host has on record as written since the unit was last known to work."""
    install_requirements: bool = False
    """Whether the host lacks the unit's Python environment."""
    trust_first: File | None = None
    """The old and the new CAs, to be in place on all hosts before any certificate changes."""
    trust_last: File | None = None
    """Only the new CAs, once every certificate has changed."""
    enable: bool = False
    """Whether systemd has yet to be told to start it at boot."""
    restarts_routers: bool = False
    """Whether the action restarts a router that runs inside an agent."""

    @property
    def needed(self) -> bool:
        return bool(self.action or self.write or self.remove or self.enable or not self.running)

    @property
    def verb(self) -> str:
        if not self.running:
            return "start"
        if self.action is UnitAction.NONE:
            return "enable" if self.enable else "update"
        return "restart" if self.action is UnitAction.RESTART else "reload"


@dataclass(slots=True)
class HostPlan:
    host: Host
    new_node: bool = False
    """Whether the host gets a node, and has never had one."""
    packages: list[str] = field(default_factory=list)
    users: list[str] = field(default_factory=list)
    install: str = ""
    """If coord has to be installed: the package's digest, followed by the kinds of databases."""
    steps: list[UnitStep] = field(default_factory=list)
    """For every unit, also if it needs nothing."""
    notes: list[str] = field(default_factory=list)
    problems: list[str] = field(default_factory=list)
    masks: list[str] = field(default_factory=list)
    """Services of the distribution that would take a unit's port."""
    revoked: set[str] = field(default_factory=set)
    """The names of the access rules that the host's node loses."""

    @property
    def changes_files(self) -> bool:
        return any(s.write or s.remove or s.trust_first or s.trust_last for s in self.steps)

    def describe(self, version: str) -> Iterator[str]:
        if self.packages:
            yield f"install the packages {', '.join(self.packages)}"
        for service in self.masks:
            yield f"mask {service}, so that no upgrade of its package starts it"
        for user in self.users:
            yield f"create the user {user}"
        if self.install:
            yield f"install coord {version}"
        yield from dict.fromkeys(
            f"add a CA to {s.trust_first.path}" for s in self.steps if s.trust_first
        )
        for step in (step for step in self.steps if step.needed):
            folder = ServicePaths(step.unit.group).etc
            if step.install_requirements:
                yield f"install the requirements of {step.unit.instance}"
            yield from (f"write {one}" for one in summarize([f.path for f in step.write], folder))
            yield from (f"remove {one}" for one in summarize(step.remove, folder))
            remark = ""
            if step.running and step.unit.kind == "agent" and step.action > UnitAction.RELOAD:
                remark = " (a primary switches over first)"
                if step.action is UnitAction.RECONFIGURE:
                    remark = f", and restart it if a changed setting needs that{remark}"
            elif step.unit.kind == "router" and step.verb == "restart":
                remark = f" (after the service's agents, one host at a time; {_DISCONNECTS})"
            if step.verb != "update":
                yield f"{step.verb} {step.unit.name}{remark}"
            if step.restarts_routers:
                yield f"restart a router inside {step.unit.name} ({_DISCONNECTS})"
        yield from dict.fromkeys(
            f"remove a CA from {s.trust_last.path}" for s in self.steps if s.trust_last
        )


def plan_host(
    host: Host, survey: Survey, package: Package, cluster_id: str, now_s: int
) -> HostPlan:
    plan = HostPlan(host, problems=list(host_checks.check_system(survey, now_s)))
    wanted = dict.fromkeys((VENV_PACKAGE, *(name for u in host.units for name in u.packages)))
    plan.packages = [name for name in wanted if survey.get("package", name) != "installed"]
    users = dict.fromkeys(unit.user for unit in host.units if unit.user)
    plan.users = [user for user in users if not survey.get("user", user)]

    digest, *databases = survey.get("host", "package").split() or [""]
    upgrade = digest != package.digest
    needed = {*(unit.database for unit in host.units), *survey.facts.get("library", {})}
    missing = needed - {"", *databases}
    if upgrade or missing:
        plan.install = " ".join([package.digest, *sorted({*databases, *missing})])
        plan.problems += host_checks.check_installation(survey, package)
        plan.notes += host_checks.untested_system(survey)
    current = parse_cluster(survey.get("text", CLUSTER_FILE))
    plan.new_node = current is None and host.has_node
    plan.problems += check_cluster(survey, cluster_id)

    for unit in (*host.units, *_other_units(plan, survey)):
        step = _plan_unit(host, unit, survey)
        if upgrade and step.running:
            step.action = max(step.action, upgrade_action(unit))
        outdated = upgrade or survey.get("outdated", unit.name)
        if outdated and step.running and step.action < UnitAction.RESTART:
            plan.notes.append(
                f"{'some processes of ' * (unit.kind == 'agent')}{unit.name} will run the old "
                f"version until you restart it"
            )
        if current and unit.kind == "node" and (new := parse_cluster(unit.main_text)):
            old, kept = ({rule.name for rule in one.security.access} for one in (current, new))
            plan.revoked = old - kept
        plan.masks += host_checks.services_to_mask(unit, survey, plan.packages)
        plan.notes += host_checks.exposures(unit)
        # A host that has the service already may be in the middle of an upgrade.
        is_new = not survey.get("text", main_file(unit)) or unit.database == "postgres"
        (plan.problems if is_new else plan.notes).extend(host_checks.check_version(unit, survey))
        for file, problem in host_checks.check_compiled_modules(unit, survey):
            (plan.notes if survey.has(file) else plan.problems).append(problem)
        plan.steps.append(step)
        plan.problems += _check_unit(step, survey, installs=bool(plan.packages))
    if not any(step.running for step in plan.steps):
        plan.problems += (
            f"it cannot resolve {name}; use an address that all hosts know, and no alias of ssh"
            for name in survey.facts.get("unresolved", {})
        )
    return plan


def upgrade_action(unit: Unit) -> UnitAction:
    """What a new version requires of the unit. A program that imports coord restarts, so that it
    mixes no modules of two versions."""
    if unit.imports_coord:
        return UnitAction.RESTART
    by_kind = {"node": UnitAction.RESTART, "agent": UnitAction.RELOAD, "router": UnitAction.NONE}
    return by_kind[unit.kind]


def _other_units(plan: HostPlan, survey: Survey) -> Iterator[Unit]:
    """Running agents that the directory lacks. They share the installation, so they follow it."""
    known = {unit.name for unit in plan.host.units}
    for name in filter(survey.is_running, survey.units()):
        if name in known:
            continue
        remedy = f"to stop it for good, run there: sudo systemctl disable --now {name}"
        if (unit := unit_named(name)).kind == "node":
            plan.problems.append(
                f"it runs {name}, which the directory does not put there; correct the host's name "
                f"in deploy.toml, or remove the node with `coordctl node remove`, and {remedy}"
            )
        else:
            plan.notes.append(f"{name} is not in the directory, and keeps running; {remedy}")
        if unit.kind == "agent":
            yield unit


def _plan_unit(host: Host, unit: Unit, survey: Survey) -> UnitStep:
    members = [(unit.group, unit.member)] if unit.member else []
    pending = UnitAction.__members__.get(survey.get("pending", unit.name), UnitAction.NONE)
    step = UnitStep(
        unit, survey.is_running(unit.name), pending, survey.members.get(unit.name) or members
    )
    step.action = pending
    if unit not in host.units:
        return step
    step.enable = survey.get("enabled", unit.name) != "enabled"
    step.write = [file for file in unit.files if not survey.has(file)]
    _plan_authorities(step, survey)
    wanted = {file.path for other in host.units for file in other.files}
    step.unfinished = set(survey.get("unfinished", unit.name).splitlines())
    step.remove = sorted(
        {*survey.get("written", unit.name).splitlines(), *step.unfinished} - wanted
    )
    needs = [_action_for(unit, file, survey) for file in step.write]
    is_program = unit.kind == "agent" and not unit.database
    old = survey.get("text", main_file(unit))
    if any(p.startswith("/etc/systemd/") or (is_program and p not in old) for p in step.remove):
        needs.append(UnitAction.RESTART)
    # After an upgrade of Debian, an environment has the packages of the former Python.
    if unit.environment:
        built_with = survey.get("text", unit.environment.marker)
        if not built_with or built_with != survey.get("host", "python"):
            step.install_requirements = True
            needs.append(UnitAction.RESTART)
    step.action = max([pending, *needs])
    if unit.kind == "agent" and step.running:
        kept = [] if step.action is UnitAction.RESTART else _own_routers(unit.main_text)
        step.restarts_routers = any(router not in kept for router in _own_routers(old))
    return step


def _own_routers(agent_file: str) -> list[tuple[object, ...]]:
    """For each router in an agent's file, the settings that a reload changes only by a restart."""
    tables = _parse_agent_file(agent_file).get("router", [])
    return [
        (
            *map(table.get, ("listen", "group", "protocol", "to")),
            "auth_file" in table or "pgbouncer_config" in table,
        )
        for table in (tables if isinstance(tables, list) else [tables])
        if isinstance(table, dict)
    ]


def _plan_authorities(step: UnitStep, survey: Survey) -> None:
    """Takes a change of CAs out of the ordinary files, so that all hosts trust each other at all
    times, even if the directory is several steps of a rotation ahead of them."""
    for file in [file for file in step.write if file.path.endswith(CA_FILE)]:
        old = CERTIFICATE.findall(survey.get("text", file.path).encode())
        new = CERTIFICATE.findall(file.content)
        if not old or set(old) == set(new):
            continue
        step.write.remove(file)
        retired = b"".join(b"%s\n" % authority for authority in old if authority not in new)
        if set(new) - set(old):
            step.trust_first = replace(file, content=retired + file.content)
        if retired:
            step.trust_last = file


def _action_for(unit: Unit, file: File, survey: Survey) -> UnitAction:
    old, path = survey.get("text", file.path), Path(file.path)
    if path.match(ROUTER_SETTINGS) and _learns_change(old, file.content.decode()):
        return UnitAction.NONE
    if file.needs == "restart":
        return UnitAction.RESTART
    if unit.kind == "router":
        return UnitAction.NONE  # It has no reload, and notices new certificates by itself.
    if path.match(MEMBER_CERT) and _subject(old.encode()) not in ("", _subject(file.content)):
        return UnitAction.RESTART  # A session belongs to the identity that has opened it.
    if file.path != main_file(unit):
        return UnitAction.RELOAD
    if unit.kind == "agent":
        # The primary keeps its old command until another member has served with the new one.
        sdk = unit.sdk or _get(_parse_agent_file(old), "process", "run") == "sdk"
        if _changed_agent_keys(unit, survey, [("process", "command"), *SDK_KEYS * sdk]):
            return UnitAction.RESTART
        return UnitAction.RELOAD if unit.sdk else UnitAction.RECONFIGURE
    changed = _changed_node_keys(unit, survey)
    reloads = changed is not None and changed <= RELOADED_KEYS
    return UnitAction.RELOAD if reloads else UnitAction.RESTART


def _learns_change(old: str, new: str) -> bool:
    """Whether a router's file only loses or only gains endpoints, which the nodes tell it too."""
    before, after = (set(",".join(ROUTER_ENDPOINTS.findall(one)).split(",")) for one in (old, new))
    if not (after < before or (before < after and "--no-discover" not in new)):
        return False
    return ROUTER_ENDPOINTS.sub("", old).strip() == ROUTER_ENDPOINTS.sub("", new).strip()


def _subject(certificate: bytes) -> str:
    """The identity in one that coord has issued to a client. Empty for any other."""
    try:
        names = x509.load_pem_x509_certificate(certificate).extensions.get_extension_for_class(
            x509.SubjectAlternativeName
        )
    except (ValueError, x509.ExtensionNotFound):
        return ""
    return " ".join(names.value.get_values_for_type(x509.UniformResourceIdentifier))


def parse_cluster(text: str) -> Config | None:
    try:
        return parse(text, Path(CLUSTER_FILE))
    except ConfigError:
        return None


def _changed_node_keys(unit: Unit, survey: Survey) -> set[str] | None:
    """None: the host has no valid file. A node that is added or removed changes no key."""
    configs = map(parse_cluster, (survey.get("text", CLUSTER_FILE), unit.main_text))
    old, new = (
        config and node_settings(config, unit.instance) | machine_settings(config, unit.instance)
        for config in configs
    )
    return {key for key in new if old.get(key, new[key]) != new[key]} if old and new else None


# ---- checks ----


def check_cluster(survey: Survey, cluster_id: str) -> Iterator[str]:
    current = parse_cluster(survey.get("text", CLUSTER_FILE))
    if current is None and survey.get("text", CLUSTER_FILE):
        yield (
            f"its {CLUSTER_FILE} is invalid, so its cluster and its data directory are unknown; "
            f"correct that file, or remove it if the directory's file has the same id and dir"
        )
    elif current and current.cluster.id != cluster_id:
        yield (
            f"it belongs to the cluster with the id '{current.cluster.id}', according to "
            f"{CLUSTER_FILE}; if that is this cluster after a restore, put the id into the "
            f"directory's cluster.toml, and otherwise correct deploy.toml"
        )


def _check_unit(step: UnitStep, survey: Survey, *, installs: bool) -> Iterator[str]:
    unit = step.unit
    if survey.get("enabled", unit.name).startswith("masked"):
        yield f"{unit.name} is masked; unmask it, or leave this host out of `deploy` with --host"
    elif _was_disabled(step, survey):
        yield (
            f"{unit.name} was stopped and disabled, as is done before a restore; if it may run "
            f"again, enable it, and otherwise leave this host out with --host"
        )
    if not (installs and unit.packages):
        yield from host_checks.missing_programs(unit, survey)
    if survey.get("active", unit.name) in ("inactive", "failed"):
        for port in sorted(survey.listening_ports().intersection(unit.ports)):
            yield (
                f"{unit.name} needs port {port}, which is in use; find the program with "
                f"`sudo ss -ltnp`, and stop and disable it"
            )
    if unit.kind == "node":
        yield from _check_node(step, survey)
    elif unit.kind == "agent" and step.running and unit.files:
        fixed = [*AGENT_KEYS_FIXED, *([("member", "address")] if unit.database else [])]
        if keys := _changed_agent_keys(unit, survey, fixed):
            yield (
                f"{', '.join(keys)} cannot change while {unit.name} runs; switch over if it is the "
                f"primary, stop the service, move its data if needed, and deploy again"
            )


def is_turned_off(host: Host, unit: Unit, survey: Survey) -> bool:
    """Whether an operator has masked or disabled it."""
    is_masked = survey.get("enabled", unit.name).startswith("masked")
    return is_masked or _was_disabled(_plan_unit(host, unit, survey), survey)


def _was_disabled(step: UnitStep, survey: Survey) -> bool:
    """Starting a node that an operator has retired could give an old cluster a majority again."""
    installed = step.unit.kind != "router" and bool(survey.get("text", main_file(step.unit)))
    disabled = survey.get("enabled", step.unit.name) == "disabled"
    never_enabled = step.pending and not survey.get("written", step.unit.name)
    return installed and disabled and not step.running and not never_enabled


def _check_node(step: UnitStep, survey: Survey) -> Iterator[str]:
    if "storage.dir" in (_changed_node_keys(step.unit, survey) or ()):
        yield (
            f"[storage] dir differs, so the node would start without its data; stop the node, move "
            f"the data, and change the key in {CLUSTER_FILE} too"
        )
    config, own = parse_cluster(step.unit.main_text), survey.get("host", "addresses").split()
    if config is None or step.running or not own:
        return
    try:
        address = ipaddress.ip_address(config.node(step.unit.instance).listen_address("peer")[0])
    except ValueError:
        return  # A name, or all interfaces.
    if not (address.is_loopback or address.is_unspecified or str(address) in own):
        yield (
            f"the node listens on {address}, but the host has {', '.join(own)}; correct its "
            f'[[node]] section, or add listen = "*" to it if the host is behind NAT'
        )


def _parse_agent_file(text: str) -> dict[str, Any]:
    """Empty if the text is invalid, as a host's may be."""
    try:
        return tomllib.loads(text)
    except tomllib.TOMLDecodeError:
        return {}


def _changed_agent_keys(unit: Unit, survey: Survey, keys: list[tuple[str, str]]) -> list[str]:
    old, new = map(_parse_agent_file, (survey.get("text", main_file(unit)), unit.main_text))
    return [f"[{key[0]}] {key[1]}" for key in keys if old and _get(old, *key) != _get(new, *key)]


def _get(file: dict[str, Any], section: str, key: str) -> object:
    table = file.get(section)
    return table.get(key) if isinstance(table, dict) else None
