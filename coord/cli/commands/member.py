"""`coordctl member ...`: who is in a group, and who may own its slots."""

from collections.abc import Iterable, Iterator

import click

from coord.api.v1 import admin_pb2, discovery_pb2, types_pb2
from coord.cli.commands import departure
from coord.cli.commands.completion import GROUP, MEMBER
from coord.cli.options import Change, Noun, Settings, changes
from coord.cli.output.render import BAD, GOOD, WARN, Cell, span, table
from coord.cli.rpc.endpoints import connect
from coord.wire.replication import decode_replication

HEALTH_WORDS = {
    types_pb2.HEALTH_UNSPECIFIED: "healthy",
    types_pb2.HEALTH_HEALTHY: "healthy",
    types_pb2.HEALTH_DEGRADED: "degraded",
    types_pb2.HEALTH_FAILED: "failed",
}


@click.group(cls=Noun)
def member() -> None:
    """Members of groups: list, drain, undrain, remove."""


@member.command("list")
@click.argument("group", required=False, shell_complete=GROUP)
@click.pass_obj
def list_members(settings: Settings, group: str | None) -> None:
    """Members with role, health, progress and lease; of all groups if none is named.

    \b
    Examples:
      coordctl member list payments
      coordctl member list payments -o json | jq '.members[] | select(.role == "ROLE_PRIMARY")'
    """
    cluster = connect(settings)
    if group:
        request = discovery_pb2.ListMembersRequest(group=group)
        answer = cluster.ask(request, discovery_pb2.ListMembersResponse)
        settings.show(answer, lambda told: members(told.members))
    else:
        everybody = cluster.ask(admin_pb2.ListGroupsRequest(), admin_pb2.ListGroupsResponse)
        settings.show(everybody, by_group)


def by_group(told: admin_pb2.ListGroupsResponse) -> Iterator[str]:
    for number, group in enumerate(told.groups):
        if number:
            yield ""
        yield f"{group.name}:"
        yield from members(group.members)


def members(all_members: Iterable[types_pb2.Member]) -> Iterator[str]:
    rows = [_member(one) for one in all_members]
    if not rows:
        yield "No members. A service joins with coord.Member(...) or under coord-agent."
        return
    heads = ["MEMBER", "ROLE", "STATE", "ADDRESS", "ZONE", ">SILENT", ">LEASE LEFT", "HEALTH"]
    yield from table(heads, rows)


def _member(one: types_pb2.Member) -> list[str | Cell]:
    primary = one.role == types_pb2.ROLE_PRIMARY
    role = "primary" if primary else "standby" if one.role == types_pb2.ROLE_STANDBY else "-"
    live = one.state == "live"
    notes = [HEALTH_WORDS.get(one.health, "?") if live else "-"]
    if one.unfit and one.health != types_pb2.HEALTH_FAILED:
        notes = [f"unfit: {one.unfit}"]
    notes += [one.detail] * bool(one.detail)
    if replication := decode_replication(one.replication):
        notes.append(replication.summary())
    notes += [f"progress {one.progress}"] * one.HasField("progress")
    notes += [f"{len(one.slots)} slots"] * (len(one.slots) > 1)
    notes += [f"drained: {one.drained}"] * bool(one.drained)
    notes += ["never primary by itself"] * one.nofailover
    notes += [one.probe] * bool(one.probe)
    ill = one.health == types_pb2.HEALTH_FAILED or one.unfit
    colour = BAD if ill else WARN if one.health == types_pb2.HEALTH_DEGRADED or one.drained else ""
    return [
        Cell(one.id, bold=primary),
        Cell(role, GOOD if primary else "", bold=primary),
        Cell(one.state, "" if live else WARN),
        one.address or "-",
        one.zone or "-",
        span(one.silent_for) if one.HasField("silent_for") else "-",
        span(one.lease_left) if one.HasField("lease_left") else "-",
        Cell(", ".join(notes), colour),
    ]


def unfit_because(one: types_pb2.Member, group: types_pb2.Group) -> str:
    """Why a standby could not take over now, as far as its record shows; empty: it could."""
    if one.state != "live":
        return one.state
    if one.nofailover:
        return "never primary by itself"
    if one.drained:
        return "drained"
    if one.health == types_pb2.HEALTH_FAILED:
        return "failed"
    furthest = max((other.progress for other in group.members), default=0)
    if group.spec.max_lag and furthest - one.progress > group.spec.max_lag:
        return "lags behind"
    return one.ineligible  # Empty from older nodes, for which the checks above remain.


@member.command()
@click.argument("group", shell_complete=GROUP)
@click.argument("member", shell_complete=MEMBER)
@click.option("--reason", default="", help="Shown in `member list` and `explain`.")
@click.option("--no-wait", is_flag=True, help="Return at once.")
@changes
@click.pass_obj
def drain(
    settings: Settings, group: str, member: str, reason: str, no_wait: bool, change: Change
) -> None:
    """Keep slots away from one member, and hand over what it has.

    It stays a member and may come back: `coordctl member undrain`.

    \b
    Example:
      coordctl member drain payments gateway-1 --reason "new disk"
    """
    request = admin_pb2.DrainRequest(group=group, member=member, reason=reason, **change.fields)
    departure.drain(settings, request, f"{member} of {group}", change, wait=not no_wait)


@member.command()
@click.argument("group", shell_complete=GROUP)
@click.argument("member", shell_complete=MEMBER)
@changes
@click.pass_obj
def undrain(settings: Settings, group: str, member: str, change: Change) -> None:
    """Let a drained member own slots again.

    \b
    Example:
      coordctl member undrain payments gateway-1
    """
    request = admin_pb2.UndrainRequest(group=group, member=member, **change.fields)
    settings.show(
        connect(settings).ask(request, admin_pb2.UndrainResponse),
        lambda _: change.told(f"{member} of {group} may own slots again."),
    )


@member.command()
@click.argument("group", shell_complete=GROUP)
@click.argument("member", shell_complete=MEMBER)
@changes
@click.pass_obj
def remove(settings: Settings, group: str, member: str, change: Change) -> None:
    """Forget a member for good.

    A live one first gives up its slots and loses its session; its name is free again after that.

    \b
    Example:
      coordctl member remove payments gateway-1
    """
    request = admin_pb2.RemoveMemberRequest(group=group, member=member, **change.fields)
    settings.show(
        connect(settings).ask(request, admin_pb2.RemoveMemberResponse),
        lambda _: change.told(f"{member} is removed from {group}."),
    )
