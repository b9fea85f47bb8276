"""`coordctl role`: who is primary, for scripts and resource agents."""

from collections.abc import Iterable

import click

from coord.api.v1 import discovery_pb2, types_pb2
from coord.cli.commands.completion import GROUP, MEMBER
from coord.cli.options import Settings, Verb
from coord.cli.rpc.endpoints import connect

# What OCF resource agents answer to `monitor`.
PRIMARY, STANDBY, NONE = 8, 0, 7


@click.command(cls=Verb)
@click.argument("group", envvar="COORD_GROUP", shell_complete=GROUP)
@click.option(
    "--member",
    envvar="COORD_MEMBER",
    show_envvar=True,
    shell_complete=MEMBER,
    help="Tell this member's role.",
)
@click.option(
    "--libpq",
    is_flag=True,
    help="Print where PostgreSQL clients connect: all members, of which they take the primary.",
)
@click.pass_obj
def role(settings: Settings, group: str, member: str | None, libpq: bool) -> None:
    """Who is primary; or, with --member, what that member is. Confirmed by a majority.

    \b
    Exit codes with --member, as OCF resource agents use them:
      8  primary     0  standby     7  none: no live session
    Without it: 0, or 7 if nobody is primary. 3, 4: as everywhere.

    \b
    Examples:
      coordctl role payments
      coordctl role payments --member gateway-1; test $? = 8 && ./nightly-job
      hosts=$(coordctl role orders --libpq) && psql "$hosts dbname=orders user=shop"
    """
    cluster = connect(settings)
    request = discovery_pb2.ListMembersRequest(group=group)
    members = cluster.ask(request, discovery_pb2.ListMembersResponse).members
    if libpq:
        told, code = libpq_of(members), 0 if any(one.address for one in members) else NONE
        answer: dict[str, object] = {"group": group, "libpq": told}
    elif member:
        told, code = role_of(member, members)
        answer = {"group": group, "member": member, "role": told}
    else:
        owners = [one for one in members if one.role == types_pb2.ROLE_PRIMARY]
        told, code = "\n".join(one.id for one in owners) or "none", 0 if owners else NONE
        answer = {"group": group, "primaries": [one.id for one in owners]}
    if settings.as_json:
        settings.show_json(answer)
    else:
        click.echo(told)
    click.get_current_context().exit(code)


def role_of(name: str, members: Iterable[types_pb2.Member]) -> tuple[str, int]:
    """The member's role and its OCF code."""
    for one in members:
        if one.id == name and one.role == types_pb2.ROLE_PRIMARY:
            return "primary", PRIMARY
        if one.id == name and one.role == types_pb2.ROLE_STANDBY:
            return "standby", STANDBY
    return "none", NONE


def libpq_of(members: Iterable[types_pb2.Member]) -> str:
    """A connection string with every member, the primary first, since that saves a try."""
    known = [one for one in members if one.address]
    known.sort(key=lambda one: (one.role != types_pb2.ROLE_PRIMARY, one.id))
    places = [one.address.rpartition(":") for one in known]
    hosts = ",".join(host.strip("[]") for host, _, _ in places)
    ports = ",".join(port for _, _, port in places)
    return f"host={hosts} port={ports} target_session_attrs=read-write" if places else ""
