"""`coordctl role`: query the primary or a member's role, for scripts and resource agents."""

import re
from collections.abc import Iterable
from contextlib import suppress

import click

from coord.api.v1 import discovery_pb2, types_pb2
from coord.cli.commands.completion import MEMBER, group_argument
from coord.cli.options import CliSettings, Command
from coord.cli.output.pipes import echo_verbatim
from coord.cli.output.render import WARN, colorize
from coord.cli.rpc.endpoints import connect
from coord.core.serving import SlotState
from coord.net.addresses import split_host_port, validate_address
from coord.wire.conditions import NOT_SERVING

# Exit codes of an OCF resource agent's `monitor` action.
PRIMARY, FAILED_PRIMARY, STANDBY, NONE = 8, 9, 0, 7


@click.command(cls=Command)
@group_argument(envvar="COORD_GROUP")
@click.option(
    "--member",
    envvar="COORD_MEMBER",
    show_envvar=True,
    shell_complete=MEMBER,
    help="Print this member's role.",
)
@click.option(
    "--libpq",
    is_flag=True,
    help="Print a libpq connection string that lists all members and selects the primary.",
)
def role(settings: CliSettings, group: str, member: str | None, libpq: bool) -> None:
    """Print a group's primary, or one member's role, as confirmed by a quorum.

    \b
    Exit codes with --member, as OCF resource agents use them:
      8  primary     9  primary, but failing     0  standby     7  none: no live session
    Without --member: 0, or 7 if no primary serves. Errors use 3 and 4 as usual.

    A primary that is still starting gets 8 with --member, so that its own program can ask. Without
    --member, it is printed only once it serves.

    The role can change right after the answer. To run a job that must never run twice at the same
    time, use `coordctl lock`.

    \b
    Examples:
      coordctl role payments
      coordctl role payments --member gateway-1
      hosts=$(coordctl role orders --libpq) && psql "$hosts dbname=orders user=shop"
    """
    cluster = connect(settings)
    request = discovery_pb2.ListMembersRequest(group=group)
    members = cluster.call(request, discovery_pb2.ListMembersResponse).members
    if libpq:
        text = format_libpq(members)
        code = 0 if text else NONE
        result: dict[str, object] = {"group": group, "libpq": text}
    elif member:
        text, code = find_role(member, members)
        result = {"group": group, "member": member, "role": text}
        result["state"] = next((entry.slot_state for entry in members if entry.id == member), "")
    else:
        owners = [entry for entry in members if entry.role == types_pb2.ROLE_PRIMARY]
        serving = [entry.id for entry in owners if entry.slot_state not in NOT_SERVING]
        text, code = "\n".join(serving) or "none", 0 if serving else NONE
        result = {"group": group, "primaries": serving}
    if settings.as_json:
        settings.show_json(result)
    else:
        echo_verbatim(text)
        for entry in members:
            if entry.slot_state in NOT_SERVING and member in (None, "", entry.id):
                note = f"{entry.id} is {entry.slot_state}; see: coordctl explain {group}"
                click.echo(colorize(note, WARN), err=True)
    click.get_current_context().exit(code)


def find_role(name: str, members: Iterable[types_pb2.Member]) -> tuple[str, int]:
    """The member's role and its OCF code."""
    for entry in members:
        if entry.id == name and entry.role == types_pb2.ROLE_PRIMARY:
            failing = entry.slot_state == SlotState.FAILING.value
            return "primary", FAILED_PRIMARY if failing else PRIMARY
        if entry.id == name and entry.role == types_pb2.ROLE_STANDBY:
            return "standby", STANDBY
    return "none", NONE


def format_libpq(members: Iterable[types_pb2.Member]) -> str:
    """A connection string with every member; the primary is first to save connection attempts."""
    addressable = [entry for entry in members if entry.address]
    addressable.sort(key=lambda entry: (entry.role != types_pb2.ROLE_PRIMARY, entry.id))
    servers = []
    for entry in addressable:
        if server := _libpq_server(entry.address):
            servers.append(server)
        else:
            note = f"{entry.id} is left out: its address {entry.address!r} is not HOST:PORT"
            click.echo(colorize(note, WARN), err=True)
    if not servers:
        return ""
    hosts, ports = (_libpq_value(",".join(column)) for column in zip(*servers, strict=True))
    return f"host={hosts} port={ports} target_session_attrs=read-write"


def _libpq_server(address: str) -> tuple[str, str] | None:
    """The host or socket directory, and the port, which is empty for the default."""
    host, port = split_host_port(address)
    for name, number in ((host, port), (address.strip("[]"), "")):
        # A comma separates hosts even within quotes.
        is_socket = name.startswith(("/", "@")) and "," not in name
        with suppress(ValueError):
            validate_address(f"{'socket' if is_socket else name}:{number or 1}")
            return name, number
    return None


def _libpq_value(text: str) -> str:
    if re.fullmatch(r"[^\s'\\]+", text):
        return text
    return "'" + re.sub(r"['\\]", r"\\\g<0>", text) + "'"
