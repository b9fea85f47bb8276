"""`coordctl agenda`: scheduled operations, which the API calls appointments."""

from collections.abc import Iterable, Iterator
from datetime import timedelta

import click

from coord.api.v1 import admin_pb2, types_pb2
from coord.cli.commands.completion import group_argument
from coord.cli.options import ChangeOptions, CliSettings, CommandGroup, mutating
from coord.cli.output.render import (
    WARN,
    Cell,
    format_duration,
    format_time,
    milliseconds,
    records,
    timezone_name,
)
from coord.cli.rpc.endpoints import connect
from coord.cli.rpc.unchanged import succeed_if_unchanged


def schedule(
    settings: CliSettings,
    operation: types_pb2.Appointment,
    change: ChangeOptions,
    delay: timedelta | None = None,
) -> None:
    """Schedule an operation and print when it will run."""
    request = admin_pb2.ScheduleRequest(appointment=operation, **change.fields)
    if delay is not None:
        request.delay.FromTimedelta(delay)
    response = connect(settings).call(request, admin_pb2.ScheduleResponse)
    settings.show(response, lambda response: format_scheduled(response.appointment, change))


def format_scheduled(operation: types_pb2.Appointment, change: ChangeOptions) -> Iterator[str]:
    kind = f"{operation.kind} drill" if operation.act == "drill" else operation.act
    repeat = (
        f", then every {format_duration(operation.every)}" if milliseconds(operation.every) else ""
    )
    when = f"{format_time(operation.at)} {timezone_name(operation.at)}"
    yield from change.format_result(f"{operation.group}: {kind} on {when}{repeat}")
    if not change.dry_run:
        yield f"To cancel: coordctl agenda cancel {operation.id}"


@click.group(cls=CommandGroup)
def agenda() -> None:
    """List and cancel scheduled switchovers, restarts and drills."""


@agenda.command("list")
@group_argument(required=False, default="")
def list_agenda(settings: CliSettings, group: str) -> None:
    """List scheduled switchovers, restarts and drills, earliest first.

    Schedule them with `coordctl switchover --at`, `coordctl restart --at` and
    `coordctl drill schedule`. A restart is also listed while it runs.

    \b
    Example:
      coordctl agenda list
    """
    show_schedule(settings, group)


def show_schedule(settings: CliSettings, group: str, act: str = "") -> None:
    request = admin_pb2.ListAppointmentsRequest(group=group)
    response = connect(settings).call(request, admin_pb2.ListAppointmentsResponse)
    if act:
        matching = [operation for operation in response.appointments if operation.act == act]
        del response.appointments[:]
        response.appointments.extend(matching)
    settings.show(response, lambda response: format_schedule(response.appointments))


def format_schedule(appointments: Iterable[types_pb2.Appointment]) -> Iterator[str]:
    """Format a table, with each operation's blocker or last outcome below its row."""
    operations = [*appointments]
    if not operations:
        yield "Nothing is scheduled."
        return
    first_time = next(
        (operation.at for operation in operations if operation.HasField("at")), operations[0].at
    )
    headers = ["ID", f"WHEN ({timezone_name(first_time)})", "GROUP", "OPERATION", ">EVERY", "BY"]
    rows: list[tuple[list[str | Cell], str]] = [
        (_format_row(operation), _format_details(operation)) for operation in operations
    ]
    yield from records(headers, rows)


def _format_row(operation: types_pb2.Appointment) -> list[str | Cell]:
    when = format_time(operation.at) if operation.HasField("at") else Cell("never", WARN)
    kind = f"{operation.act} to {operation.to or 'best standby'}"
    if operation.act == "drill":
        kind = f"drill: {operation.kind}"
    elif operation.act == "restart":
        kind = f"restart {', '.join(operation.members) or 'all'}{' if pending' * operation.pending}"
    return [
        operation.id,
        Cell("now", WARN) if operation.begun else when,
        operation.group,
        kind,
        format_duration(operation.every) if milliseconds(operation.every) else "once",
        operation.actor or "-",
    ]


def _format_details(operation: types_pb2.Appointment) -> str:
    parts = [operation.reason]
    parts += [f"within {', '.join(operation.within)}"] if operation.within else []
    parts += [f"not {', '.join(operation.blocked)}"] if operation.blocked else []
    parts.append(operation.outcome)
    return "; ".join(part for part in parts if part)


@agenda.command()
@click.argument("id")
@mutating
def cancel(settings: CliSettings, id: str, change: ChangeOptions) -> None:
    """Cancel a scheduled operation. A switchover or drill that has already started continues.

    A restart ends at once, but a program that was told to stop is still started again.

    \b
    Example:
      coordctl agenda cancel 48213
    """
    cancel_operation(settings, id, change)


def cancel_operation(settings: CliSettings, id: str, change: ChangeOptions) -> None:
    request = admin_pb2.CancelAppointmentRequest(id=id, **change.fields)
    cluster = connect(settings)
    with succeed_if_unchanged(settings, cluster, request):
        response = cluster.call(request, admin_pb2.CancelAppointmentResponse)
    settings.show_change(response, change, f"{id} is cancelled.")
