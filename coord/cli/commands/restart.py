"""`coordctl restart`: restarts a group's programs one at a time."""

from collections.abc import Iterator

import click

from coord.api.v1 import admin_pb2, types_pb2
from coord.cli.commands.agenda import format_scheduled
from coord.cli.commands.completion import group_argument, member_option
from coord.cli.commands.switchover import force_option
from coord.cli.options import ChangeOptions, CliSettings, Command, mutating
from coord.cli.output.errors import FAILED, with_connection_options
from coord.cli.output.prompts import confirm_or_exit
from coord.cli.output.render import BAD, GOOD, WARN, colorize, printable, wrap
from coord.cli.parsing.times import FutureTime, at_option
from coord.cli.rpc.client import ClusterClient
from coord.cli.rpc.endpoints import connect
from coord.errors import Conflict, OutcomeUnknown, after_change
from coord.system.clock import monotonic_s, sleep

POLL_INTERVAL_S = 0.25
READ_TIMEOUT_MS = 60_000
"""For each poll: the restart outlasts an election."""
NOTICE_S = 5.0
"""A wait is explained when it has lasted this long."""
METHODS = {
    "standby": "restart the standby",
    "switchover": "switch over, and restart the former primary",
    "in_place": "restart the primary in place",
}
PRIMARY_FIRST = (
    "a limit is lowered, so {member} restarts in place, and writes pause until it is back. A "
    "router holds callers meanwhile; other callers get errors"
)


@click.command(cls=Command)
@group_argument()
@member_option(
    "--member", "members", multiple=True, help="Restart only this member. Repeat it for several."
)
@click.option("--pending", is_flag=True, help="Restart only members that have a restart pending.")
@at_option
@force_option
@click.option("--yes", is_flag=True, help="Accept downtime without a confirmation prompt.")
@click.option("--reason", default="", help="Recorded in the history.")
@mutating
def restart(
    settings: CliSettings,
    group: str,
    members: tuple[str, ...],
    pending: bool,
    at: FutureTime | None,
    force: bool,
    yes: bool,
    reason: str,
    change: ChangeOptions,
) -> None:
    """Restart the programs of a group's agents, one at a time.

    Restarts the standbys, switches over, and restarts the former primary, unless a changed setting
    needs another order. Stops at the first member that does not come back, and exits with 1. Asks
    for confirmation if the group cannot serve meanwhile. The cluster runs the restart, so it goes
    on if this command is interrupted; `coordctl agenda cancel` ends it.

    \b
    Examples:
      coordctl restart orders --dry-run
      coordctl restart orders --member db-2
      coordctl restart orders --pending --at "Sun 02:00"
    """
    cluster = connect(settings)
    request = admin_pb2.RestartGroupRequest(
        group=group,
        members=members,
        pending=pending,
        allow_downtime=yes,
        force=force,
        reason=reason,
        **change.fields,
    )
    if at is not None:
        request.at.FromDatetime(at.at)
        if at.delay is not None:
            request.delay.FromTimedelta(at.delay)
    try:
        response = cluster.call(request, admin_pb2.RestartGroupResponse)
    except Conflict as error:
        if "downtime" not in error.facts:
            raise
        warning = wrap(f" ! {printable(error.facts['downtime'])}", indent="   ", err=True)
        click.echo(colorize(warning, WARN), err=True)
        confirm_or_exit(f"Restart {group} anyway?")
        request.allow_downtime = True
        response = cluster.call(request, admin_pb2.RestartGroupResponse)
    if change.dry_run or at is not None:
        settings.show(response, lambda response: _format_plan(response, change, at is not None))
        return
    for step in response.steps:
        if notice := _describe_pause(step):
            click.echo(colorize(wrap(f" ! {notice}", indent="   ", err=True), WARN), err=True)
    id = response.appointment.id
    try:
        with after_change(f"restart {id} was started", request_id=request.request_id):
            result = _follow(settings, cluster, group, id)
    except KeyboardInterrupt:
        raise _still_running(id) from None
    settings.show(result, _format_result)
    if result.state != "done":
        hint = "coordctl status; when the cause is removed, restart the remaining members"
        hint = with_connection_options(hint, click.get_current_context())
        click.echo(f"{colorize('next:', WARN, bold=True)}  {hint} with --member", err=True)
        click.get_current_context().exit(FAILED)


def _follow(
    settings: CliSettings, cluster: ClusterClient, group: str, id: str
) -> types_pb2.Restart:
    """Prints each step as it completes, and returns the restart when it has ended."""
    started_s = changed_s = monotonic_s()
    printed, activity = 0, ""
    while True:
        agenda = cluster.call(
            admin_pb2.ListAppointmentsRequest(group=group),
            admin_pb2.ListAppointmentsResponse,
            default_timeout_ms=READ_TIMEOUT_MS,
        )
        history = cluster.call(
            admin_pb2.ListTransitionsRequest(group=group, limit=1),
            admin_pb2.ListTransitionsResponse,
            default_timeout_ms=READ_TIMEOUT_MS,
        )
        operation = next((one for one in agenda.appointments if one.id == id), None)
        record = next((one for one in history.restarts if one.id == id), None)
        done = [step for step in record.steps if step.done] if record else []
        for step in done[printed:] if not settings.as_json else ():
            click.echo(f"{_format_step(step)}: done")
        printed = max(printed, len(done))
        if record is not None and record.state != "running":
            return record
        # The two responses may be from nodes that have applied more or less of the log.
        current = int(id) <= agenda.header.applied_index <= history.header.applied_index
        if operation is None and record is None and current:
            return types_pb2.Restart(id=id, group=group, state="stopped", detail="cancelled")
        now_s = monotonic_s()
        if operation is not None and now_s - changed_s >= NOTICE_S:
            if operation.outcome != activity and "waits: " in operation.outcome:
                click.echo(wrap(printable(operation.outcome), err=True), err=True)
            activity, changed_s = operation.outcome, now_s
        if settings.timeout and now_s - started_s >= settings.timeout / 1000:
            raise _still_running(id)
        sleep(POLL_INTERVAL_S)


def _still_running(id: str) -> OutcomeUnknown:
    return OutcomeUnknown(
        f"restart {id} goes on, and its result will be in the history; to end it: "
        f"coordctl agenda cancel {id}"
    )


def _format_step(step: types_pb2.RestartStep) -> str:
    return printable(f"{step.member}: {METHODS.get(step.method, step.method)}")


def _describe_pause(step: types_pb2.RestartStep) -> str:
    """For a primary that restarts in place although it has a successor. Otherwise empty."""
    primary_first = step.method == "in_place" and not step.downtime
    return printable(PRIMARY_FIRST.format(member=step.member)) if primary_first else ""


def _format_plan(
    response: admin_pb2.RestartGroupResponse, change: ChangeOptions, later: bool
) -> Iterator[str]:
    operation = response.appointment
    if later:
        yield from format_scheduled(operation, change)
        yield (
            "As of now, it would do this:" if response.steps else "As of now, it would do nothing."
        )
    else:
        plan = "is restarted in this order:" if response.steps else "has no program to restart."
        yield from change.format_result(f"{operation.group} {plan}")
    for step in response.steps:
        yield f"  {_format_step(step)}"
        if notice := f"downtime: {step.downtime}" if step.downtime else _describe_pause(step):
            yield colorize(wrap(f"   ! {notice}", indent="     "), WARN)


def _format_result(result: types_pb2.Restart) -> Iterator[str]:
    if result.state == "done":
        yield colorize(wrap(f"{result.group}: {result.detail}."), GOOD)
    else:
        yield colorize(wrap(f"{result.group}: the restart has stopped: {result.detail}."), BAD)
