"""`coordctl member`: list, drain, clone and remove the members of groups."""

from collections.abc import Iterator

import click

from coord.api.v1 import admin_pb2, discovery_pb2
from coord.cli.commands.completion import MEMBER, group_argument
from coord.cli.commands.drain import run_drain
from coord.cli.options import ChangeOptions, CliSettings, CommandGroup, mutating
from coord.cli.output.members import format_members
from coord.cli.rpc.endpoints import connect
from coord.cli.rpc.unchanged import succeed_if_unchanged
from coord.wire.conditions import staleness_of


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
