"""`coordctl agenda`: what is to be done later, and how to say when."""

from collections.abc import Iterable, Iterator
from datetime import datetime, timedelta

import click

from coord.api.v1 import admin_pb2, types_pb2
from coord.cli.commands.completion import GROUP
from coord.cli.options import Change, Noun, Settings, changes, duration
from coord.cli.output.render import WARN, Cell, milliseconds, moment, records, span, timezone
from coord.cli.rpc.endpoints import connect
from coord.system import SystemClock


def later(text: str) -> datetime:
    """A time to come: "02:00", "2026-12-24 02:00", the same with an offset or Z, or "+2h"."""
    now = datetime.fromtimestamp(SystemClock().wall_ms() / 1000).astimezone()
    if text.startswith("+"):
        return now + timedelta(milliseconds=duration(text[1:]))
    try:
        if len(text) <= 5:
            clock = datetime.strptime(text, "%H:%M").time()
            today = datetime.combine(now.date(), clock).astimezone()
            return today if today > now else today + timedelta(days=1)
        at = datetime.fromisoformat(text)
    except ValueError:
        raise click.BadParameter(
            f"{text!r} is no time: write 02:00, '2026-12-24 02:00' or +2h."
        ) from None
    at = at if at.tzinfo else at.astimezone()
    if at <= now:
        raise click.BadParameter(f"{text!r} has passed already.")
    return at


def schedule(settings: Settings, wanted: types_pb2.Appointment, change: Change) -> None:
    """Has something done later, and tells when."""
    request = admin_pb2.ScheduleRequest(appointment=wanted, **change.fields)
    answer = connect(settings).ask(request, admin_pb2.ScheduleResponse)
    settings.show(answer, lambda told: scheduled(told.appointment, change))


def scheduled(made: types_pb2.Appointment, change: Change) -> Iterator[str]:
    what = f"{made.kind} drill" if made.act == "drill" else made.act
    often = f", then every {span(made.every)}" if milliseconds(made.every) else ""
    when = f"{moment(made.at)} {timezone(made.at)}"
    yield from change.told(f"{made.group}: {what} on {when}{often}")
    if not change.dry_run:
        yield f"To call it off: coordctl agenda cancel {made.id}"


@click.group(cls=Noun)
def agenda() -> None:
    """What is scheduled: list, cancel."""


@agenda.command("list")
@click.argument("group", required=False, default="", shell_complete=GROUP)
@click.pass_obj
def list_agenda(settings: Settings, group: str) -> None:
    """Switchovers and drills to come, the next first.

    They are made with `coordctl switchover --at` and `coordctl drill schedule`.

    \b
    Example:
      coordctl agenda list
    """
    show(settings, group)


def show(settings: Settings, group: str, act: str = "") -> None:
    request = admin_pb2.ListAppointmentsRequest(group=group)
    answer = connect(settings).ask(request, admin_pb2.ListAppointmentsResponse)
    if act:
        wanted = [one for one in answer.appointments if one.act == act]
        del answer.appointments[:]
        answer.appointments.extend(wanted)
    settings.show(answer, lambda told: lines(told.appointments))


def lines(appointments: Iterable[types_pb2.Appointment]) -> Iterator[str]:
    """As a table; what kept each from beginning, or how it went last, below it."""
    those = [*appointments]
    if not those:
        yield "Nothing is scheduled."
        return
    known = next((one.at for one in those if one.HasField("at")), those[0].at)
    heads = ["ID", f"WHEN ({timezone(known)})", "GROUP", "WHAT", ">EVERY", "BY"]
    rows: list[tuple[list[str | Cell], str]] = [(_row(one), _about(one)) for one in those]
    yield from records(heads, rows)


def _row(one: types_pb2.Appointment) -> list[str | Cell]:
    when = moment(one.at) if one.HasField("at") else Cell("never", WARN)
    what = f"drill: {one.kind}" if one.act == "drill" else f"{one.act} to {one.to or 'the best'}"
    return [
        one.id,
        Cell("now", WARN) if one.begun else when,
        one.group,
        what,
        span(one.every) if milliseconds(one.every) else "once",
        one.actor or "-",
    ]


def _about(one: types_pb2.Appointment) -> str:
    parts = [one.reason]
    parts += [f"within {', '.join(one.within)}"] * bool(one.within)
    parts += [f"not {', '.join(one.blocked)}"] * bool(one.blocked)
    parts.append(one.outcome)
    return "; ".join(part for part in parts if part)


@agenda.command()
@click.argument("id")
@changes
@click.pass_obj
def cancel(settings: Settings, id: str, change: Change) -> None:
    """Call something off. What is being done already goes on.

    \b
    Example:
      coordctl agenda cancel 48213
    """
    call_off(settings, id, change)


def call_off(settings: Settings, id: str, change: Change) -> None:
    request = admin_pb2.CancelAppointmentRequest(id=id, **change.fields)
    settings.show(
        connect(settings).ask(request, admin_pb2.CancelAppointmentResponse),
        lambda _: change.told(f"{id} is called off."),
    )
