"""`coordctl switchover` and `failover`: operator-initiated changes of primary."""

from collections.abc import Iterator

import click

from coord.api.v1 import admin_pb2, types_pb2
from coord.cli.commands.agenda import schedule
from coord.cli.commands.completion import group_argument, member_option
from coord.cli.options import UINT32_MAX, ChangeOptions, CliSettings, Command, mutating
from coord.cli.output.prompts import confirm_or_exit
from coord.cli.output.render import BAD, WARN, colorize, wrap
from coord.cli.output.transitions import format_delay, format_movement
from coord.cli.parsing.times import FutureTime, at_option
from coord.cli.rpc.endpoints import connect
from coord.cli.rpc.moves import read_allowance_ms
from coord.cli.rpc.unchanged import succeed_if_unchanged

SWITCHOVER_TIMEOUT_MS = 30_000
"""An owner has 10 s to release by default; after that its lease has to expire."""
FAILOVER_TIMEOUT_MS = 90_000
"""The default maximum lease is 60 s."""
MoveResponse = admin_pb2.FailoverResponse | admin_pb2.SwitchoverResponse
force_option = click.option(
    "--force",
    is_flag=True,
    help="Accept a successor that reports an obstacle, or lacks slots or unlogged rows.",
)
slot_option = click.option(
    "--slot",
    default=0,
    type=click.IntRange(0, UINT32_MAX),
    help="Slot to move, in a multi-slot group.",
)


@click.command(cls=Command)
@group_argument()
@member_option("--to", default="", help="Member to promote. Default: the highest-ranked standby.")
@slot_option
@click.option("--reason", default="", help="Recorded in the history.")
@at_option
@force_option
@mutating
def switchover(
    settings: CliSettings,
    group: str,
    to: str,
    slot: int,
    reason: str,
    at: FutureTime | None,
    force: bool,
    change: ChangeOptions,
) -> None:
    """Move the primary role to another member in a planned switchover.

    The current primary stops before the new one starts, so there is at most one primary, with a gap
    in between: typically milliseconds, plus the time the members need to change role. Waits for
    completion and prints the duration. With --at, the cluster runs the switchover later: see
    `coordctl agenda list`.

    \b
    Examples:
      coordctl switchover payments
      coordctl switchover payments --to gateway-2 --reason "kernel update"
      coordctl switchover payments --at "2027-01-09 02:00"
    """
    if at is not None and force:
        raise click.UsageError("a scheduled switchover cannot be forced; omit --at or --force")
    if at is not None:
        operation = types_pb2.Appointment(group=group, act="switchover", to=to, slot=slot)
        operation.at.FromDatetime(at.at)
        operation.reason = reason
        schedule(settings, operation, change, at.delay)
        return
    request = admin_pb2.SwitchoverRequest(
        group=group, to=to, slot=slot, reason=reason, force=force, **change.fields
    )
    cluster = connect(settings)
    with succeed_if_unchanged(settings, cluster, request):
        response = cluster.call(
            request,
            admin_pb2.SwitchoverResponse,
            default_timeout_ms=SWITCHOVER_TIMEOUT_MS + read_allowance_ms(cluster, group),
            waiting_text=f"{group}: waiting for the primary to hand over to "
            + (to or "the best standby"),
        )
    settings.show(response, lambda response: format_transition(response, group, change))


@click.command(cls=Command)
@group_argument()
@member_option("--to", required=True, help="Member to promote.")
@slot_option
@click.option(
    "--now",
    is_flag=True,
    help="Do not wait for the old lease to expire. Unsafe unless the old primary is dead.",
)
@click.option("--yes", is_flag=True, help="Skip the confirmation prompt.")
@click.option("--reason", default="", help="Recorded in the history.")
@mutating
def failover(
    settings: CliSettings,
    group: str,
    to: str,
    slot: int,
    now: bool,
    yes: bool,
    reason: str,
    change: ChangeOptions,
) -> None:
    """Promote a member when coord does not fail over automatically.

    Use it for groups with manual failover, or when no candidate is eligible. Shows what may be lost
    and asks for confirmation. Waits for the old primary's lease to expire unless --now is given. If
    the old primary is healthy, use `coordctl switchover` instead. In failsafe mode, --now also ends
    the wait for a former primary.

    \b
    Examples:
      coordctl failover payments --to gateway-2 --dry-run
      coordctl failover payments --to gateway-2
      coordctl failover payments --to gateway-2 --now --yes --reason "host b is powered off"
    """
    cluster = connect(settings)
    request = admin_pb2.FailoverRequest(
        group=group, to=to, slot=slot, now=now, reason=reason, **change.fields
    )
    prompt = not change.dry_run and not yes
    with succeed_if_unchanged(settings, cluster, request):
        if prompt:
            dry_run = admin_pb2.FailoverRequest()
            dry_run.CopyFrom(request)
            dry_run.dry_run = True
            confirm_failover(cluster.call(dry_run, admin_pb2.FailoverResponse), request)
        response = cluster.call(
            request,
            admin_pb2.FailoverResponse,
            default_timeout_ms=FAILOVER_TIMEOUT_MS
            + (0 if now else read_allowance_ms(cluster, group, leases=1)),
            waiting_text=f"{group}: making {to} primary"
            + ("" if now else ", once the old lease expires"),
        )
    if prompt:
        response.ClearField("losses")  # Already printed with the prompt.
    settings.show(response, lambda response: format_transition(response, group, change))


def confirm_failover(
    dry_run: admin_pb2.FailoverResponse, request: admin_pb2.FailoverRequest
) -> None:
    """Print the possible losses and prompt on stderr; stdout is reserved for the result."""
    for line in format_losses(dry_run) or ["No data loss is known."]:
        click.echo(line, err=True)
    if request.now:
        assertion = (
            "You assert that the old primary is DEAD. If it is alive, two primaries may overlap."
        )
        click.echo(colorize(wrap(assertion, err=True), BAD, bold=True), err=True)
    confirm_or_exit(f"Make {request.to} primary of {request.group}?")


def format_losses(response: MoveResponse) -> list[str]:
    return [colorize(wrap(f" ! {loss}", indent="   "), WARN) for loss in response.losses]


def format_transition(response: MoveResponse, group: str, change: ChangeOptions) -> Iterator[str]:
    """Format the result of a switchover or failover."""
    yield from format_losses(response)
    transition = response.transition
    if change.dry_run:
        to = transition.moves[0].new_owner if transition.moves else ""
        yield from change.format_result(f"{group} can be handed over{f' to {to}' if to else ''}.")
        return
    term = f", term {transition.moves[0].term}" if transition.moves else ""
    yield f"{group}: {format_movement(transition)}{term}"
    yield f"took {format_delay(transition)}"
