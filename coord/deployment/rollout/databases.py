"""Changes of a deployed database that take several deployments, or need its primary.

Each begins by deploying the directory as it is, so it continues where an earlier run has stopped.
"""

import re
from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path

from coord.config import load
from coord.config.load import read_text
from coord.deployment.databases.password_file import PasswordFile, ignore_secrets
from coord.deployment.databases.tls import DatabaseTls, has_own_rules
from coord.deployment.directory import inventory
from coord.deployment.directory.edits import Edits, all_or_nothing, read_verbatim
from coord.deployment.editing.service_texts import scram_secret
from coord.deployment.layout import CLUSTER_FILE, DROP_INS, UNPINNED, ServicePaths
from coord.deployment.model import File, Host, Unit
from coord.deployment.planning import versions
from coord.deployment.remote.database import RemoteDatabase
from coord.deployment.remote.ssh import HostError
from coord.deployment.remote.survey import ask
from coord.deployment.rollout.database_access import database_agents, open_database
from coord.deployment.rollout.gate import NotHealthy
from coord.deployment.rollout.lost_hosts import LostHosts, find_lost
from coord.deployment.rollout.session import deploy_hosts, plan_hosts, refuse_to_undo
from coord.deployment.rollout.site import Site, continued_by, refuse
from coord.errors import NotFound, Unavailable

BACKUP_RETRIES = 3
ELECTION_S = 10.0
"""Time to elect a leader, which may be lost too."""


def back_up(site: Site, service: str, name: str, file: Path) -> RemoteDatabase:
    """Neither a deployment nor a move waits for it, so it begins again if its server stops."""
    database = open_database(site, service, name, lock=False)
    for _ in range(BACKUP_RETRIES):
        was_primary = database.is_primary()
        try:
            database.save(file)
        except HostError as error:
            if not was_primary or database.is_primary():
                raise
            if not database.is_connected and _keeps_primary(site, service):
                raise
            site.console.log(f"{error.message}\nbeginning again when {service} has a primary")
            database = _wait_for_primary(site, service, name)
        else:
            return database
    database.save(file)
    return database


def _keeps_primary(site: Site, service: str) -> bool:
    """Whether the primary's host outlasts its lease, after the connection to it ended."""

    def problems() -> Iterator[str]:
        with suppress(Unavailable):
            if not open_database(site, service, lock=False).is_connected:
                yield f"to see whether the primary of {service} has failed"

    with closing(site.gate()) as gate:
        gate.look()
        leases_s = [one.lease.ToMilliseconds() / 1000 for one in gate.group(service).members]
        try:
            gate.wait(problems, timeout_s=2 * max(leases_s, default=0) + ELECTION_S)
        except NotHealthy:
            return True
    return False


def _wait_for_primary(site: Site, service: str, name: str) -> RemoteDatabase:
    def problems() -> Iterator[str]:
        with suppress(Unavailable):
            if open_database(site, service, name, lock=False).is_primary():
                return
        yield f"{service} has no primary"

    with closing(site.gate()) as gate:
        gate.wait(problems)
    return open_database(site, service, name, lock=False)


def secure_service(site: Site, name: str, *, yes: bool) -> None:
    listed = inventory.read(inventory.find(site.directory), load(site.directory / CLUSTER_FILE))
    if not (service := next((one for one in listed.services if one.name == name), None)):
        raise NotFound(f"deploy.toml has no service '{name}'")
    tls = DatabaseTls(site.directory, service)
    steps = tls.remaining_steps()
    with all_or_nothing() as edits:
        if tls.has_begun:
            tls.issue_certificates(edits)
        if steps and tls.kind == "postgres":
            agents = database_agents(site, name).items()
            refuse([*filter(None, (_own_rules(site, *one) for one in agents))])
        if not yes:
            refusal = ", and then refuse its clients that use no TLS" if steps else ""
            site.console.confirm(f"Switch {name} over where needed{refusal}?")
        site.refuse_if_outdated(plan_hosts(site, (), {})[0])
    deploy_hosts(site, yes=yes)
    folder = site.directory / ServicePaths(name).source

    def isolate(edits: Edits) -> None:
        for path in folder.glob(f"{DROP_INS['agent']}/*.conf"):
            lines = r"(?m)^(# The group coord may enter.*|SupplementaryGroups=coord\r?)\n"
            edits.replace(path, re.sub(lines, "", read_text(path)))
        ignore_secrets(edits, site.directory, name)
        if tls.kind and not service.version:
            versions.pin(edits, site.directory, {name: UNPINNED})

    for step in (*steps, isolate):
        with all_or_nothing() as edits:
            step(edits)
            site.load()
        deploy_hosts(site, yes=yes)


def change_application_password(site: Site, service: str) -> bool:
    """Returns False if it has only finished an earlier change. Until the server has the new
    password, its file is not deployed. MariaDB and MySQL also accept the old one until the
    deployment has ended. PostgreSQL keeps only one."""
    database_agents(site, service)
    file = PasswordFile(site.directory, service, "application")
    with continued_by(site, file.command):
        lost = _lost_hosts(site) if file.chosen or file.is_deploying else LostHosts()
        if not (continues := _is_unfinished(site, file, lost.others(site))):
            deploy_hosts(site, yes=file.has_new_password)
            file.end_change()
        with continued_by(site, file.command, has_begun=True):
            _set_application_password(site, file)
            # A program that is not restarted could no longer log in.
            deploy_hosts(site, lost.others(site), yes=True)
            if lost.names:
                raise HostError("\n  ".join(lost.describe()))
    return not continues


def _lost_hosts(site: Site) -> LostHosts:
    with closing(site.gate()) as gate:
        gate.begin(())
        return find_lost(site, gate, list(site.load().hosts)) if gate.status else LostHosts()


def _is_unfinished(site: Site, file: PasswordFile, hosts: tuple[str, ...]) -> bool:
    """If so, services may be unable to log in, and no deployment may wait for them."""
    if not (file.chosen or file.is_deploying):
        return False
    surveys, changes = plan_hosts(site, hosts, {})
    refuse_to_undo(site, surveys, changes)
    if file.chosen == file.read():  # Left by a release up to 0.6.0, finished or not.
        steps = (step for host in changes for step in host.plan.steps)
        return any(one.path == file.target for step in steps for one in step.write)
    earlier = File(file.target, f"{file.chosen}\n".encode())  # A colleague has changed it since.
    return not any(survey.had(earlier) for survey in surveys.values())


def _set_application_password(site: Site, file: PasswordFile) -> None:
    """On the server, and then in the directory. It can be repeated."""
    database, old = open_database(site, file.service), file.read()
    new = old if file.is_deploying else file.choose()
    stored = re.compile(rf"""("{database.name}"[^"\n]*?["'])(SCRAM-SHA-256\$[^"']+)""")
    paths = map(file.path.with_name, ("users.txt", "first.sql"))
    texts = {path: read_verbatim(path) for path in paths if path.exists()}
    # A pooling router needs the very secret that the server has, with the same salt.
    found = stored.search("\n".join(texts.values()))
    secret = found[2] if found and new == old else scram_secret(new)
    site.console.log("changing the password; if that fails, run this command again")
    if database.kind == "postgres":
        database.execute(f"ALTER ROLE \"{database.name}\" PASSWORD '{secret}'")
    elif new != old:
        database.execute(_accept_both(database, old, new))
    with all_or_nothing() as edits:
        for path, text in texts.items():
            changed = stored.sub(rf"\g<1>{secret}", text.replace(f"BY '{old}'", f"BY '{new}'"))
            edits.replace(path, changed)
    if file.chosen:
        file.put_in_place()


def _accept_both(database: RemoteDatabase, old: str, new: str) -> str:
    """The SQL for MariaDB or MySQL. Someone may have chosen the old password."""
    alter, escaped = f"ALTER USER `{database.name}`", re.sub(r"(['\\])", r"\1\1", old)
    if database.kind == "mysql":  # The first statement undoes an interrupted run.
        return (
            f"{alter} IDENTIFIED BY '{escaped}'; "
            f"{alter} IDENTIFIED BY '{new}' RETAIN CURRENT PASSWORD"
        )
    methods = (f"mysql_native_password USING PASSWORD('{one}')" for one in (new, escaped))
    return f"{alter} IDENTIFIED VIA {' OR '.join(methods)}"


def _own_rules(site: Site, host: Host, unit: Unit) -> str:
    path = f"{unit.data}/pg_hba.conf"
    text = ask(site.connect(host), [("text", path)]).get("text", path)
    return f"{host.name}: {path} was edited; add TLS by hand" if has_own_rules(text) else ""
