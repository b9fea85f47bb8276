"""`coordctl pause` and `resume`: suspend and resume a group's automatic transitions."""

import click

from coord.api.v1 import admin_pb2
from coord.cli.commands.completion import group_argument
from coord.cli.options import ChangeOptions, CliSettings, Command, duration_option, mutating
from coord.cli.output.render import format_ms
from coord.cli.rpc.endpoints import connect


@click.command(cls=Command)
@group_argument()
@click.option("--reason", default="", help="Shown in `status`.")
@duration_option("--for", "for_ms", help="Resume automatically after this long.")
@mutating
def pause(
    settings: CliSettings, group: str, reason: str, for_ms: int | None, change: ChangeOptions
) -> None:
    """Suspend automatic failover and other automatic transitions of a group.

    The primary keeps its role as long as it sends heartbeats. If it fails during the pause, NO
    member takes over until the group is resumed or you run `coordctl failover`.

    \b
    Examples:
      coordctl pause payments --reason "schema migration" --for 30m
      coordctl resume payments
    """
    request = admin_pb2.PauseRequest(group=group, reason=reason, **change.fields)
    until = "until you resume it: coordctl resume " + group
    if for_ms is not None:
        request.duration.FromMilliseconds(for_ms)
        until = f"for {format_ms(for_ms)}"
    response = connect(settings).call(request, admin_pb2.PauseResponse)
    settings.show_change(response, change, f"{group} is paused {until}")


@click.command(cls=Command)
@group_argument()
@mutating
def resume(settings: CliSettings, group: str, change: ChangeOptions) -> None:
    """Resume automatic transitions of a paused group.

    \b
    Example:
      coordctl resume payments
    """
    request = admin_pb2.ResumeRequest(group=group, **change.fields)
    response = connect(settings).call(request, admin_pb2.ResumeResponse)
    settings.show_change(response, change, f"{group} is resumed.")
