"""`coordctl member`: list, drain, clone and remove the members of groups."""

from collections.abc import Iterator, Sequence

import click

from coord.api.v1 import admin_pb2, discovery_pb2, types_pb2
from coord.cli.commands.completion import MEMBER, group_argument
from coord.cli.commands.drain import run_drain
from coord.cli.options import ChangeOptions, CliSettings, CommandGroup, mutating
from coord.cli.output.render import BAD, GOOD, WARN, Cell, format_duration, table
from coord.cli.rpc.endpoints import connect
from coord.cli.rpc.unchanged import succeed_if_unchanged
from coord.wire.conditions import NOT_SERVING, staleness_of
from coord.wire.replication import decode_replication

HEALTH_NAMES = {
    types_pb2.HEALTH_UNSPECIFIED: "healthy",
    types_pb2.HEALTH_HEALTHY: "healthy",
    types_pb2.HEALTH_DEGRADED: "degraded",
    types_pb2.HEALTH_FAILED: "failed",
}


@click.group(cls=CommandGroup)
def member() -> None:
    """List, drain, undrain, clone and remove members."""


@member.command("list")
@group_argument(required=False)
def list_members(settings: CliSettings, group: str | None) -> None:
    """List the members of one or all groups with role, health, progress and lease.

    \b
    Examples:
      coordctl member list payments
      coordctl member list payments -o json | jq '.members[] | select(.role == "ROLE_PRIMARY")'
    """
    cluster = connect(settings)
    if group:
        request = discovery_pb2.ListMembersRequest(group=group)
        response = cluster.call(request, discovery_pb2.ListMembersResponse)
        settings.show(
            response,
            lambda response: format_members(response.members, stale=bool(staleness_of(response))),
        )
    else:
        listing = admin_pb2.ListGroupsRequest(omit_min_holds=not settings.as_json)
        all_groups = cluster.call(listing, admin_pb2.ListGroupsResponse)
        settings.show(all_groups, format_members_by_group)


def format_members_by_group(response: admin_pb2.ListGroupsResponse) -> Iterator[str]:
    for number, group in enumerate(response.groups):
        if number:
            yield ""
        yield f"{group.name}:"
        yield from format_members(group.members, stale=bool(staleness_of(response)))


def format_members(all_members: Sequence[types_pb2.Member], *, stale: bool) -> Iterator[str]:
    rows = [_format_stale_row(entry) if stale else _format_row(entry) for entry in all_members]
    if not rows:
        advice = "No members. A service joins with coord.Member(...) or under coord-agent."
        yield "No members are known." if stale else advice
        return
    headers = ["MEMBER", "ROLE", "STATE", "ADDRESS", "ZONE", ">SILENT", ">LEASE LEFT", "HEALTH"]
    if any(entry.host_clock for entry in all_members):
        headers.insert(-1, "HOST CLOCK")
        for row, entry in zip(rows, all_members, strict=True):
            row.insert(
                -1, Cell(entry.host_clock or "-", WARN if entry.host_clock == "none" else "")
            )
    yield from table(headers, rows)


def _format_stale_row(entry: types_pb2.Member) -> list[str | Cell]:
    role = {types_pb2.ROLE_PRIMARY: "was primary", types_pb2.ROLE_STANDBY: "was standby"}
    place = [entry.address or "-", entry.zone or "-"]
    return [entry.id, role.get(entry.role, "-"), Cell("unknown", WARN), *place, "-", "-", "-"]


def _format_row(entry: types_pb2.Member) -> list[str | Cell]:
    primary = entry.role == types_pb2.ROLE_PRIMARY
    role = "primary" if primary else "standby" if entry.role == types_pb2.ROLE_STANDBY else "-"
    role_colour = WARN if entry.slot_state in NOT_SERVING else GOOD if primary else ""
    if entry.slot_state not in ("", "serving"):
        role += f" ({entry.slot_state})"
    live = entry.state == "live"
    notes = [HEALTH_NAMES.get(entry.health, "?") if live else "-"]
    if entry.unfit and entry.health != types_pb2.HEALTH_FAILED:
        notes = [f"unfit: {entry.unfit}"]
    notes += [entry.detail] * bool(entry.detail)
    if replication := decode_replication(entry.replication):
        notes.append(replication.summary())
    notes += [f"progress {entry.progress}"] * entry.HasField("progress")
    notes += [f"{len(entry.slots)} slots"] * (len(entry.slots) > 1)
    notes += [f"drained: {entry.drained}"] * bool(entry.drained)
    notes += ["nofailover"] * entry.nofailover
    notes += ["restart pending"] * entry.restart_pending
    notes += [entry.probe] * bool(entry.probe)
    unhealthy = entry.health == types_pb2.HEALTH_FAILED or entry.unfit
    colour = (
        BAD
        if unhealthy
        else WARN
        if entry.health == types_pb2.HEALTH_DEGRADED or entry.drained
        else ""
    )
    return [
        Cell(entry.id, bold=primary),
        Cell(role, role_colour, bold=primary),
        Cell(entry.state, "" if live else WARN),
        entry.address or "-",
        entry.zone or "-",
        format_duration(entry.silent_for) if entry.HasField("silent_for") else "-",
        format_duration(entry.lease_left) if entry.HasField("lease_left") else "-",
        Cell(", ".join(notes), colour),
    ]


@member.command()
@group_argument()
@click.argument("member", shell_complete=MEMBER)
@click.option("--reason", default="", help="Shown in `member list` and `explain`.")
@click.option("--no-wait", is_flag=True, help="Do not wait for the slots to move.")
@mutating
def drain(
    settings: CliSettings,
    group: str,
    member: str,
    reason: str,
    no_wait: bool,
    change: ChangeOptions,
) -> None:
    """Move all slots off a member and keep it from receiving new ones.

    The member stays in the group. Undo with `coordctl member undrain`.

    \b
    Example:
      coordctl member drain payments gateway-1 --reason "new disk"
    """
    request = admin_pb2.DrainRequest(group=group, member=member, reason=reason, **change.fields)
    run_drain(settings, request, f"{member} of {group}", change, wait=not no_wait)


@member.command()
@group_argument()
@click.argument("member", shell_complete=MEMBER)
@mutating
def undrain(settings: CliSettings, group: str, member: str, change: ChangeOptions) -> None:
    """Allow a drained member to own slots again.

    \b
    Example:
      coordctl member undrain payments gateway-1
    """
    request = admin_pb2.UndrainRequest(group=group, member=member, **change.fields)
    response = connect(settings).call(request, admin_pb2.UndrainResponse)
    settings.show_change(response, change, f"{member} of {group} may own slots again.")


@member.command()
@group_argument()
@click.argument("member", shell_complete=MEMBER)
@mutating
def remove(settings: CliSettings, group: str, member: str, change: ChangeOptions) -> None:
    """Remove a member from a group permanently.

    A live member first releases its slots and loses its session. Its name can then be reused. In
    failsafe mode it also stops being a successor, so the primary no longer needs its promise.

    \b
    Example:
      coordctl member remove payments gateway-1
    """
    request = admin_pb2.RemoveMemberRequest(group=group, member=member, **change.fields)
    cluster = connect(settings)
    with succeed_if_unchanged(settings, cluster, request):
        response = cluster.call(request, admin_pb2.RemoveMemberResponse)
    settings.show_change(response, change, f"{member} is removed from {group}.")


@member.command()
@group_argument()
@click.argument("member", shell_complete=MEMBER)
@click.option("--yes", is_flag=True, help="Skip the confirmation prompt.")
def reinit(settings: CliSettings, group: str, member: str, yes: bool) -> None:
    """Replace the data of a database's standby with a new clone of the primary.

    Run it in the cluster's directory. The old data are set aside on the member's host. It waits
    until the member replicates, without a limit unless you give --timeout. If it is interrupted,
    the clone goes on, and running it again meanwhile only waits.

    \b
    Example:
      coordctl member reinit orders n2
    """
    from coord.cli.site import open_site
    from coord.deployment.rollout.reinit import reinit_member

    site = open_site(settings)
    with site.console.progress_only():
        reinit_member(site, group, member, yes=yes)
    done = f"{member} of {group} has a new copy. `coordctl status` names the data that it keeps."
    settings.show_result({"group": group, "member": member}, [done])
