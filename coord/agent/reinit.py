"""`coord-agent reinit`: asks for a standby's data to be replaced by a clone of the primary.

The request is a file in the data directory, so it reaches a running agent and a stopped one alike.
"""

import asyncio
import sys
from pathlib import Path

import click

from coord.agent.config.load import Plan, load
from coord.agent.config.member import Identity
from coord.agent.drivers.database import Database
from coord.agent.drivers.storage import files
from coord.agent.drivers.storage.layout import DISCARD, REINIT
from coord.client.witness import ask
from coord.errors import ConfigError, Conflict, CoordError, NotFound, Unavailable

CONNECT_S = 3


@click.command()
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


def _select(plan: Plan, name: str | None) -> tuple[Identity, Database]:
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
