"""A cluster's directory and the connections to its hosts, for the length of one command."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, nullcontext
from pathlib import Path

from coord.deployment.directory import history
from coord.deployment.loading import directory
from coord.deployment.model import Deployment, Host, Unit
from coord.deployment.planning import reverts
from coord.deployment.remote.ssh import HostError, SshConnection
from coord.deployment.remote.survey import Survey, take_survey
from coord.deployment.rollout.gate import HealthGate, NotHealthy
from coord.deployment.rollout.interfaces import RunningCluster, Terminal
from coord.errors import ConfigError, CoordError
from coord.net.addresses import parse_ip, split_host_port

DEPLOY = "coordctl deploy"
LEAVE_OUT = f"{DEPLOY}, with --host to leave a host out"
SETTLE_S = 10.0
"""How long the checks may take to pass, as they do just after a failure or a switchover."""


class Site:
    """Raises CoordError."""

    def __init__(
        self,
        path: Path,
        cluster: RunningCluster,
        console: Terminal,
        check_router_options: Callable[[Unit], None],
    ) -> None:
        self.directory = path
        self.cluster = cluster
        self.console = console
        self._check_router_options = check_router_options
        """Raises ConfigError if `coordctl router` would refuse the unit's options."""
        self._connections: dict[str, SshConnection] = {}
        self._cleanup = ExitStack()

    def close(self) -> None:
        self._cleanup.close()

    def interrupt(self) -> list[str]:
        """Prevents further operations, and returns what is known of the present ones."""
        return [*filter(None, [one.interrupt() for one in [*self._connections.values()]])]

    def gate(self, timeout_factor: float = 1) -> HealthGate:
        """A new one, which the caller closes."""
        return HealthGate(self.cluster, self.console, timeout_factor)

    def load(self) -> Deployment:
        deployment = directory.load(self.directory)
        for unit in (unit for host in deployment.hosts for unit in host.units if unit.options):
            self._check_router_options(unit)
        return deployment

    def connect(self, host: Host, *, lock: bool = True) -> SshConnection:
        """`lock` keeps other commands from changing the host until this one ends."""
        if host.ssh not in self._connections:
            self.console.say(f"checking {host.name} ({host.ssh})", err=True)
            connection = SshConnection(host, self.console.password_prompt())
            self._cleanup.callback(connection.close)
            self._connections[host.ssh] = connection
        if lock:
            self._connections[host.ssh].lock(self.console.show_waiting)
        return self._connections[host.ssh]

    def survey(self, hosts: list[Host]) -> tuple[dict[Host, Survey], list[str]]:
        """Also returns the errors of the hosts that could not be surveyed."""
        surveys, problems = {}, []
        started: dict[Host, Future[Survey]] = {}
        with ThreadPoolExecutor() as pool:
            for host in hosts:  # One login at a time, because it may prompt.
                try:
                    if any(other.ssh == host.ssh for other in started):
                        raise HostError(f"{host.name}: deploy.toml lists {host.ssh} twice")
                    names = _names_for(host, hosts)
                    started[host] = pool.submit(take_survey, self.connect(host), host, names)
                except HostError as error:
                    problems.append(error.message)
        for host, survey in started.items():
            try:
                surveys[host] = survey.result()
            except HostError as error:
                problems.append(error.message)
        return surveys, problems

    def unknown_deployments(self, surveys: Mapping[Host, Survey]) -> list[str]:
        found = sorted({survey.get("host", "deployment") for survey in surveys.values()})
        return [one for one in found if not history.is_known(self.directory, one)]

    def refuse_if_outdated(self, surveys: Mapping[Host, Survey]) -> None:
        """Also refuses a directory that git has taken back further than is safe."""
        lines = {survey.get("host", "deployment") for survey in surveys.values()}
        reverted = {one for one in lines if history.is_reverted(self.directory, one)}
        if unknown := [one for one in self.unknown_deployments(surveys) if one not in reverted]:
            time, _, author, *_ = (*unknown[-1].split(), "someone")
            raise HostError(
                f"nothing was changed, because {author} deployed another copy of the directory at "
                f"{time}, and this copy would undo that. Fetch those changes, with "
                f"{history.HISTORY_FILE} or the whole history in git",
                next="to replace them instead: coordctl deploy --force",
            )
        undone = [*reverts.readmitted(self.directory, surveys.values())]
        if reverted:
            undone += reverts.undone(self.directory, [*surveys.values()])
        if undone:
            heading = "nothing was changed, because this directory has gone back, and would undo:"
            raise HostError(
                "\n  ".join([heading, *dict.fromkeys(undone)]),
                next="get those files back from git, and go back only in the others; to undo it "
                "all: coordctl deploy --force",
            )


def select_hosts(deployment: Deployment, names: Iterable[str]) -> list[Host]:
    """Without names, all of them."""
    known, wanted = [host.name for host in deployment.hosts], list(names)
    if unknown := [name for name in wanted if name not in known]:
        raise ConfigError(f"deploy.toml has no host '{unknown[0]}'; it has: {', '.join(known)}")
    return [host for host in deployment.hosts if not wanted or host.name in wanted]


def refuse(problems: list[str], **facts: str) -> None:
    if problems:
        lines = ["nothing was changed, because of these problems:", *problems]
        raise HostError("\n  ".join(lines), **facts)


def refuse_lasting(gate: HealthGate, problems: Callable[[], Iterable[str]], **facts: str) -> None:
    """Refuses unless the gate opens soon. `problems` may yield empty strings."""
    try:
        gate.wait(problems, timeout_s=SETTLE_S * gate.timeout_factor)
    except NotHealthy as error:
        refuse([*filter(None, problems())] or [error.message], **facts)


@contextmanager
def continued_by(site: Site, command: str, *, has_begun: bool = False) -> Iterator[None]:
    """Makes a failure name this command instead of `deploy`, which would do only a part of its
    work. Once it `has_begun`, no message or exit code promises that nothing has changed."""
    unfinished = f"The work is not finished. Once the cause is removed, run: {command}"
    try:
        with site.console.warn_if_stopped(unfinished) if has_begun else nullcontext():
            yield
    except CoordError as error:
        message, remedy = error.message, error.facts.get("next", "")
        is_deploy = remedy in (DEPLOY, LEAVE_OUT, command)
        if has_begun:
            message = message.removeprefix("nothing was changed, because ").removeprefix("of ")
            if remedy and not is_deploy:
                message += f"\n  First: {remedy}"
            raise CoordError(message, next=command) from None
        if is_deploy or (isinstance(error, HostError) and not remedy):
            error.facts["next"] = command
        raise
    except KeyboardInterrupt as interruption:
        if not any(note.endswith(command) for note in getattr(interruption, "__notes__", ())):
            interruption.add_note(f"The command has not finished; {command}")
        raise


def _names_for(host: Host, hosts: list[Host]) -> set[str]:
    """Those of the nodes, and of the members to which its databases and routers connect."""
    groups = {"", *(unit.group for unit in host.units if unit.database or unit.kind == "router")}
    units = (unit for other in hosts for unit in other.units if unit.group in groups)
    names = (split_host_port(unit.address)[0] for unit in units if unit.address)
    return {name for name in names if not parse_ip(name)}
