"""Stops the deployed services that use a database, and starts them again."""

from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress

from coord.deployment.model import Host, Unit
from coord.deployment.remote.ssh import HostError, SshConnection
from coord.deployment.rollout.gate import HealthGate, NotHealthy
from coord.deployment.rollout.removal import Placed
from coord.deployment.rollout.site import DEPLOY, Site, refuse


def running_users(site: Site, database: str) -> list[Placed]:
    """The running agents of the services that get the database's address from `deploy`, with the
    primaries last. Locks their hosts. Raises HostError if one runs on a host that ssh cannot
    reach."""
    placed = [(host, unit) for host in site.load().hosts for unit in host.units]
    running, problems, silent = [], [], {}
    with closing(site.gate()) as gate:
        gate.look()
        for host, unit in placed:
            if database not in unit.uses:
                continue
            if host not in silent:
                try:
                    site.connect(host, lock=False)
                except HostError as error:
                    silent[host] = error.message
            if host not in silent:
                command = ("run", "systemctl", "is-active", "--", unit.name)
                state = site.connect(host).try_call(*command)[1].split()
                if {"active", "activating", "reloading"} & set(state):
                    running.append((host, unit))
            elif gate.member((unit.group, unit.member)).state == "live":
                problems.append(f"{unit.group} cannot be stopped on {silent[host]}")
        refuse(problems)
        return sorted(running, key=lambda one: _is_primary(gate, one[1]))


def _is_primary(gate: HealthGate, unit: Unit) -> bool:
    return bool(gate.member((unit.group, unit.member)).slots)


@contextmanager
def stopped(site: Site, users: list[Placed]) -> Iterator[None]:
    """Stops them in this order, so that no standby takes over. Starts them in reverse, however the
    block ends. If it has succeeded, waits until they serve again."""
    begun: list[Placed] = []
    with closing(site.gate()) as gate:
        if users:
            gate.look()
        served = {unit.group for _, unit in users if _is_primary(gate, unit)}
        try:
            for host, unit in users:
                site.console.say(f"stopping {unit.group} on {host.name}", err=True)
                begun.append((host, unit))
                site.connect(host).call("run", "systemctl", "stop", "--", unit.name)
            yield
        finally:
            with site.console.warn_if_stopped(f"Services may still be stopped; run: {DEPLOY}"):
                problems = [*filter(None, [_start(site, *one) for one in reversed(begun)])]
            for problem in problems:
                site.console.log(f"{problem}\n  To start it, run: {DEPLOY}")
        if problems:
            raise HostError("the database is restored, but a service is not started", next=DEPLOY)
        _wait_for_primaries(site, gate, sorted(served))


def _start(site: Site, host: Host, unit: Unit) -> str:
    """Returns the problem. After an interruption or a lost link, it logs in again."""
    command = ("run", "systemctl", "start", "--", unit.name)
    with suppress(OSError):  # The terminal may be gone.
        site.console.say(f"starting {unit.group} on {host.name}", err=True)
    try:
        if (connection := site.connect(host, lock=False)).is_open:
            try:
                connection.call(*command)
                return ""
            except HostError:
                if connection.is_open:
                    raise
        with closing(SshConnection(host, site.console.password_prompt())) as connection:
            connection.call(*command)
    except HostError as error:
        return f"{unit.group} is still stopped on {error.message}"
    return ""


def _wait_for_primaries(site: Site, gate: HealthGate, groups: list[str]) -> None:
    def problems() -> Iterator[str]:
        for name in groups:
            if not any(member.state == "live" for member in gate.group(name).members):
                yield f"no member of {name} has joined"
            yield gate.why_no_primary(name)

    try:
        if groups:
            gate.wait(problems)
    except NotHealthy as error:
        raise NotHealthy(f"the database is restored, but {error.message}") from None
    for name in groups:
        if not any(slot.owner for slot in gate.group(name).slots):
            site.console.log(f"warning: {name} has no primary; see: coordctl explain {name}")
