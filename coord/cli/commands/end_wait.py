"""What the commands share that end a wait for primaries which may still be running."""

import click

from coord.api.v1 import admin_pb2
from coord.cli.options import ChangeOptions, CliSettings
from coord.cli.output.prompts import confirm_or_exit
from coord.cli.output.render import BAD, colorize, wrap
from coord.cli.rpc.endpoints import connect
from coord.cli.rpc.unchanged import succeed_if_unchanged


def confirm_stopped(who: str) -> None:
    """Prompt on stderr and exit unless the operator confirms."""
    warning = f"You assert that {who} is DEAD. If one is alive, two primaries may overlap."
    click.echo(colorize(wrap(warning, err=True), BAD, bold=True), err=True)
    confirm_or_exit("End the wait?")


def send_end_wait(
    settings: CliSettings,
    request: admin_pb2.EndWaitRequest,
    change: ChangeOptions,
    who: str,
    *,
    yes: bool,
) -> None:
    cluster = connect(settings)
    with succeed_if_unchanged(settings, cluster, request):
        if not (yes or change.dry_run):
            dry_run = admin_pb2.EndWaitRequest(
                group=request.group, restore=request.restore, dry_run=True
            )
            cluster.call(dry_run, admin_pb2.EndWaitResponse)
            confirm_stopped(who)
        response = cluster.call(request, admin_pb2.EndWaitResponse)
    settings.show_change(response, change, f"The wait for {who} has ended.")
