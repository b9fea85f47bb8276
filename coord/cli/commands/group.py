"""`coordctl group ...`: services that need a primary, and how each is run.

The options of `create` and `set` are made from the public GroupSpec, so that a new field there can
be set here without a line of code; a test asks for its help.
"""

from collections.abc import Callable, Iterator
from typing import Any

import click
from google.protobuf.duration_pb2 import Duration

from coord.api.v1 import admin_pb2, types_pb2
from coord.cli.commands.agenda import lines as agenda
from coord.cli.commands.completion import GROUP
from coord.cli.commands.member import members
from coord.cli.commands.status import groups as overview
from coord.cli.options import Change, Noun, Settings, changes, duration
from coord.cli.output.changes import present
from coord.cli.output.render import WARN, count, milliseconds, moment, paint, span, table, wrapped
from coord.cli.rpc.endpoints import connect

HELP = {
    "slots": "1: active-passive. More: active-active, shared out over all members.",
    "lease": "How long a primary may go unheard. Counts for sessions opened later.",
    "failover": "manual: coord only proposes, you act.",
    "failback": "What happens when a better member is fit again.",
    "failback_hold": "How long it must have been fit before it takes over again.",
    "by_progress": "Choose the member with the highest progress first.",
    "max_lag": "Members further behind are not eligible; 0: any lag.",
    "zone_preference": "Where the next primary should be, seen from the last one.",
    "max_failovers": "After so many within --flap-window wait for an operator; 0: never.",
    "flap_window": "See --max-failovers.",
    "start_grace": "Take members younger than this only if there is no older one.",
    "hold": "Extra wait after an expiry, for resources that cannot check terms.",
    "release_timeout": "An owner that does not release in this time loses its session.",
    "max_moves": "Active-active: slots moved between live members at a time; 0: any number.",
    "objective": "The failover delay that you promised to the group's users.",
    "drill_every": "Warn when no drill passed for this long.",
    "probe": 'Look at members\' addresses: "ping", "tcp", "http:/PATH", "grpc". Only to tell.',
    "resume": "A member that comes back before its old session ends takes its slots back.",
}


def settings_of_a_group(verb: Callable[..., Any]) -> Callable[..., Any]:
    """One option for each field of GroupSpec; None: not given."""
    for field in reversed(types_pb2.GroupSpec.DESCRIPTOR.fields):
        verb = _option(field)(verb)
    return verb


def _option(field: Any) -> Callable[..., Any]:
    name = field.name.replace("_", "-")
    help = HELP.get(field.name, "")
    if field.type == field.TYPE_BOOL:
        return click.option(f"--{name}/--no-{name}", field.name, default=None, help=help)
    if field.type == field.TYPE_ENUM:
        choice = click.Choice(list(_choices(field)))
        return click.option(f"--{name}", field.name, type=choice, help=help)
    if field.type == field.TYPE_MESSAGE:
        return click.option(f"--{name}", field.name, type=duration, metavar="DURATION", help=help)
    if field.type == field.TYPE_STRING:
        return click.option(f"--{name}", field.name, metavar="TEXT", help=help)
    return click.option(f"--{name}", field.name, type=click.IntRange(0), metavar="N", help=help)


def _choices(field: Any) -> dict[str, int]:
    """ "when_healthy" -> FAILBACK_WHEN_HEALTHY; the unspecified one is no choice."""
    values = field.enum_type.values
    prefix = len(values[0].name.removesuffix("UNSPECIFIED"))
    return {value.name[prefix:].lower(): value.number for value in values if value.number}


def fill(spec: types_pb2.GroupSpec, given: dict[str, Any]) -> bool:
    """Puts the options that were given into the spec. False: there were none."""
    chosen = {name: value for name, value in given.items() if value is not None}
    for name, value in chosen.items():
        field = spec.DESCRIPTOR.fields_by_name[name]
        if field.type == field.TYPE_MESSAGE:
            getattr(spec, name).CopyFrom(Duration())
            getattr(spec, name).FromMilliseconds(value)
        elif field.type == field.TYPE_ENUM:
            setattr(spec, name, _choices(field)[value])
        else:
            setattr(spec, name, value)
    return bool(chosen)


def told(spec: types_pb2.GroupSpec) -> Iterator[tuple[str, str]]:
    """Name and value of every setting, as `set` takes them; what is off is left out."""
    for field in spec.DESCRIPTOR.fields:
        value = getattr(spec, field.name)
        if field.type == field.TYPE_MESSAGE:
            text = span(value) if milliseconds(value) else ""
        elif field.type == field.TYPE_ENUM:
            text = next((name for name, number in _choices(field).items() if number == value), "")
        elif field.type == field.TYPE_BOOL:
            text = "yes" if value else ""
        else:
            text = str(value or "")
        if text:
            yield field.name, text


@click.group(cls=Noun)
def group() -> None:
    """Groups: services that need a primary, and how each is run."""


@group.command("list")
@click.pass_obj
def list_groups(settings: Settings) -> None:
    """All groups with their primaries and standbys.

    \b
    Examples:
      coordctl group list
      coordctl group list -o json | jq -r '.groups[].name'
    """
    answer = connect(settings).ask(admin_pb2.ListGroupsRequest(), admin_pb2.ListGroupsResponse)
    settings.show(
        answer,
        lambda told: (
            overview(told.groups)
            if told.groups
            else ["No groups yet. Create one: coordctl group create payments"]
        ),
    )


@group.command()
@click.argument("group", shell_complete=GROUP)
@click.pass_obj
def show(settings: Settings, group: str) -> None:
    """One group: primary, members, warnings and settings.

    \b
    Example:
      coordctl group show payments
    """
    request = admin_pb2.GetGroupRequest(name=group)
    settings.show(connect(settings).ask(request, admin_pb2.GetGroupResponse), lines)


def lines(answer: admin_pb2.GetGroupResponse) -> Iterator[str]:
    group = answer.group
    for warning in group.warnings:
        yield paint(wrapped(f" ! {warning}", indent="   "), WARN)
    yield f"{paint(group.name, bold=True)}: {present(group)}"
    if len(group.slots) == 1 and group.slots[0].owner:
        yield f"since {moment(group.slots[0].granted_at)}, at {group.slots[0].owner_address or '?'}"
    yield ""
    yield from members(group.members)
    if group.appointments:
        yield ""
        yield from agenda(group.appointments)
    if group.delays.failovers:
        yield ""
        yield from kept(group)
    yield ""
    yield from table([f"SETTING ({group.generation})", "VALUE"], told(group.spec))


def kept(group: types_pb2.Group) -> Iterator[str]:
    """How fast it failed over so far."""
    known = group.delays
    figures = f"median {span(known.median)}, p99 {span(known.p99)}, worst {span(known.worst)}"
    promise = ""
    if milliseconds(group.spec.objective):
        promise = f", {known.within_objective} within the objective of {span(group.spec.objective)}"
    yield f"{count(known.failovers, 'failover')}{promise}: {figures}"


@group.command()
@click.argument("group")
@settings_of_a_group
@changes
@click.pass_obj
def create(settings: Settings, /, group: str, change: Change, **given: Any) -> None:
    """Create a group. What is left out has defaults that suit most services.

    \b
    Examples:
      coordctl group create payments
      coordctl group create payments --lease 2s --objective 3s
      coordctl group create shards --slots 64
      coordctl group create orders-db --by-progress --max-lag 1048576
    """
    request = admin_pb2.CreateGroupRequest(name=group, **change.fields)
    fill(request.spec, given)
    settings.show(
        connect(settings).ask(request, admin_pb2.CreateGroupResponse),
        lambda _: change.told(f"{group} is created; its first member will be primary."),
    )


@group.command("set")
@click.argument("group", shell_complete=GROUP)
@settings_of_a_group
@changes
@click.pass_obj
def set_group(settings: Settings, /, group: str, change: Change, **given: Any) -> None:
    """Change settings of a group; all others stay as they are.

    Rejected if somebody else changes the group in the same moment.

    \b
    Examples:
      coordctl group set payments --failover manual
      coordctl group set payments --objective 5s --drill-every 30d --dry-run
    """
    if not fill(types_pb2.GroupSpec(), given):
        raise click.UsageError("Name at least one setting, for example --lease 3s.")
    cluster = connect(settings)
    present = cluster.ask(admin_pb2.GetGroupRequest(name=group), admin_pb2.GetGroupResponse).group
    request = admin_pb2.UpdateGroupRequest(
        name=group, spec=present.spec, generation=present.generation, **change.fields
    )
    fill(request.spec, given)
    settings.show(
        cluster.ask(request, admin_pb2.UpdateGroupResponse),
        lambda answer: change.told(
            f"{group} has new settings (generation {answer.group.generation})."
        ),
    )


@group.command()
@click.argument("group", shell_complete=GROUP)
@changes
@click.pass_obj
def delete(settings: Settings, group: str, change: Change) -> None:
    """Delete a group. Its primary stops work first; members may not join any more.

    \b
    Examples:
      coordctl group delete payments --dry-run
      coordctl group delete payments
    """
    request = admin_pb2.DeleteGroupRequest(name=group, **change.fields)
    settings.show(
        connect(settings).ask(request, admin_pb2.DeleteGroupResponse),
        lambda _: change.told(f"{group} is deleted as soon as its owners have released it."),
    )
