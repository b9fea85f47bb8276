"""Stops services for good, and removes them or all of coord from the hosts."""

import re
from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path

from coord.api.v1 import admin_pb2
from coord.config import load
from coord.config.backups import backup_dir
from coord.config.load import parse, read_text
from coord.deployment.directory.agent_file import AgentFile
from coord.deployment.directory.edits import toml
from coord.deployment.directory.restore_record import forget_ancestors
from coord.deployment.editing import service_removal
from coord.deployment.layout import DATABASES, LOCAL, ServicePaths
from coord.deployment.model import Host, Unit
from coord.deployment.planning.plan import check_cluster
from coord.deployment.remote.survey import (
    CLUSTER_FILE,
    Survey,
    data_marker,
    main_file,
    state_marker,
    unit_named,
)
from coord.deployment.rollout import last_primary
from coord.deployment.rollout.gate import HealthGate
from coord.deployment.rollout.older_releases import refuse_older_units
from coord.deployment.rollout.session import deploy_hosts
from coord.deployment.rollout.site import Site, refuse
from coord.errors import ConfigError, NotFound, Unavailable

Placed = tuple[Host, Unit]
STOPPED = "The removal has begun, but is not complete. Run the same command again to finish it."


def remove_service(site: Site, name: str, *, delete_data: bool, yes: bool) -> list[str]:
    """Returns the lines of its result. Each step can be repeated."""
    hosts = list(site.load().hosts)
    if user := next((one for host in hosts for one in host.units if name in one.uses), None):
        paths = ServicePaths(user.group)
        stems = (stem for stem in user.database_files if stem.removesuffix(LOCAL) == name)
        raise ConfigError(
            f"nothing was changed, because {user.group} uses {name}: remove that service first, or "
            f"take {' and '.join(map(paths.database_file, stems))} out of its files in "
            f"{paths.source}/"
        )
    surveys = _survey(site, hosts)
    units = [
        one for one in placed_units(surveys) if one[1].kind != "node" and _service(one[1]) == name
    ]
    deployed = any(survey.get("text", CLUSTER_FILE) for survey in surveys.values())
    kept, lines = service_removal.last_removal(site.directory, name), []
    if not units and kept:
        if delete_data:
            refuse([one for host in surveys for one in _kept_data(site, host, name, kept)])
        if not (kept / service_removal.UNDEPLOYED).exists():
            return [f"Nothing to change: {name} is already removed."]
    if not deployed and any(surveys[host].get("exists", data_marker(unit)) for host, unit in units):
        _refuse_if_uninstalled(site, surveys)
    if units:
        with closing(site.gate()) as gate:
            if deployed:
                gate.begin(())
                if not gate.status:
                    raise Unavailable(f"nothing was changed, because {gate.why_unknown}")
            removal = UnitRemoval(site, surveys, units, gate)
            if not yes:
                removal.confirm(f"Stop and remove {name}", delete_data=delete_data)
            with site.console.warn_if_stopped(STOPPED):
                lines = _remove_from_cluster(site, name, removal, gate, delete_data=delete_data)
                kept = service_removal.remove_service(site.directory, name)
    if not kept:
        raise NotFound(f"neither deploy.toml nor a host has a service '{name}'")
    if deployed:
        with site.console.warn_if_stopped(STOPPED):
            deploy_hosts(site, yes=yes)
    (kept / service_removal.UNDEPLOYED).unlink()
    kept = kept.relative_to(site.directory)
    return [*lines, f"Removed {name}. Its files and passwords are in {kept}/, which git ignores."]


def _kept_data(site: Site, host: Host, name: str, kept: Path) -> Iterator[str]:
    """Names the remaining folders, which the host no longer records as the service's."""
    paths = ServicePaths(name)
    folders = [paths.home]
    with suppress(ConfigError):  # The service may not have run on this host.
        file = AgentFile(kept / paths.source, host.name).values
        folders += [file[kind].get("data", "") for kind in DATABASES if kind in file]
        folders.append(file.get("agent", {}).get("state", ""))
    if found := with_files(site, host, folders):
        yield (
            f"{host.name}: {name} was already removed without its data; delete them there by "
            f"hand: {', '.join(found)}"
        )


def _refuse_if_uninstalled(site: Site, surveys: dict[Host, Survey]) -> None:
    """Refuses if an uninstalled node's data remain, which record a database's newest copy."""
    storage = parse(read_text(site.load().config_path), Path(CLUSTER_FILE)).storage.dir
    refuse(
        [
            f"{host.name}: coord was uninstalled without its data; run `coordctl deploy` first, "
            f"or delete {folder} there by hand"
            for host, survey in surveys.items()
            if not survey.get("text", CLUSTER_FILE) and host.has_node
            for folder in with_files(site, host, [str(storage / host.name)])
        ]
    )


def with_files(site: Site, host: Host, folders: list[str]) -> list[str]:
    script = (
        'for one; do [ -z "$(find -H "$one" -xdev -type f -print -quit)" ] || echo "$one"; done'
    )
    return site.connect(host).call("run", "sh", "-c", script, "sh", *folders).splitlines()


def _remove_from_cluster(
    site: Site, name: str, removal: "UnitRemoval", gate: HealthGate, *, delete_data: bool
) -> list[str]:
    keeps_database = gate.status and not delete_data and removal.has_database()
    if keeps_database:
        last_primary.remember(site.directory, name, gate)
    removal.stop()
    lines = removal.forget(delete_data=delete_data)
    if delete_data:
        last_primary.forget(site.directory, name)
    if keeps_database and last_primary.needs_group(site.directory, name, gate):
        lines.append(
            f"{name} had no primary, so its group stays and records which data are the newest. If "
            f"you will not add it again, run: coordctl group delete {name}"
        )
    elif gate.group(name).name:
        with suppress(NotFound):
            gate.client().call(
                admin_pb2.DeleteGroupRequest(name=name), admin_pb2.DeleteGroupResponse
            )
    return lines


def uninstall_hosts(site: Site, hosts: list[Host], *, delete_data: bool, yes: bool) -> list[str]:
    """Returns the lines of its result."""
    surveys = _survey(site, hosts)
    units = placed_units(surveys)
    if delete_data:
        _refuse_if_uninstalled(site, surveys)
    refuse(
        [
            f"{host.name}: it runs {unit.name}, which was installed by hand; stop and disable it"
            for host, unit in placed_units(surveys, foreign=True)
            if (host, unit) not in units and surveys[host].is_running(unit.name)
        ]
    )
    with closing(site.gate()) as gate:
        gate.look()
        others = (host for host in site.load().hosts if host not in hosts)
        refuse(
            [
                f"{host.name} is left out, but still runs {one}"
                for host in others
                for one in gate.running_on(host)
            ]
        )
        removal = UnitRemoval(site, surveys, units, gate)
        if not yes:
            removal.confirm("Stop all services and remove coord", delete_data=delete_data)
        with site.console.warn_if_stopped(STOPPED):
            removal.stop()
            lines = removal.forget(delete_data=delete_data)
            for host in hosts:
                site.connect(host).call("uninstall")
            if delete_data:
                forget_ancestors(site.directory, load(site.load().config_path).cluster.id)
    return [*lines, f"Removed coord from {', '.join(host.name for host in hosts)}."]


def _survey(site: Site, hosts: list[Host]) -> dict[Host, Survey]:
    surveys, problems = site.survey(hosts)
    refuse_older_units(site, surveys)
    cluster_id = load(site.load().config_path).cluster.id
    for host, survey in surveys.items():
        problems += [f"{host.name}: {problem}" for problem in check_cluster(survey, cluster_id)]
    refuse(problems)
    site.refuse_if_outdated(surveys)
    return surveys


def placed_units(surveys: dict[Host, Survey], *, foreign: bool = False) -> list[Placed]:
    """Those of the directory and of earlier deployments. With `foreign`, also all others."""
    found = []
    for host, survey in surveys.items():
        known = {unit.name: unit for unit in host.units}
        others = (name for name in survey.units() if foreign or survey.get("written", name))
        found += [(host, known.get(name) or unit_named(name)) for name in sorted({*known, *others})]
    return found


def _service(unit: Unit) -> str:
    return re.sub(r"\.read$", "", unit.instance)


def data_folders(unit: Unit, survey: Survey) -> list[str]:
    """Its data, according to the host. A path that was never deployed may be another program's."""
    state, text = f"/var/lib/coord-{unit.kind}/{unit.instance}", survey.get("text", main_file(unit))
    if unit.kind == "node":
        if not text:
            return []
        config = parse(text, Path(CLUSTER_FILE))
        return [str(config.storage.dir / unit.instance), str(backup_dir(config, unit.instance))]
    if unit.kind == "router":
        return [state]
    data, own_state = (
        path if toml(path) in text and survey.get("written", unit.name) else ""
        for path in (unit.data, unit.state if survey.get("exists", state_marker(unit)) else "")
    )
    return [
        *dict.fromkeys(filter(None, (data, ServicePaths(unit.instance).home, own_state, state)))
    ]


class UnitRemoval:
    """Takes units off their hosts."""

    def __init__(
        self, site: Site, surveys: dict[Host, Survey], units: list[Placed], gate: HealthGate
    ) -> None:
        self._site, self._surveys, self._units, self._gate = site, surveys, units, gate

    def confirm(self, action: str, *, delete_data: bool) -> None:
        for host, unit in self._units if delete_data else ():
            folders = data_folders(unit, self._surveys[host])
            self._site.console.log(f"{host.name}: delete {', '.join(folders) or 'nothing'}")
        hosts = ", ".join(dict.fromkeys(host.name for host, _ in self._units))
        self._site.console.confirm(
            f"{action}, and {'DELETE' if delete_data else 'keep'} the data, on {hosts}?"
        )

    def stop(self) -> None:
        """Also disables them, and sorts them into that order. A primary stops after its standbys,
        so that there is no failover, and a program that needs its host's router before that."""

        def order(one: Placed) -> tuple[bool, int, bool]:
            host, unit = one
            needs_router = any(stem.endswith(LOCAL) for stem in unit.database_files)
            kind = ("router", "agent", "node").index(unit.kind)
            return not needs_router, kind, self._is_primary(host, unit)

        self._units.sort(key=order)
        for host, unit in self._units:
            survey = self._surveys[host]
            is_enabled = survey.get("enabled", unit.name) == "enabled"
            if is_enabled or survey.get("active", unit.name) != "inactive":
                self._site.console.log(f"{host.name}: stopping {unit.name}")
                self._site.connect(host).call("stop", unit.name)

    def forget(self, *, delete_data: bool) -> list[str]:
        """Removes the files of the stopped units. Returns the lines that say which data stay."""
        lines = []
        for host, unit in self._units:
            connection, folders = self._site.connect(host), data_folders(unit, self._surveys[host])
            # A router's state is only copies, some of them secret.
            if delete_data or unit.kind == "router":
                connection.call("delete", *folders)
            elif folders:
                role = ", the last primary," if self._is_primary(host, unit) else ""
                lines.append(f"{host.name}{role} keeps {folders[0]}.")
            if unit.kind == "agent":
                connection.call("remove_environments", ServicePaths(unit.instance).environments)
            connection.call("forget", unit.name, *(file.path for file in unit.files))
        return lines

    def has_database(self) -> bool:
        return any(unit.database for _, unit in self._units)

    def _is_primary(self, host: Host, unit: Unit) -> bool:
        names = self._surveys[host].members.get(unit.name, ())
        return any(self._gate.member(name).slots for name in names)
