"""Gives coord/deployment/rollout the terminal, the connections and the commands of coordctl."""

import signal
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, redirect_stdout
from pathlib import Path
from threading import current_thread, main_thread
from typing import Any

import click

from coord.cli.commands.config_sync import Comparison, apply
from coord.cli.commands.restart import restart
from coord.cli.commands.router import router
from coord.cli.commands.switchover import switchover
from coord.cli.commands.verify import poll_until_compared
from coord.cli.options import CliSettings
from coord.cli.output.prompts import confirm_or_exit
from coord.cli.output.render import GOOD, WARN, colorize, printable, wrap
from coord.cli.rpc.client import ClusterClient
from coord.cli.rpc.endpoints import DEFAULT_CONFIG, create_client
from coord.cli.rpc.tunnel import find_tunnels
from coord.config import Config
from coord.config.diff import Difference
from coord.deployment.model import Unit
from coord.deployment.rollout.interfaces import NodeClient, RunningCluster, Terminal
from coord.deployment.rollout.site import Site
from coord.errors import ConfigError, CoordError

REASON = "coordctl deploy"
INTERRUPTED = "interrupted. What was finished stays in effect, and no further step begins."


def open_site(settings: CliSettings) -> Site:
    """Also points `settings` at the directory's cluster. The site closes with the command."""
    directory = (settings.config or DEFAULT_CONFIG).parent.absolute()
    settings.config = directory / DEFAULT_CONFIG
    if "endpoints" not in settings.explicit:
        settings.endpoints = ()  # $COORD_ENDPOINTS may be another cluster's.
    site = Site(directory, CliCluster(settings), CliConsole(settings), _check_router_options)
    click.get_current_context().call_on_close(site.close)
    if current_thread() is main_thread():
        click.get_current_context().with_resource(_interrupt_on_signals(site))
    return site


def read_wheels(folder: Path | None) -> dict[str, bytes]:
    """coord's dependencies. Hosts get coord itself from the running installation."""
    if folder is None:
        return {}
    try:
        paths = (path for path in folder.glob("*.whl") if not path.name.startswith("coord-"))
        wheels = {f"wheels/{path.name}": path.read_bytes() for path in paths}
    except OSError as error:
        raise ConfigError(f"cannot read {error.filename}: {error.strerror}") from None
    if not wheels:
        raise ConfigError(
            f"{folder} has no wheels of coord's dependencies; create them with: python3 -m pip "
            f"wheel --wheel-dir {folder} 'PATH_OF_COORD[postgres,mariadb]'"
        )
    return wheels


@contextmanager
def _interrupt_on_signals(site: Site) -> Iterator[None]:
    """SIGTERM and SIGHUP act like Ctrl-C. `Command` prints the exception's notes."""

    def interrupt(*_: object) -> None:
        error = KeyboardInterrupt()
        for note in (INTERRUPTED, *site.interrupt()):
            error.add_note(note)
        raise error

    with ExitStack() as stack:
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            if signal.getsignal(number) != signal.SIG_IGN:  # As under nohup.
                stack.callback(signal.signal, number, signal.signal(number, interrupt))
        yield


class CliCluster(RunningCluster):
    def __init__(self, settings: CliSettings) -> None:
        self._settings = settings
        self.timeout_ms = settings.timeout

    def connect(self, timeout_ms: int) -> NodeClient:
        return create_client(self._settings, timeout_ms=timeout_ms)

    def needs_ssh_prompt(self, deploy_file: Path, config: Config) -> bool:
        tunnels = {} if self._settings.endpoints else find_tunnels(deploy_file, config)
        only_tunnels = len(tunnels) == len(config.nodes)
        return only_tunnels and not any(one.can_log_in() for one in tunnels.values())

    def compare_settings(self) -> list[Difference]:
        return Comparison(self._settings, None).plan.differences

    def apply_settings(self) -> None:
        _invoke(apply, yes=True)

    def violations(self, client: NodeClient) -> list[str]:
        assert isinstance(client, ClusterClient)
        return poll_until_compared(client, 0).violations

    def restart_programs(self, group: str, members: tuple[str, ...], *, yes: bool) -> None:
        _invoke(restart, group=group, members=members, pending=True, yes=yes, reason=REASON)

    def switch_over(self, group: str, slot: int, *, to: str = "", reason: str = "") -> None:
        _invoke(switchover, group=group, slot=slot, to=to, reason=reason or REASON)


class CliConsole(Terminal):
    def __init__(self, settings: CliSettings) -> None:
        self._settings = settings

    def say(self, line: str, *, err: bool = False) -> None:
        click.echo(printable(line), err=err)

    def log(self, text: str) -> None:
        click.echo(text, err=True)

    def show_waiting(self, problem: str) -> None:
        click.echo(wrap(f"waiting: {printable(problem)}", err=True), err=True)

    def show_note(self, text: str) -> None:
        click.echo(colorize(wrap(f"  ! {printable(text)}", indent="    "), WARN))

    def show_plan(self, plan: dict[str, Any]) -> None:
        cluster = {"name": "cluster", "changes": plan["cluster"], "notes": plan["notes"]}
        for part in (*plan["hosts"], cluster):
            if part["changes"] or part["notes"]:
                click.echo(f"{part['name']}:")
            for text in part["changes"]:
                click.echo(wrap(f"  {printable(text)}", indent="    "))
            for text in part["notes"]:
                self.show_note(text)

    def show_success(self, text: str) -> None:
        click.echo(colorize(text, GOOD))

    def confirm(self, question: str) -> None:
        confirm_or_exit(question)

    def password_prompt(self) -> Callable[[str], str] | None:
        return _ask_password if sys.stdin.isatty() else None

    @contextmanager
    def progress_only(self) -> Iterator[None]:
        settings = self._settings
        with ExitStack() as stack:
            if settings.as_json:
                stack.enter_context(redirect_stdout(sys.stderr))
                stack.callback(setattr, settings, "output", settings.output)
                settings.output = "table"
            yield

    @contextmanager
    def warn_if_stopped(self, text: str) -> Iterator[None]:
        try:
            yield
        except (CoordError, KeyboardInterrupt, click.exceptions.Exit):
            click.echo(colorize(text, WARN), err=True)
            raise


def _invoke(command: click.Command, **arguments: Any) -> None:
    """Runs another coordctl command, which prints its own progress."""
    try:
        click.get_current_context().invoke(command, **arguments)
    except click.exceptions.Exit as ended:
        if ended.exit_code:
            raise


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
