"""`coordctl pause` and `resume`: no automatic transition for a while."""

import click
from google.protobuf.duration_pb2 import Duration

from coord.api.v1 import admin_pb2
from coord.cli.commands.completion import GROUP
from coord.cli.options import Change, Settings, Verb, changes, duration
from coord.cli.output.render import span_ms
from coord.cli.rpc.endpoints import connect


@click.command(cls=Verb)
@click.argument("group", shell_complete=GROUP)
@click.option("--reason", default="", help="Shown in `status`, so that others know.")
@click.option("--for", "for_ms", type=duration, metavar="DURATION", help="Resume by itself then.")
@changes
@click.pass_obj
def pause(settings: Settings, group: str, reason: str, for_ms: int | None, change: Change) -> None:
    """Stop automatic transitions of a group.

    The primary keeps its role as long as it sends heartbeats. If it dies meanwhile, NOBODY takes
    over until the group is resumed, or somebody calls `coordctl failover`.

    \b
    Examples:
      coordctl pause payments --reason "schema migration" --for 30m
      coordctl resume payments
    """
    request = admin_pb2.PauseRequest(group=group, reason=reason, **change.fields)
    until = "until you resume it: coordctl resume " + group
    if for_ms is not None:
        request.duration.CopyFrom(Duration(seconds=for_ms // 1000, nanos=for_ms % 1000 * 1_000_000))
        until = f"for {span_ms(for_ms)}"
    settings.show(
        connect(settings).ask(request, admin_pb2.PauseResponse),
        lambda _: change.told(f"{group} is paused {until}"),
    )


@click.command(cls=Verb)
@click.argument("group", shell_complete=GROUP)
@changes
@click.pass_obj
def resume(settings: Settings, group: str, change: Change) -> None:
    """Allow automatic transitions of a paused group again.

    \b
    Example:
      coordctl resume payments
    """
    request = admin_pb2.ResumeRequest(group=group, **change.fields)
    settings.show(
        connect(settings).ask(request, admin_pb2.ResumeResponse),
        lambda _: change.told(f"{group} is run automatically again."),
    )
