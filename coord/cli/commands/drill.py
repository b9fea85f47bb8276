"""`coordctl drill`: run, schedule and report on failover drills."""

import re
from collections.abc import Iterator
from functools import partial

import click

from coord.api.v1 import admin_pb2, types_pb2
from coord.cli.commands.agenda import cancel_operation, schedule, show_schedule
from coord.cli.commands.completion import group_argument
from coord.cli.options import ChangeOptions, CliSettings, CommandGroup, duration_option, mutating
from coord.cli.output.render import (
    BAD,
    GOOD,
    Cell,
    colorize,
    format_duration,
    format_time,
    milliseconds,
    pluralize,
    records,
    timezone_name,
    wrap,
)
from coord.cli.parsing.windows import canonical_windows
from coord.cli.rpc.endpoints import connect
from coord.cli.rpc.moves import read_allowance_ms
from coord.core.evidence import name_old_owner

KINDS = ["switchover", "crash", "freeze"]
DRILL_TIMEOUT_MS = 120_000
"""Twice the default maximum lease: one for the failover and one for the failback."""
kind_option = partial(
    click.option, "--kind", default="switchover", show_default=True, type=click.Choice(KINDS)
)


@click.group(cls=CommandGroup)
def drill() -> None:
    """Run, schedule and report on failover drills."""


@drill.command()
@group_argument()
@kind_option(
    help="crash kills the primary and freeze suspends it; both need a member with `drillable` set."
)
@mutating
def run(settings: CliSettings, group: str, kind: str, change: ChangeOptions) -> None:
    """Run a real failover of a group and record the result.

    Rejected without effect if no standby is eligible. Exits with 1 if the drill fails.

    \b
    Examples:
      coordctl drill run payments --dry-run
      coordctl drill run payments --kind crash
    """
    request = admin_pb2.RunDrillRequest(group=group, kind=kind, **change.fields)
    cluster = connect(settings)
    response = cluster.call(
        request,
        admin_pb2.RunDrillResponse,
        # A drill waits for up to four leases, and switches back if it fails.
        default_timeout_ms=DRILL_TIMEOUT_MS + 2 * read_allowance_ms(cluster, group, leases=2),
        waiting_text=f"{group}: {kind} drill",
    )
    settings.show(response, lambda response: format_outcome(response.drill, change))
    if not change.dry_run and not response.drill.passed:
        click.get_current_context().exit(1)


def format_outcome(result: admin_pb2.Drill, change: ChangeOptions) -> Iterator[str]:
    if change.dry_run:
        yield from change.format_result(f"the {result.kind} drill of {result.group} can run")
        return
    verdict = (
        colorize("passed", GOOD, bold=True) if result.passed else colorize("FAILED", BAD, bold=True)
    )
    within = (
        f", objective {format_duration(result.objective)}" if milliseconds(result.objective) else ""
    )
    delay = format_duration(result.delay)
    yield f"{result.group}: {result.kind} drill {verdict} in {delay}{within}"
    if result.detail:
        yield wrap(_format_detail(result.detail))


def _format_detail(detail: str) -> str:
    """A drill that moved the primary is stored as "OLD to NEW: EVIDENCE"."""
    move = re.match(r"(\S+) to \S+: ", detail)
    return move[0] + name_old_owner(detail[move.end() :], [move[1]]) if move else detail


@drill.command("schedule")
@group_argument(required=False, default="")
@duration_option("--every", help="Repeat at this interval, e.g. 7d. Default: run once.")
@click.option(
    "--window",
    "within",
    multiple=True,
    metavar="HOURS",
    help='Allowed time window in UTC: "Sat 02:00-04:00", "Mon-Fri 09:00-17:00".',
)
@click.option(
    "--blocked",
    multiple=True,
    metavar="HOURS",
    help='Forbidden time window, as for --window, or a date range: "2026-12-20/2027-01-05".',
)
@kind_option(help="Type of failure to simulate.")
@click.option("--reason", default="", help="Shown in `agenda list`.")
@click.option("--list", "listing", is_flag=True, help="List the scheduled drills.")
@click.option("--cancel", metavar="ID", help="Cancel a scheduled drill.")
@mutating
def schedule_drill(
    settings: CliSettings,
    group: str,
    every: int | None,
    within: tuple[str, ...],
    blocked: tuple[str, ...],
    kind: str,
    reason: str,
    listing: bool,
    cancel: str | None,
    change: ChangeOptions,
) -> None:
    """Schedule unattended drills, once or at an interval.

    A drill waits until every standby is eligible. If the objective is missed or the new primary is
    unhealthy, the old primary is restored and the drill fails: see `coordctl drill report`.

    \b
    Examples:
      coordctl drill schedule payments --every 7d --window "Sat 02:00-04:00"
      coordctl drill schedule payments --every 30d --kind crash --blocked 2026-12-20/2027-01-05
      coordctl drill schedule --list
      coordctl drill schedule --cancel 48213
    """
    if listing:
        show_schedule(settings, group, "drill")
    elif cancel:
        cancel_operation(settings, cancel, change)
    elif not group:
        raise click.UsageError("Specify a group, --list or --cancel ID.")
    else:
        operation = types_pb2.Appointment(
            group=group,
            act="drill",
            kind=kind,
            reason=reason,
            within=canonical_windows(within),
            blocked=canonical_windows(blocked),
        )
        if every:
            operation.every.FromMilliseconds(every)
        schedule(settings, operation, change)


@drill.command()
@group_argument(required=False, default="")
def report(settings: CliSettings, group: str) -> None:
    """Show the recorded drills of one group or of all groups.

    \b
    Examples:
      coordctl drill report payments
      coordctl drill report -o json
    """
    request = admin_pb2.ListDrillsRequest(group=group)
    response = connect(settings).call(request, admin_pb2.ListDrillsResponse)
    settings.show(response, format_report)


def format_report(response: admin_pb2.ListDrillsResponse) -> Iterator[str]:
    if not response.drills:
        yield "No drills yet. Try one: coordctl drill run GROUP --dry-run"
        return
    zone = timezone_name(response.drills[0].at)
    headers = [f"WHEN ({zone})", "GROUP", "KIND", "RESULT", ">DELAY", ">OBJECTIVE", "BY"]
    rows: list[tuple[list[str | Cell], str]] = [
        (
            [
                format_time(result.at),
                result.group,
                result.kind,
                Cell("passed", GOOD) if result.passed else Cell("FAILED", BAD),
                format_duration(result.delay),
                format_duration(result.objective) if milliseconds(result.objective) else "-",
                result.actor or "-",
            ],
            _format_detail(result.detail),
        )
        for result in response.drills
    ]
    yield from records(headers, rows)
    passed = sum(result.passed for result in response.drills)
    yield ""
    yield f"{passed} of {pluralize(len(response.drills), 'drill')} passed"
