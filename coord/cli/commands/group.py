"""`coordctl group`: list, create, configure and delete groups.

The options of `create` and `set`, and the settings that `show` prints, are derived from
`coord.core.spec.GROUP_SETTINGS`.
"""

import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from typing import Any

import click

from coord.api.v1 import admin_pb2, types_pb2
from coord.cli.commands.agenda import format_schedule
from coord.cli.commands.completion import group_argument, parse_group
from coord.cli.commands.end_wait import confirm_stopped, send_end_wait
from coord.cli.commands.status import TIMEOUT_MS, format_groups
from coord.cli.options import ChangeOptions, CliSettings, CommandGroup, mutating, parse_duration
from coord.cli.output.changes import MAX_SLOTS_LISTED, format_owners
from coord.cli.output.failsafe import format_failsafe_details
from coord.cli.output.members import format_members
from coord.cli.output.render import (
    WARN,
    colorize,
    format_duration,
    format_time,
    join_names,
    milliseconds,
    pluralize,
    table,
    wrap,
)
from coord.cli.rpc.client import ClusterClient
from coord.cli.rpc.endpoints import connect
from coord.cli.rpc.unchanged import succeed_if_unchanged
from coord.core.ids import NAME_RULE
from coord.core.levels import MIN_LEVEL, required_level
from coord.core.spec import GROUP_SETTINGS, Setting, SettingKind
from coord.core.state import GroupSpec
from coord.errors import Conflict, InvalidArgument, NotFound
from coord.wire.conditions import assess_group, staleness_of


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
            parse = _parse_duration_or_off if setting.allows_off else parse_duration
            return option(f"--{flag}", setting.name, type=parse, metavar="DURATION")
        case SettingKind.TEXT:
            return option(f"--{flag}", setting.name, metavar="TEXT")
        case SettingKind.INTEGER:
            return option(
                f"--{flag}", setting.name, type=click.IntRange(setting.minimum), metavar="N"
            )


def _parse_duration_or_off(text: str) -> int:
    return 0 if text.lower() == "off" else parse_duration(text)


def _spec_of(given: dict[str, Any]) -> GroupSpec:
    values: dict[str, Any] = {
        one.attribute: one.choices[value] if one.kind is SettingKind.CHOICE else value
        for one in GROUP_SETTINGS
        if (value := given[one.name]) is not None
    }
    return GroupSpec(**values)


def check_support(cluster: ClusterClient, *records: object) -> None:
    """Raises Conflict. An older leader would ignore a new setting, and report success."""
    level, setting = required_level(*records)
    if level <= MIN_LEVEL:
        return
    status = cluster.call(
        admin_pb2.GetStatusRequest(),
        admin_pb2.GetStatusResponse,
        accept=lambda response: response.quorum,
    )
    reachable = [node for node in status.nodes if node.role != "unreachable"]
    if older := [node.name for node in reachable if node.feature_level < level]:
        raise Conflict(
            f"{setting} needs feature level {level} on every node: upgrade "
            f"{join_names(older)}, then try again"
        )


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


def format_lease(group: types_pb2.Group) -> str:
    """The setting, and the members' leases if it does not tell them."""
    own_ms = milliseconds(group.spec.lease)
    text = format_duration(group.spec.lease) if own_ms else "the cluster's default"
    leases = {ms: one.lease for one in group.members if (ms := milliseconds(one.lease))}
    if leases.keys() <= {own_ms}:
        return text
    listed = ", ".join(format_duration(leases[ms]) for ms in sorted(leases))
    return f"{text} (members have {listed})"


def format_settings(group: types_pb2.Group) -> Iterator[tuple[str, str]]:
    """The name and value of each setting, omitting those that are off or zero."""
    for setting in GROUP_SETTINGS:
        value = getattr(group.spec, setting.name)
        match setting.kind:
            case SettingKind.DURATION if setting.name == "lease":
                text = format_lease(group)
            case SettingKind.DURATION:
                text = format_duration(value) if milliseconds(value) else ""
            case SettingKind.CHOICE:
                text = next(
                    (name for name, number in setting.choices.items() if number + 1 == value), ""
                )
            case SettingKind.FLAG:
                text = "yes" if value else ""
            case _:
                text = str(value or "")
        if text:
            yield setting.name, text


@click.group(cls=CommandGroup)
def group() -> None:
    """List, create, configure and delete groups (services that need a primary)."""


@group.command("list")
def list_groups(settings: CliSettings) -> None:
    """List all groups with their primaries and standbys.

    \b
    Examples:
      coordctl group list
      coordctl group list -o json | jq -r '.groups[].name'
    """
    response = connect(settings).call(
        admin_pb2.ListGroupsRequest(omit_min_holds=not settings.as_json),
        admin_pb2.ListGroupsResponse,
        default_timeout_ms=TIMEOUT_MS,
    )
    settings.show(response, format_list)


def format_list(response: admin_pb2.ListGroupsResponse) -> Iterator[str]:
    if response.groups or not response.unlisted_locks:
        yield from format_groups(response.groups, staleness_of(response))
    if response.unlisted_locks:
        locks = pluralize(response.unlisted_locks, "temporary lock")
        yield f"{locks} in a minimum hold; see: coordctl group list -o json"


@group.command()
@group_argument()
def show(settings: CliSettings, group: str) -> None:
    """Show a group's primary, members, warnings and settings.

    \b
    Example:
      coordctl group show payments
    """
    request = admin_pb2.GetGroupRequest(name=group)
    settings.show(connect(settings).call(request, admin_pb2.GetGroupResponse), format_group)


def format_group(response: admin_pb2.GetGroupResponse) -> Iterator[str]:
    group = response.group
    name, staleness = colorize(group.name, bold=True), staleness_of(response)
    if staleness is None:
        for warning in group.warnings:
            yield colorize(wrap(f" ! {warning}", indent="   "), WARN)
        yield f"{name}: {format_owners(group)}"
        if len(group.slots) == 1 and group.slots[0].owner:
            slot = group.slots[0]
            address = f", at {slot.owner_address}" if slot.owner_address else ""
            yield f"since {format_time(slot.granted_at)}{address}"
        yield from format_min_holds(group)
    else:
        yield f"{name}: {assess_group(group, staleness).summary}"
    yield ""
    yield from format_members(group.members, stale=staleness is not None)
    yield from format_failsafe_details(group)
    if group.appointments:
        yield ""
        yield from format_schedule(group.appointments)
    if group.delays.failovers:
        yield ""
        yield from format_delay_summary(group)
    yield ""
    yield from table(["SETTING", "VALUE"], format_settings(group))


def format_min_holds(group: types_pb2.Group) -> Iterator[str]:
    """Describe the minimum holds that end first."""
    slots = [slot for slot in group.slots if slot.HasField("min_hold_until")]
    slots.sort(key=lambda slot: slot.min_hold_until.ToMilliseconds())
    for slot in slots[:MAX_SLOTS_LISTED]:
        of = f" of slot {slot.index}" if len(group.slots) > 1 else ""
        left = format_duration(slot.min_hold_left)
        yield f"minimum hold{of}: {left} left, until {format_time(slot.min_hold_until)}"


def format_delay_summary(group: types_pb2.Group) -> Iterator[str]:
    """Summarize the group's recorded failover delays."""
    delays = group.delays
    percentiles = (
        f"median {format_duration(delays.median)}, p99 {format_duration(delays.p99)}, "
        f"worst {format_duration(delays.worst)}"
    )
    within = ""
    if milliseconds(group.spec.objective):
        objective = format_duration(group.spec.objective)
        within = f", {delays.within_objective} within the objective of {objective}"
    yield f"{pluralize(delays.failovers, 'failover')}{within}: {percentiles}"


@group.command()
@click.argument("group")
@setting_options
@mutating
def create(settings: CliSettings, /, group: str, change: ChangeOptions, **given: Any) -> None:
    """Create a group. Omitted settings have defaults that suit most services.

    \b
    Examples:
      coordctl group create payments
      coordctl group create payments --lease 2s --objective 3s
      coordctl group create shards --slots 64
      coordctl group create orders-db --by-progress --max-lag 1048576
    """
    if (derived := parse_group(group)) != group:  # No service could join under this name.
        raise InvalidArgument(
            f"group {group!r} is not a valid name: {NAME_RULE}. For the lock of that name, create "
            f"the group {derived}",
            field="group",
        )
    request = admin_pb2.CreateGroupRequest(name=group, **change.fields)
    apply_options(request.spec, given)
    cluster = connect(settings)
    check_support(cluster, _spec_of(given))
    with succeed_if_unchanged(settings, cluster, request):
        response = cluster.call(request, admin_pb2.CreateGroupResponse)
    settings.show_change(response, change, f"{group} is created; its first member will be primary.")


@group.command("set")
@group_argument()
@setting_options
@mutating
def set_group(settings: CliSettings, /, group: str, change: ChangeOptions, **given: Any) -> None:
    """Change settings of a group. Omitted settings keep their values.

    Rejected if the group is modified concurrently.

    \b
    Examples:
      coordctl group set payments --failover manual
      coordctl group set payments --failsafe 5m
      coordctl group set payments --objective 5s --drill-every 30d --dry-run
    """
    if not apply_options(types_pb2.GroupSpec(), given):
        raise click.UsageError("Specify at least one setting, for example --lease 3s.")
    cluster = connect(settings)
    check_support(cluster, _spec_of(given))
    current = cluster.call(admin_pb2.GetGroupRequest(name=group), admin_pb2.GetGroupResponse).group
    request = admin_pb2.UpdateGroupRequest(
        name=group, spec=current.spec, generation=current.generation, **change.fields
    )
    apply_options(request.spec, given)
    response = cluster.call(request, admin_pb2.UpdateGroupResponse)
    settings.show_change(
        response, change, f"{group} has new settings (generation {response.group.generation})."
    )


@group.command()
@group_argument()
@click.option(
    "--now",
    is_flag=True,
    help="In failsafe mode, free the name without waiting for a primary that may be running. "
    "Unsafe unless it is dead.",
)
@click.option("--yes", is_flag=True, help="Skip the prompt that --now shows on a terminal.")
@mutating
def delete(settings: CliSettings, group: str, now: bool, yes: bool, change: ChangeOptions) -> None:
    """Delete a group. Its primary is demoted first, and members can no longer join.

    \b
    Examples:
      coordctl group delete payments --dry-run
      coordctl group delete payments
      coordctl group delete payments --now
    """
    cluster = connect(settings)
    if now and sys.stdin.isatty() and not (yes or change.dry_run):
        confirm_stopped(f"the primary of {group}")
    request = admin_pb2.DeleteGroupRequest(name=group, **change.fields)
    end_wait = admin_pb2.EndWaitRequest(group=group, **change.fields)
    with succeed_if_unchanged(settings, cluster, request):
        try:
            response = cluster.call(request, admin_pb2.DeleteGroupResponse)
        except NotFound:
            if not now:
                raise
            # After a restore, a name can have a wait and no group.
            header = cluster.call(end_wait, admin_pb2.EndWaitResponse).header
            response = admin_pb2.DeleteGroupResponse(header=header)
        else:
            if now and not change.dry_run:
                with suppress(NotFound):  # It had no wait, and is gone.
                    cluster.call(end_wait, admin_pb2.EndWaitResponse)
    settings.show_change(
        response, change, f"{group} will be deleted once its owners have released it."
    )


@group.command("end-wait")
@group_argument()
@click.option("--yes", is_flag=True, help="Skip the confirmation prompt.")
@click.option("--reason", default="", help="Recorded in the audit log.")
@mutating
def end_wait(
    settings: CliSettings, group: str, yes: bool, reason: str, change: ChangeOptions
) -> None:
    """Stop waiting for a former primary in failsafe mode. Unsafe unless it is dead.

    coord then chooses the next primary by the group's usual rules, so a database loses no commits.
    To choose it yourself, use `coordctl failover --now`.

    \b
    Examples:
      coordctl group end-wait payments
      coordctl group end-wait payments --yes --reason "all hosts lost power"
    """
    request = admin_pb2.EndWaitRequest(group=group, reason=reason, **change.fields)
    send_end_wait(settings, request, change, f"the former primary of {group}", yes=yes)
