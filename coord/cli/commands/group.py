"""`coordctl group ...`: services that need a primary, and how each is run.

The options of `create` and `set`, and the settings that `show` prints, are derived from
`coord.core.spec.GROUP_SETTINGS`.
"""

from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

import click

from coord.api.v1 import admin_pb2, types_pb2
from coord.cli.commands.agenda import lines as agenda
from coord.cli.commands.completion import GROUP
from coord.cli.commands.member import members
from coord.cli.commands.status import groups as overview
from coord.cli.options import Change, Noun, Settings, changes, duration
from coord.cli.output.changes import present
from coord.cli.output.render import WARN, count, milliseconds, moment, paint, span, table, wrapped
from coord.cli.rpc.endpoints import connect
from coord.core.spec import GROUP_SETTINGS, Setting, SettingKind


def setting_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Adds one option for each group setting. An option that is not given has the value None."""
    for setting in reversed(GROUP_SETTINGS):
        command = _make_option(setting)(command)
    return command


def _make_option(setting: Setting) -> Callable[..., Any]:
    flag = setting.name.replace("_", "-")
    option = partial(click.option, help=setting.help)
    match setting.kind:
        case SettingKind.FLAG:
            return option(f"--{flag}/--no-{flag}", setting.name, default=None)
        case SettingKind.CHOICE:
            return option(f"--{flag}", setting.name, type=click.Choice(list(setting.choices)))
        case SettingKind.DURATION:
            return option(f"--{flag}", setting.name, type=duration, metavar="DURATION")
        case SettingKind.TEXT:
            return option(f"--{flag}", setting.name, metavar="TEXT")
        case SettingKind.INTEGER:
            return option(f"--{flag}", setting.name, type=click.IntRange(0), metavar="N")


def apply_options(spec: types_pb2.GroupSpec, options: dict[str, Any]) -> bool:
    """Writes the options that were given into `spec`. Returns False if there were none."""
    given = [setting for setting in GROUP_SETTINGS if options[setting.name] is not None]
    for setting in given:
        value = options[setting.name]
        if setting.kind is SettingKind.DURATION:
            getattr(spec, setting.name).FromMilliseconds(value)
            continue
        if setting.kind is SettingKind.CHOICE:
            value = setting.choices[value] + 1  # Public enums start with UNSPECIFIED.
        try:
            setattr(spec, setting.name, value)
        except ValueError:  # It does not fit the protobuf field.
            valid = f"{setting.minimum} to {setting.maximum}"
            if setting.kind is SettingKind.TEXT:
                valid = "UTF-8 text"
            flag = "--" + setting.name.replace("_", "-")
            raise click.BadParameter(f"must be {valid}", param_hint=flag) from None
    return bool(given)


def format_settings(spec: types_pb2.GroupSpec) -> Iterator[tuple[str, str]]:
    """The name and value of each setting, omitting those that are off or zero."""
    for setting in GROUP_SETTINGS:
        value = getattr(spec, setting.name)
        match setting.kind:
            case SettingKind.DURATION:
                text = span(value) if milliseconds(value) else ""
            case SettingKind.CHOICE:
                text = next((name for name, one in setting.choices.items() if one + 1 == value), "")
            case SettingKind.FLAG:
                text = "yes" if value else ""
            case _:
                text = str(value or "")
        if text:
            yield setting.name, text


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
    yield from table([f"SETTING ({group.generation})", "VALUE"], format_settings(group.spec))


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
@setting_options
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
    apply_options(request.spec, given)
    settings.show(
        connect(settings).ask(request, admin_pb2.CreateGroupResponse),
        lambda _: change.told(f"{group} is created; its first member will be primary."),
    )


@group.command("set")
@click.argument("group", shell_complete=GROUP)
@setting_options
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
    if not apply_options(types_pb2.GroupSpec(), given):
        raise click.UsageError("Name at least one setting, for example --lease 3s.")
    cluster = connect(settings)
    present = cluster.ask(admin_pb2.GetGroupRequest(name=group), admin_pb2.GetGroupResponse).group
    request = admin_pb2.UpdateGroupRequest(
        name=group, spec=present.spec, generation=present.generation, **change.fields
    )
    apply_options(request.spec, given)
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
