"""`coordctl drill ...`: failing over on purpose, and the record of it."""

from collections.abc import Iterator

import click

from coord.api.v1 import admin_pb2, types_pb2
from coord.cli.commands.agenda import call_off, schedule, show
from coord.cli.commands.completion import GROUP
from coord.cli.options import Change, Noun, Settings, changes, duration
from coord.cli.output.render import (
    BAD,
    GOOD,
    Cell,
    count,
    milliseconds,
    moment,
    paint,
    records,
    span,
    timezone,
    wrapped,
)
from coord.cli.rpc.endpoints import connect

KINDS = ["switchover", "crash", "freeze"]
DRILL_MS = 120_000
"""Twice the longest lease that a cluster allows by default: for the failover and the return."""


@click.group(cls=Noun)
def drill() -> None:
    """Failover drills: run one, schedule some, report on all."""


@drill.command()
@click.argument("group", shell_complete=GROUP)
@click.option(
    "--kind",
    default="switchover",
    show_default=True,
    type=click.Choice(KINDS),
    help="crash and freeze really do that to the primary, if it agreed to it.",
)
@changes
@click.pass_obj
def run(settings: Settings, group: str, kind: str, change: Change) -> None:
    """Really fail a group over, watch, and record how it went.

    Refused, and nothing happens, while no standby is fit. Exit code 1 if the drill did not pass.

    \b
    Examples:
      coordctl drill run payments --dry-run
      coordctl drill run payments --kind crash
    """
    request = admin_pb2.RunDrillRequest(group=group, kind=kind, **change.fields)
    answer = connect(settings).ask(
        request, admin_pb2.RunDrillResponse, usual_ms=DRILL_MS, waiting=f"{group}: {kind} drill"
    )
    settings.show(answer, lambda told: outcome(told.drill, change))
    if not change.dry_run and not answer.drill.passed:
        click.get_current_context().exit(1)


def outcome(held: admin_pb2.Drill, change: Change) -> Iterator[str]:
    if change.dry_run:
        yield from change.told(f"the {held.kind} drill of {held.group} can be held")
        return
    verdict = paint("passed", GOOD, bold=True) if held.passed else paint("FAILED", BAD, bold=True)
    within = f", objective {span(held.objective)}" if milliseconds(held.objective) else ""
    yield f"{held.group}: {held.kind} drill {verdict} in {span(held.delay)}{within}"
    if held.detail:
        yield wrapped(held.detail)


@drill.command("schedule")
@click.argument("group", required=False, default="", shell_complete=GROUP)
@click.option(
    "--every", type=duration, metavar="DURATION", help="For example 7d. Left out: only once."
)
@click.option(
    "--window",
    "within",
    multiple=True,
    metavar="HOURS",
    help='When it may be held, in UTC: "Sat 02:00-04:00", "Mon-Fri 09:00-17:00".',
)
@click.option(
    "--blocked",
    multiple=True,
    metavar="HOURS",
    help='When it must not: as above, or days: "2026-12-20/2027-01-05".',
)
@click.option("--kind", default="switchover", show_default=True, type=click.Choice(KINDS))
@click.option("--reason", default="", help="Shown in the list.")
@click.option("--list", "listing", is_flag=True, help="Show what is scheduled.")
@click.option("--cancel", metavar="ID", help="Call one off.")
@changes
@click.pass_obj
def schedule_drill(
    settings: Settings,
    group: str,
    every: int | None,
    within: tuple[str, ...],
    blocked: tuple[str, ...],
    kind: str,
    reason: str,
    listing: bool,
    cancel: str | None,
    change: Change,
) -> None:
    """Have drills held again and again, while nobody looks.

    A drill waits until every standby is fit. If the objective is missed, or the new primary is not
    well, the old one gets its role back, and the drill has failed: see `coordctl drill report`.

    \b
    Examples:
      coordctl drill schedule payments --every 7d --window "Sat 02:00-04:00"
      coordctl drill schedule payments --every 30d --kind crash --blocked 2026-12-20/2027-01-05
      coordctl drill schedule --list
      coordctl drill schedule --cancel 48213
    """
    if listing:
        show(settings, group, "drill")
    elif cancel:
        call_off(settings, cancel, change)
    elif not group:
        raise click.UsageError("Name a group, or --list, or --cancel ID.")
    else:
        wanted = types_pb2.Appointment(
            group=group, act="drill", kind=kind, reason=reason, within=within, blocked=blocked
        )
        if every:
            wanted.every.FromMilliseconds(every)
        schedule(settings, wanted, change)


@drill.command()
@click.argument("group", required=False, default="", shell_complete=GROUP)
@click.pass_obj
def report(settings: Settings, group: str) -> None:
    """All drills on record, of one group or of all: for auditors, and before a change.

    \b
    Examples:
      coordctl drill report payments
      coordctl drill report -o json
    """
    request = admin_pb2.ListDrillsRequest(group=group)
    answer = connect(settings).ask(request, admin_pb2.ListDrillsResponse)
    settings.show(answer, lines)


def lines(told: admin_pb2.ListDrillsResponse) -> Iterator[str]:
    if not told.drills:
        yield "No drill yet. Try one: coordctl drill run GROUP --dry-run"
        return
    zone = timezone(told.drills[0].at)
    heads = [f"WHEN ({zone})", "GROUP", "KIND", "RESULT", ">DELAY", ">OBJECTIVE", "BY"]
    rows: list[tuple[list[str | Cell], str]] = [
        (
            [
                moment(held.at),
                held.group,
                held.kind,
                Cell("passed", GOOD) if held.passed else Cell("FAILED", BAD),
                span(held.delay),
                span(held.objective) if milliseconds(held.objective) else "-",
                held.actor or "-",
            ],
            held.detail,
        )
        for held in told.drills
    ]
    yield from records(heads, rows)
    passed = sum(held.passed for held in told.drills)
    yield ""
    yield f"{passed} of {count(len(told.drills), 'drill')} passed"
