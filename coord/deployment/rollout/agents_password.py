"""Changes the password with which a database's agents log in and its standbys replicate.

That also keeps a lost machine from replicating when it returns. The nodes cannot do so, because its
server reconnects by itself, under the name and perhaps the address of its successor. It would then
confirm commits that no member has.
"""

from collections.abc import Collection, Iterator
from contextlib import closing
from dataclasses import replace

from coord.config import load
from coord.deployment import package
from coord.deployment.databases.password_file import PasswordFile
from coord.deployment.directory.edits import all_or_nothing
from coord.deployment.layout import CLUSTER_FILE
from coord.deployment.model import Host, Unit, database_settings
from coord.deployment.planning.plan import plan_host
from coord.deployment.remote.database import RemoteDatabase
from coord.deployment.remote.survey import MemberName
from coord.deployment.rollout.changes import HostChanges
from coord.deployment.rollout.database_access import database_agents
from coord.deployment.rollout.gate import HealthGate, NotHealthy
from coord.deployment.rollout.session import deploy_hosts, refuse_to_undo
from coord.deployment.rollout.site import Site, continued_by, refuse
from coord.errors import ConfigError
from coord.system import SystemClock

REPLAY_S = 3.0
"""Until the members have reported the effect of a step."""
FINISH_S = 30.0
"""How long a command for a lost host waits for the members before it leaves out the last step."""


def change_agents_password(site: Site, service: str) -> bool:
    """Returns False if it has only finished an earlier change."""
    agents = database_agents(site, service)
    file = PasswordFile(site.directory, service, "agents")
    with closing(site.gate()) as gate, continued_by(site, file.command):
        change = PasswordChange(site, gate, service, agents)
        if problem := change.why_unmanaged():
            raise ConfigError(f"cannot change the password of {service}, because {problem}")
        continues, only_deploys = change.is_unfinished, file.is_deploying
        deploy_hosts(site)
        if only_deploys:
            return False
        with continued_by(site, file.command, has_begun=True):
            gate.members = {(service, unit.member) for unit in agents.values()}
            gate.wait()
            change.begin()
            change.finish()
    return not continues


def lock_out(
    site: Site,
    gate: HealthGate,
    lost: Collection[MemberName],
    absent: Collection[str] = (),
    silent: Collection[str] = (),
) -> list[str]:
    """Changes the password of each database that has one of these members, whose machines are
    lost. The hosts in `absent` do not get it. Those of them that are only `silent` may return, and
    then need the old one to log in to their own servers. Returns warnings."""
    warnings = []
    for service in databases_of(site, lost):
        listed = database_agents(site, service)
        agents = {host: unit for host, unit in listed.items() if host.name not in absent}
        awaited = [host.name for host in listed if host.name in silent]
        change = PasswordChange(site, gate, service, agents)
        gate.wait()
        known = {*lost, *((service, unit.member) for unit in listed.values())}
        others = [one.id for one in gate.group(service).members if (service, one.id) not in known]
        if problem := change.why_ineffective(others):
            warnings.append(
                f"a lost machine can still confirm commits of {service}, because {problem}; keep "
                f"it off until you have changed the password with which the standbys replicate"
            )
        elif warning := _change_without_waiting(site, gate, service, change, awaited):
            warnings.append(warning)
    return warnings


def databases_of(site: Site, members: Collection[MemberName]) -> list[str]:
    """The directory's databases among the groups of these members."""
    agents = (unit for host in site.load().hosts for unit in host.units if unit.kind == "agent")
    return sorted({unit.group for unit in agents if unit.database} & dict(members).keys())


def _change_without_waiting(
    site: Site, gate: HealthGate, service: str, change: "PasswordChange", awaited: list[str]
) -> str:
    """A database may need the lost host's successor before it can finish. Returns a warning."""
    remedy = change.file.command
    for is_earlier in [True] * change.is_unfinished + [False]:
        change.begin()
        if awaited and not is_earlier:
            break  # The next change or replacement takes the last step.
        try:
            if awaited:
                raise NotHealthy(f"{awaited[0]} does not answer")
            change.finish(FINISH_S * gate.timeout_factor)
        except NotHealthy as error:
            if is_earlier:  # The lost machine may have its new password too.
                return (
                    f"a lost machine may still confirm commits of {service}, because an earlier "
                    f"change of its password cannot end ({error.message}); keep that machine off "
                    f"until you have run this twice: {remedy}"
                )
            return (
                f"the agents of {service} still keep their old password as a second one, because "
                f"{error.message}; once all members work, run: {remedy}"
            )
    site.console.say(f"{service} has a new {change.file.source}; pass it on to your colleagues")
    return ""


class PasswordChange:
    """The three steps of docs/how-to/maintain-manually.md. They write only that file and reload the
    agents, so they work while a host is lost, whatever else has to be deployed."""

    def __init__(
        self, site: Site, gate: HealthGate, service: str, agents: dict[Host, Unit]
    ) -> None:
        self._site, self._gate, self._service, self._agents = site, gate, service, agents
        self.file = PasswordFile(site.directory, service, "agents")

    @property
    def is_unfinished(self) -> bool:
        """Whether a change has begun, and has not reached its last step."""
        return bool(self.file.chosen) and not self.file.has_new_password

    def why_unmanaged(self) -> str:
        """Why these steps cannot change the password."""
        for host, unit in self._agents.items():
            sources = {file.path: file.source for file in unit.files}
            if sources.get(database_settings(unit).get("password_file", "")) != self.file.path:
                return f"{host.name} does not get its password_file from {self.file.source}"
        if len(self._lines()) != 1 and not self.is_unfinished:
            return f"{self.file.source} has two lines, from a change that was begun by hand"
        return ""

    def why_ineffective(self, other_members: list[str]) -> str:
        """Why a change would not lock a lost machine out, or would lock out a member too."""
        if other_members:
            return f"its member {other_members[0]} would not get a new password"
        if any("replication_role" in database_settings(unit) for unit in self._agents.values()):
            return "it has a replication_role"
        return self.why_unmanaged()

    def begin(self) -> None:
        """The first two steps. Afterwards no server that accepts writes takes the old password."""
        hosts = self._survey()
        if self.file.has_new_password:
            self.file.end_change()
        new, lines = self.file.choose(), self._lines()
        old = [line for line in lines if line != new]
        for step in ([*old, new], [new, *old])[lines[0] == new :]:
            self._deploy(hosts, step)

    def finish(self, timeout_s: float = 0) -> None:
        """The last step. Raises NotHealthy while a member may need the old password."""
        self._gate.wait(
            self._problems,
            hold_s=REPLAY_S,
            timeout_s=timeout_s,
            hopeless=lambda: bool(timeout_s and self._gate.status) and not self._primaries(),
        )
        hosts = self._survey()
        self.file.put_in_place()
        self._deploy(hosts, self._lines())
        self.file.end_change()

    def _problems(self) -> Iterator[str]:
        """A standby of PostgreSQL has the old password until it has replayed the change."""
        if not (primaries := self._primaries()):
            yield f"{self._service} has no primary"
        for host, unit in self._agents.items():
            name = self._service, unit.member
            status = self._gate.member(name).replication
            if host in primaries:  # It may count as failing, because it has no standby.
                if not RemoteDatabase(self._site.connect(host), unit).is_primary():
                    yield f"{'/'.join(name)} does not accept the new password yet"
            elif problem := self._gate.member_problem(name):
                yield problem
            elif not status.HasField("lag_ms") or status.lag_ms >= 1000:
                yield f"{'/'.join(name)} has not caught up"

    def _primaries(self) -> list[Host]:
        agents = self._agents.items()
        return [host for host, u in agents if self._gate.member((self._service, u.member)).slots]

    def _lines(self) -> list[str]:
        return self.file.read().splitlines()

    def _survey(self) -> list[HostChanges]:
        """The hosts that have the file, the primary's last."""
        site, primaries = self._site, self._primaries()
        hosts = site.load().units(self._service, "agent")
        names = {host.name for host in self._agents}
        surveys, problems = site.survey([host for host in hosts if host.name in names])
        refuse(problems)
        refuse_to_undo(site, surveys, [])
        code, cluster = package.build_package(), load(site.directory / CLUSTER_FILE).cluster.id
        now_s = SystemClock().wall_ms() // 1000
        changes = (
            HostChanges(site.connect(host), plan_host(host, survey, code, cluster, now_s), code, {})
            for host, survey in surveys.items()
            if survey.get("file", self.file.target)
        )
        return sorted(changes, key=lambda one: any(one.name == host.name for host in primaries))

    def _deploy(self, hosts: list[HostChanges], lines: list[str]) -> None:
        text = "".join(f"{line}\n" for line in lines)
        with all_or_nothing() as edits:
            edits.replace(self.file.path, text)
        for host in hosts:
            name = Unit("agent", self._service, ()).name
            step = next(step for step in host.plan.steps if step.unit.name == name)
            file = next(file for file in step.unit.files if file.path == self.file.target)
            self._site.console.say(f"{host.name}: changing the password of {name}")
            host.replace_credentials(step, replace(file, content=text.encode()))
            self._gate.wait(hold_s=REPLAY_S)
