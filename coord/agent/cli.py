"""What `coord-agent` does with its words."""

import asyncio
import json
import logging
import os
import signal
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from coord.agent.config.load import AgentConfig, WatchdogMode, load, socket_of
from coord.agent.config.member import Identity
from coord.agent.drivers.settings import Database
from coord.agent.drivers.storage import files
from coord.agent.drivers.storage.layout import DISCARD, REINIT
from coord.client.witness import VARIABLE, ask
from coord.errors import ConfigError, Conflict, CoordError, NotFound, Unavailable
from coord.logqueue import stderr

if TYPE_CHECKING:
    from coord.agent.process.parent_client import Activation

log = logging.getLogger("coord.agent")

FAILED, WRONG_CONFIG = 1, 2
OCF = {"primary": 8, "standby": 0, "none": 7}
"""What cluster managers expect of a resource agent's `monitor`: running as master, running, not
running."""
RELOAD_S = 30.0
POLL_S = 0.05
CONNECT_S = 3


@click.group(invoke_without_command=True)
@click.option(
    "--config", type=click.Path(path_type=Path), default=Path("agent.toml"), show_default=True
)
@click.option(
    "--log-level",
    type=click.Choice(["debug", "info", "warning", "error"]),
    default="info",
    show_default=True,
)
@click.pass_context
def agent(context: click.Context, config: Path, log_level: str) -> None:
    """Makes any program a member of a group, and watches over members on this host.

    \b
    coord-agent --config agent.toml -- COMMAND...   keep a program
    coord-agent --config agent.toml                 keep those in the file, or only be a witness
    coord-agent --config agent.toml check           find every mistake in the file
    coord-agent --config agent.toml status          exit code 8 primary, 0 standby, 7 neither
    coord-agent --config agent.toml reload          a new agent, with the file as it is now;
                                                    programs run on
    coord-agent --config agent.toml reinit          replace a standby's data by a new clone
    """
    command: tuple[str, ...] = context.obj
    context.obj = (config, command)
    logging.basicConfig(
        level=log_level.upper(),
        format="%(asctime)s %(levelname)s %(message)s",
        handlers=[stderr],
    )
    if context.invoked_subcommand is None:
        sys.exit(_run(config.absolute(), command))


def _run(path: Path, command: tuple[str, ...]) -> int:
    # gRPC takes a third of a second to load: `status`, which is asked all the time, goes without.
    from coord.agent.process.parent_client import wait_until_active
    from coord.agent.runtime import load_modules, watchdog_of

    try:
        plan = load(path, command)
        for warning in plan.warnings:
            log.warning("%s: %s", path, warning)
        device = watchdog_of(plan)
        load_modules(plan)
    except CoordError as error:
        stderr.capture()
        return _failed(error)
    activation = wait_until_active(watchdog=device, required=plan.watchdog == WatchdogMode.REQUIRED)
    stderr.capture()
    return asyncio.run(_keep(plan, activation))


async def _keep(plan: AgentConfig, activation: "Activation") -> int:
    from coord.agent.process.parent_client import ParentClient
    from coord.agent.runtime import keep

    stop = asyncio.Event()
    loop = asyncio.get_running_loop()
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, stop.set)
    loop.add_signal_handler(signal.SIGHUP, lambda: None)  # It is meant for the parent.
    parent, code = ParentClient(activation.channel), 0
    try:
        await keep(plan, stop, parent, activation.lock)
    except CoordError as error:
        code = _failed(error)
    parent.over(code)
    return code


def _failed(error: CoordError) -> int:
    click.echo(f"coord-agent: {error.message}", err=True)
    return WRONG_CONFIG if isinstance(error, ConfigError | NotFound) else FAILED


@agent.command()
@click.pass_obj
def check(given: tuple[Path, tuple[str, ...]]) -> None:
    """Lists every mistake in the file, and every obstacle in its databases. Changes nothing."""
    from coord.agent.drivers.registry import run_preflight

    path, command = given
    try:
        plan = load(path, command)
    except ConfigError as error:
        _refuse(error)
    for warning in plan.warnings:
        click.echo(f"warning: {warning}")
    obstacles = []
    for member in plan.members:
        for finding in asyncio.run(run_preflight(member)):
            if finding.fatal:
                obstacles.append(f"  {member.name}: {finding.message}")
            else:
                click.echo(f"warning: {member.name}: {finding.message}")
    if obstacles:
        _refuse(ConfigError("\n".join([f"{path} cannot be used yet:", *obstacles])))
    names = ", ".join(one.name for one in plan.members)
    click.echo(f"{path} is right: {names or 'a witness only'}")


@agent.command()
@click.argument("member", required=False)
@click.option("--socket", help="The agent's; by default COORD_WITNESS, or as configured.")
@click.option("--output", "-o", type=click.Choice(["text", "json"]), default="text")
@click.pass_obj
def status(
    given: tuple[Path, tuple[str, ...]], member: str | None, socket: str | None, output: str
) -> None:
    """What the agent's members are. Exit code of MEMBER ("group/id"), or of the only one: 8
    primary, 0 standby, 7 neither (as OCF has it); of several: 0, or 7 if one is neither."""
    try:
        state = asyncio.run(ask(_socket(given[0], socket), "status"))
        if member is not None:
            state = _of(state, member)
    except CoordError as error:
        if isinstance(error, ConfigError | NotFound):
            _refuse(error)
        state = {"role": "none", "trouble": error.message}
    members = state.get("members", [])
    if output == "json":
        click.echo(json.dumps(state))
    else:
        shown = [*members, state] if len(members) > 1 else [state]
        click.echo("\n\n".join(_table(one) for one in shown))
    if len(members) > 1:
        sys.exit(OCF["none"] if any(one["role"] == "none" for one in members) else 0)
    sys.exit(OCF.get(str(state["role"]), OCF["none"]))


@agent.command()
@click.option("--socket", help="The agent's; by default COORD_WITNESS, or as configured.")
@click.pass_obj
def reload(given: tuple[Path, tuple[str, ...]], socket: str | None) -> None:
    """Replaces the agent, by this version and with the file as it is now. Its programs run on."""
    try:
        asyncio.run(_reload(_socket(given[0], socket)))
    except CoordError as error:
        _refuse(error)


async def _reload(socket: str) -> None:
    before = await ask(socket, "status")
    await ask(socket, "reload")
    for _ in range(int(RELOAD_S / POLL_S)):
        await asyncio.sleep(POLL_S)
        try:
            now = await ask(socket, "status")
        except Unavailable:
            continue
        if now["agent"] != before["agent"]:
            click.echo(f"process {now['agent']} has taken over from {before['agent']}")
            return
        if now["refused"] != before["refused"]:
            break
    raise Unavailable(
        f"process {before['agent']} goes on: the new agent did not start; the log says why, and "
        f"`coord-agent check` may"
    )


@agent.command()
@click.argument("member", required=False)
@click.option("--yes", "-y", is_flag=True, help="Do not ask for confirmation.")
@click.option(
    "--discard", is_flag=True, help="Delete the data first, instead of setting them aside."
)
@click.option("--cancel", is_flag=True, help="Withdraw a request whose clone has not begun.")
@click.pass_obj
def reinit(
    given: tuple[Path, tuple[str, ...]], member: str | None, yes: bool, discard: bool, cancel: bool
) -> None:
    """Replaces a standby's data by a clone of the primary. MEMBER ("group/id") is needed if the
    agent has several databases."""
    try:
        plan = load(*given)
        identity, database = _select(plan, member)
        if cancel:
            files.remove(database.data / REINIT)
            click.echo(f"{identity.id} has no pending reinit request now")
            return
        primary = asyncio.run(_source(identity))
        if not yes:
            action = "DELETE" if discard else "Set aside"
            click.confirm(f"{action} the data in {database.data} and clone {primary}?", abort=True)
            primary = asyncio.run(_source(identity))  # The answer may have taken long.
        if files.entries(database.data):
            files.write(database.data / REINIT, DISCARD if discard else "", database)
    except CoordError as error:
        click.echo(f"coord-agent: {error.message}", err=True)
        sys.exit(2 if isinstance(error, ConfigError | NotFound) else 1)
    except OSError as error:
        sys.exit(f"coord-agent: cannot write the request: {error}. Run this as the agent's user")
    try:
        asyncio.run(ask(str(plan.socket), "status"))
        when = "now; `coord-agent status` shows when it replicates again"
    except CoordError:
        when = "when its agent runs"
    click.echo(f"{identity.id} will be cloned from {primary} {when}")


def _select(plan: AgentConfig, name: str | None) -> tuple[Identity, Database]:
    known = {one.name: (one.member, one.database) for one in plan.members if one.database}
    found = [one for key, one in known.items() if name in (None, key, one[0].id)]
    if len(found) != 1:
        raise NotFound(f"name one member with a database; there are: {', '.join(known) or 'none'}")
    return found[0]


async def _source(identity: Identity) -> str:
    """The member to clone. Raises CoordError if there is none."""
    from coord.client.discovery import Client  # gRPC is slow to load.

    async with Client(identity.endpoints, tls=identity.tls, token=identity.token or None) as client:
        primary = await client.primary(identity.group)
    if primary is None:
        raise Unavailable(
            f"group {identity.group} has no primary to copy from, and this member may have the "
            f"best data: see `coordctl explain {identity.group}`"
        )
    if primary.member == identity.id:
        raise Conflict(
            f"{identity.id} is the primary: run `coordctl switchover {identity.group}` first"
        )
    host, _, port = primary.address.rpartition(":")
    try:
        async with asyncio.timeout(CONNECT_S):
            _, connection = await asyncio.open_connection(host.strip("[]"), port)
        connection.close()
    except OSError:
        raise Unavailable(
            f"no primary to copy from: {primary.member} does not answer at {primary.address}. Try "
            f"again when it does"
        ) from None
    return primary.member


def _socket(config: Path, given: str | None) -> str:
    return given or os.environ.get(VARIABLE) or str(socket_of(config))


def _refuse(error: CoordError) -> None:
    sys.exit(_failed(error))


def _of(state: dict[str, Any], member: str) -> dict[str, Any]:
    known = {f"{one['group']}/{one['member']}": one for one in state["members"]}
    if member not in known:
        raise NotFound(f"this agent keeps no {member}; it keeps: {', '.join(known) or 'nobody'}")
    found: dict[str, Any] = known[member]
    return found


def _table(facts: dict[str, Any]) -> str:
    several = len(facts.get("members", [])) > 1
    left_out = ("members", "role") if several else ("members",)
    known = {
        name: fact
        for name, fact in facts.items()
        if fact not in (None, "") and name not in left_out
    }
    return "\n".join(f"{name:<14} {fact}" for name, fact in known.items())
