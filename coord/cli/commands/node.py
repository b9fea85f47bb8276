"""`coordctl node ...`: the coordinator cluster itself."""

import asyncio
from collections.abc import Callable, Iterator
from typing import Any, TypeVar

import click

from coord.api.v1 import admin_pb2, types_pb2
from coord.cli.commands.completion import NODE
from coord.cli.options import Change, Noun, Settings, changes
from coord.cli.output.render import BAD, Cell, size, span, table
from coord.cli.rpc.endpoints import connect
from coord.errors import OutcomeUnknown, after_change

F = TypeVar("F", bound=Callable[..., Any])
LOOKS, PAUSE_S = 20, 0.25
"""An election takes less than a second; after five, something is in its way."""
SEE = "coordctl node list"


@click.group(cls=Noun)
def node() -> None:
    """The cluster's own nodes: list, add, remove, replace, transfer-leader."""


@node.command("list")
@click.pass_obj
def list_nodes(settings: Settings) -> None:
    """Nodes with their addresses, versions and how far each has come.

    \b
    Examples:
      coordctl node list
      coordctl node list -o json | jq -r '.nodes[].api'
    """
    answer = connect(settings).ask(admin_pb2.GetStatusRequest(), admin_pb2.GetStatusResponse)
    if settings.as_json:
        for part in ("cluster_name", "groups", "warnings", "violations"):
            answer.ClearField(part)
    settings.show(answer, lines)


def lines(told: admin_pb2.GetStatusResponse) -> Iterator[str]:
    if told.epoch:
        yield f"Nodes, as of change {told.epoch}:"
    heads = ["NODE", "ROLE", "API", "HTTP", "ZONE", "VERSION", ">INDEX", ">MEMORY", ">SILENT"]
    yield from table(heads, [_node(one) for one in told.nodes])


def _node(one: types_pb2.Node) -> list[str | Cell]:
    lost = one.role == "unreachable"
    return [
        Cell(one.name, bold=one.role == "leader"),
        Cell(one.role, BAD if lost else "", bold=one.role == "leader"),
        one.api or "-",
        one.http or "-",
        one.zone or "-",
        one.version or "-",
        str(one.applied_index),
        size(one.rss_bytes),
        span(one.silent_for),
    ]


def _places(*, needed: bool) -> Callable[[F], F]:
    """Options that say where a node is."""

    def decorate(command: F) -> F:
        for name, whose in (("http", "browsers"), ("api", "gRPC clients"), ("peer", "other nodes")):
            option = click.option(
                f"--{name}",
                required=needed,
                default=None if needed else "",
                metavar="HOST:PORT",
                help=f"Where {whose} reach it.",
            )
            command = option(command)
        return click.option("--zone", default="", help="Its failure domain.")(command)

    return decorate


@node.command()
@click.argument("name")
@_places(needed=True)
@click.option("--observer", is_flag=True, help="It serves like the others, and never votes.")
@changes
@click.pass_obj
def add(settings: Settings, /, name: str, observer: bool, change: Change, **places: Any) -> None:
    """Add a node to the running cluster.

    It learns first, and votes by itself as soon as it has what the others have. Start it with a
    configuration that names it and the others.

    \b
    Example:
      coordctl node add n4 --peer 10.0.0.4:7001 --api 10.0.0.4:7101 --http 10.0.0.4:7201
      coordd --config cluster.toml --node n4       # on the new machine
    """
    request = admin_pb2.AddNodeRequest(name=name, observer=observer, **places, **change.fields)
    answer = connect(settings).ask(request, admin_pb2.AddNodeResponse)
    does = "observes" if observer else "votes as soon as it has caught up"
    start = f"Start it with: coordd --config cluster.toml --node {name}"
    settings.show(answer, lambda _: change.told(f"{name} was added, and {does}. {start}"))


@node.command()
@click.argument("name", shell_complete=NODE)
@changes
@click.pass_obj
def remove(settings: Settings, name: str, change: Change) -> None:
    """Remove a node for good: with its data it never comes back.

    If it leads, another node takes over first. If it runs, it is told, and stops.

    \b
    Example:
      coordctl node remove n4
    """
    request = admin_pb2.RemoveNodeRequest(name=name, **change.fields)
    answer = connect(settings).ask(request, admin_pb2.RemoveNodeResponse)
    settings.show(answer, lambda _: change.told(f"{name} was removed."))


@node.command()
@click.argument("name", shell_complete=NODE)
@_places(needed=False)
@changes
@click.pass_obj
def replace(settings: Settings, /, name: str, change: Change, **places: Any) -> None:
    """Let a node begin anew that has lost its disk, or its machine.

    What is not given stays as it was. Start it with an empty data directory.

    \b
    Example:
      coordctl node replace n2
      coordd --config cluster.toml --node n2       # on its machine
    """
    request = admin_pb2.AddNodeRequest(name=name, replace=True, **places, **change.fields)
    answer = connect(settings).ask(request, admin_pb2.AddNodeResponse)
    start = f"Start it with an empty directory: coordd --config cluster.toml --node {name}"
    settings.show(answer, lambda _: change.told(f"{name} begins anew. {start}"))


@node.command("transfer-leader")
@click.argument("to", required=False, default="", shell_complete=NODE)
@changes
@click.pass_obj
def transfer_leader(settings: Settings, to: str, change: Change) -> None:
    """Hand the cluster's leadership to another node, before work on the leader's machine.

    No group's primary moves by this. Without a name any node that has caught up gets it.

    \b
    Examples:
      coordctl node transfer-leader
      coordctl node transfer-leader n2
    """
    cluster = connect(settings)
    request = admin_pb2.TransferLeadershipRequest(to=to, **change.fields)
    answer = cluster.ask(request, admin_pb2.TransferLeadershipResponse)
    if change.dry_run:
        settings.show(answer, lambda told: change.told(f"{told.header.leader} hands over."))
        return
    before = answer.header.leader
    for _ in range(LOOKS):
        with after_change(f"{before} was asked to hand over", next=SEE):
            told = cluster.ask(admin_pb2.GetStatusRequest(), admin_pb2.GetStatusResponse)
        answer.header.CopyFrom(told.header)
        leader = told.header.leader
        if leader and (leader == to or leader != before):
            settings.show(answer, lambda told: [f"{told.header.leader} leads now."])
            return
        cluster.run(asyncio.sleep(PAUSE_S))
    raise OutcomeUnknown(f"{before} was asked to hand over, and still leads", next=SEE)
