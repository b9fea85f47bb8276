"""`coordctl switchover` and `failover`: moving a slot on purpose."""

from collections.abc import Iterator
from datetime import datetime

import click

from coord.api.v1 import admin_pb2, types_pb2
from coord.cli.commands.agenda import later, schedule
from coord.cli.commands.completion import GROUP, MEMBER
from coord.cli.options import Change, Settings, Verb, changes
from coord.cli.output.errors import FAILED
from coord.cli.output.render import BAD, WARN, paint, wrapped
from coord.cli.output.transitions import delay, movement
from coord.cli.rpc.endpoints import connect

SWITCHOVER_MS = 30_000
"""An owner gets 10 s to release unless its group says otherwise; then its lease has to run out."""
FAILOVER_MS = 90_000
"""The longest lease that a cluster allows by default is 60 s."""


@click.command(cls=Verb)
@click.argument("group", shell_complete=GROUP)
@click.option(
    "--to",
    default="",
    metavar="MEMBER",
    shell_complete=MEMBER,
    help="Who shall take over. Default: whoever ranks first.",
)
@click.option("--slot", default=0, type=click.IntRange(0), help="For groups with many slots.")
@click.option("--reason", default="", help="Kept in the history.")
@click.option("--at", type=later, metavar="TIME", help="Not now, but at 02:00 or in +2h.")
@changes
@click.pass_obj
def switchover(
    settings: Settings,
    group: str,
    to: str,
    slot: int,
    reason: str,
    at: datetime | None,
    change: Change,
) -> None:
    """Hand a group over to another member, as planned.

    The present primary stops work first, then the next one begins: nothing is lost, and there are
    never two. Waits until it is done and tells how long it took. With --at it is done later, by
    the cluster itself: see `coordctl agenda list`.

    \b
    Examples:
      coordctl switchover payments
      coordctl switchover payments --to gateway-2 --reason "kernel update"
      coordctl switchover payments --at "2027-01-09 02:00"
    """
    if at is not None:
        wanted = types_pb2.Appointment(group=group, act="switchover", to=to, slot=slot, at=at)
        wanted.reason = reason
        schedule(settings, wanted, change)
        return
    request = admin_pb2.SwitchoverRequest(
        group=group, to=to, slot=slot, reason=reason, **change.fields
    )
    answer = connect(settings).ask(
        request,
        admin_pb2.SwitchoverResponse,
        usual_ms=SWITCHOVER_MS,
        waiting=f"{group}: waiting for the primary to hand over to {to or 'the best standby'}",
    )
    settings.show(answer, lambda told: moved(told.transition, group, change))


@click.command(cls=Verb)
@click.argument("group", shell_complete=GROUP)
@click.option(
    "--to", required=True, metavar="MEMBER", shell_complete=MEMBER, help="Who shall be primary."
)
@click.option("--slot", default=0, type=click.IntRange(0), help="For groups with many slots.")
@click.option(
    "--now",
    is_flag=True,
    help="Do not wait for the old primary's lease: YOU assert that it is dead.",
)
@click.option("--yes", is_flag=True, help="Do not ask.")
@click.option("--reason", default="", help="Kept in the history.")
@changes
@click.pass_obj
def failover(
    settings: Settings,
    group: str,
    to: str,
    slot: int,
    now: bool,
    yes: bool,
    reason: str,
    change: Change,
) -> None:
    """Make a member primary where coord does not do it by itself.

    For groups with manual failover, and where no candidate passed its checks. Tells first what may
    be lost, and asks. Waits for the old primary's lease unless --now is given. If the old primary
    is alive and well, `coordctl switchover` is what you want.

    \b
    Examples:
      coordctl failover payments --to gateway-2 --dry-run
      coordctl failover payments --to gateway-2
      coordctl failover payments --to gateway-2 --now --yes --reason "host b is off, I pulled it"
    """
    cluster = connect(settings)
    request = admin_pb2.FailoverRequest(
        group=group, to=to, slot=slot, now=now, reason=reason, **change.fields
    )
    asked = not change.dry_run and not yes
    if asked:
        rehearsal = admin_pb2.FailoverRequest()
        rehearsal.CopyFrom(request)
        rehearsal.dry_run = True
        confirm(cluster.ask(rehearsal, admin_pb2.FailoverResponse), request)
    answer = cluster.ask(
        request,
        admin_pb2.FailoverResponse,
        usual_ms=FAILOVER_MS,
        waiting=f"{group}: making {to} primary" + ("" if now else ", once the old lease is over"),
    )
    if asked:
        answer.ClearField("losses")  # Told already.
    settings.show(answer, lambda told: [*losses(told), *moved(told.transition, group, change)])


def confirm(rehearsal: admin_pb2.FailoverResponse, request: admin_pb2.FailoverRequest) -> None:
    """Says on stderr what would be lost, and asks there: stdout belongs to the answer."""
    for line in losses(rehearsal) or ["Nothing is known that would be lost."]:
        click.echo(line, err=True)
    if request.now:
        assertion = (
            "You assert that the old primary is DEAD. If it lives, there may be two for a while."
        )
        click.echo(paint(wrapped(assertion), BAD, bold=True), err=True)
    try:
        sure = click.confirm(f"Make {request.to} primary of {request.group}?", err=True)
    except click.Abort:
        sure = False
        click.echo(err=True)
    if not sure:
        click.echo("Nothing was done. In a script, where nobody can answer: --yes", err=True)
        click.get_current_context().exit(FAILED)


def losses(told: admin_pb2.FailoverResponse) -> list[str]:
    return [paint(wrapped(f" ! {loss}", indent="   "), WARN) for loss in told.losses]


def moved(transition: types_pb2.Transition, group: str, change: Change) -> Iterator[str]:
    """What a hand-over came to."""
    if change.dry_run:
        to = transition.moves[0].new_owner if transition.moves else ""
        yield from change.told(f"{group} can be handed over{f' to {to}' if to else ''}.")
        return
    term = f", term {transition.moves[0].term}" if transition.moves else ""
    yield f"{group}: {movement(transition)}{term}"
    yield f"took {delay(transition)}"
