"""A cluster's directory and the connections to its hosts, for the length of one command."""

import sys
from collections.abc import Iterable, Mapping
from concurrent.futures import Future, ThreadPoolExecutor

import click

from coord.cli.commands.router import router
from coord.cli.options import CliSettings
from coord.cli.output.render import printable
from coord.cli.rpc.endpoints import DEFAULT_CONFIG
from coord.deployment import directory, history
from coord.deployment.model import Deployment, Host, Unit
from coord.deployment.ssh import Connection, HostError
from coord.deployment.survey import Survey, take_survey
from coord.errors import ConfigError
from coord.net.addresses import parse_ip, split_host_port


class Site:
    """Raises CoordError."""

    def __init__(self, settings: CliSettings) -> None:
        self.settings = settings
        self.directory = (settings.config or DEFAULT_CONFIG).parent.absolute()
        self._connections: dict[str, Connection] = {}
        self._context = click.get_current_context()
        settings.config = self.directory / DEFAULT_CONFIG
        if "endpoints" not in settings.explicit:
            settings.endpoints = ()  # $COORD_ENDPOINTS may be another cluster's.

    def load(self) -> Deployment:
        deployment = directory.load(self.directory)
        for unit in (unit for host in deployment.hosts for unit in host.units if unit.options):
            _check_router_options(unit)
        return deployment

    def connect(self, host: Host, *, lock: bool = True) -> Connection:
        """`lock` keeps other commands from changing the host until this one ends."""
        if host.ssh not in self._connections:
            click.echo(f"checking {host.name} ({printable(host.ssh)})", err=True)
            connection = Connection(host, _ask_password if sys.stdin.isatty() else None)
            self._context.call_on_close(connection.close)
            self._connections[host.ssh] = connection
        if lock:
            self._connections[host.ssh].lock()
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
        if unknown := self.unknown_deployments(surveys):
            time, _, author, *_ = (*unknown[-1].split(), "someone")
            raise HostError(
                f"nothing was changed, because {author} deployed another copy of the directory at "
                f"{time}, and this copy would undo that. Fetch those changes, with "
                f"{history.HISTORY_FILE} or the whole history in git",
                next="to replace them instead: coordctl deploy --force",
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


def _names_for(host: Host, hosts: list[Host]) -> set[str]:
    """Those of the nodes, and of the members to which its databases and routers connect."""
    groups = {"", *(unit.group for unit in host.units if unit.database or unit.kind == "router")}
    units = (unit for other in hosts for unit in other.units if unit.group in groups)
    names = (split_host_port(unit.address)[0] for unit in units if unit.address)
    return {name for name in names if not parse_ip(name)}


def _ask_password(prompt: str) -> str:
    return str(click.prompt(prompt, hide_input=True, err=True))


def _check_router_options(unit: Unit) -> None:
    """With the router's own parser. The files that they name exist only on the host."""
    context = click.Context(router, help_option_names=[])
    try:
        values, rest, given = router.make_parser(context).parse_args([unit.group, *unit.options])
        if rest:
            raise click.UsageError("it has a word that belongs to no option")
        for option in given:
            if not isinstance(option.type, click.Path):
                option.type_cast_value(context, values[str(option.name)])
    except click.UsageError as error:
        raise ConfigError(f"{unit.options_at}: OPTIONS: {error.format_message()}") from None
