"""`coordctl drain` and `undrain`: a whole zone or region at once."""

import click

from coord.api.v1 import admin_pb2
from coord.cli.commands import departure
from coord.cli.options import Change, Settings, Verb, changes
from coord.cli.rpc.endpoints import connect


@click.command(cls=Verb)
@click.option("--zone", default="", help="Everything in this zone.")
@click.option("--region", default="", help="Everything in this region.")
@click.option("--reason", default="", help="Shown in `status` and `explain`.")
@click.option("--no-wait", is_flag=True, help="Return at once.")
@changes
@click.pass_obj
def drain(
    settings: Settings, zone: str, region: str, reason: str, no_wait: bool, change: Change
) -> None:
    """Move every primary out of a zone or region, and keep them out.

    Planned hand-overs, one group after another: none is without authority for longer than a
    switchover. Waits until nothing is left, and fails if something had to stay. A single member:
    `coordctl member drain`.

    \b
    Examples:
      coordctl drain --zone b --dry-run
      coordctl drain --zone b --reason "power maintenance"
    """
    where = place(zone, region)
    request = admin_pb2.DrainRequest(zone=zone, region=region, reason=reason, **change.fields)
    departure.drain(settings, request, where, change, wait=not no_wait)


@click.command(cls=Verb)
@click.option("--zone", default="", help="This zone.")
@click.option("--region", default="", help="This region.")
@changes
@click.pass_obj
def undrain(settings: Settings, zone: str, region: str, change: Change) -> None:
    """Let a drained zone or region have primaries again.

    Nothing moves back by itself, except in groups with `failback = "when_healthy"`.

    \b
    Example:
      coordctl undrain --zone b
    """
    where = place(zone, region)
    request = admin_pb2.UndrainRequest(zone=zone, region=region, **change.fields)
    settings.show(
        connect(settings).ask(request, admin_pb2.UndrainResponse),
        lambda _: change.told(f"{where} may have primaries again."),
    )


def place(zone: str, region: str) -> str:
    if bool(zone) == bool(region):
        raise click.UsageError(
            "Name either --zone or --region. For one member: coordctl member drain GROUP MEMBER."
        )
    return f"zone {zone}" if zone else f"region {region}"
