"""`coordctl history`: what moved when, why, and how long it took."""

from collections.abc import Iterator, Sequence
from functools import partial

import click
from google.protobuf.duration_pb2 import Duration

from coord.api.v1 import admin_pb2
from coord.cli.commands.completion import GROUP
from coord.cli.options import Settings, Verb
from coord.cli.output.render import (
    BAD,
    GOOD,
    WARN,
    Cell,
    count,
    milliseconds,
    moment,
    paint,
    records,
    span_ms,
    timezone,
)
from coord.cli.output.transitions import OUTAGES, Transition, movement, percentile
from coord.cli.rpc.endpoints import connect

KEPT = 200
"""The cluster keeps as many for a group; the figures at the end are made of all of them."""
SHARES = (("median", 50), ("p90", 90), ("p99", 99), ("worst", 100))


@click.command(cls=Verb)
@click.argument("group", required=False, default="", shell_complete=GROUP)
@click.option(
    "-n",
    "--limit",
    default=10,
    show_default=True,
    type=click.IntRange(1),
    help="Show so many, the newest.",
)
@click.pass_obj
def history(settings: Settings, group: str, limit: int) -> None:
    """Transitions with cause, evidence and delay; percentiles at the end.

    \b
    A delay has three phases:
      DETECT  from the last sign of the old primary until coord acted
      DECIDE  waiting for a candidate, a hold time, or the old primary's release
      ACK     until the new primary acknowledged that it had taken over

    \b
    Examples:
      coordctl history payments
      coordctl history payments -n 50 -o json
    """
    cluster = connect(settings)
    request = admin_pb2.ListTransitionsRequest(group=group, limit=max(limit, KEPT))
    told = cluster.ask(request, admin_pb2.ListTransitionsResponse)
    everything = [*told.transitions]
    del told.transitions[limit:]
    objective = Duration()
    if group and not settings.as_json:
        asked = admin_pb2.GetGroupRequest(name=group)
        objective = cluster.ask(asked, admin_pb2.GetGroupResponse).group.spec.objective
    settings.show(told, partial(lines, everything=everything, objective=objective, group=group))


def lines(
    told: admin_pb2.ListTransitionsResponse,
    everything: Sequence[Transition],
    objective: Duration,
    group: str,
) -> Iterator[str]:
    if not told.transitions:
        yield f"No transition{' of ' + group if group else ''} yet."
        return
    promised_ms = milliseconds(objective)
    zone = timezone(told.transitions[0].at)
    heads = [f"WHEN ({zone})", "GROUP", "CHANGE", "CAUSE", ">DETECT", ">DECIDE", ">ACK", ">TOTAL"]
    yield from records(
        heads, [(_row(one, promised_ms), "; ".join(_about(one))) for one in told.transitions]
    )
    yield ""
    yield from figures(everything, promised_ms)


def _row(transition: Transition, promised_ms: float) -> list[str | Cell]:
    acknowledged = transition.HasField("acknowledged")
    followed = any(move.new_owner for move in transition.moves)
    late = transition.cause in OUTAGES and 0 < promised_ms < milliseconds(transition.total)
    return [
        moment(transition.at),
        transition.group,
        movement(transition),
        Cell(transition.cause, WARN if transition.cause in OUTAGES else ""),
        exactly(transition.detect),
        exactly(transition.decide),
        exactly(transition.acknowledged) if acknowledged else "not yet" if followed else "-",
        Cell(exactly(transition.total), BAD if late else "", bold=True),
    ]


def _about(transition: Transition) -> Iterator[str]:
    if transition.moves and transition.moves[0].new_owner:
        yield f"term {transition.moves[0].term}"
    if transition.evidence not in ("", transition.cause):
        yield transition.evidence
    if transition.actor:
        yield f"by {transition.actor}"


def exactly(duration: Duration) -> str:
    """Always in ms, so that a column can be compared at a glance."""
    return f"{milliseconds(duration):.0f} ms"


def figures(transitions: Sequence[Transition], promised_ms: float) -> Iterator[str]:
    """How long it took, over all that is known: outages apart from what was planned."""
    whole = [one for one in transitions if one.HasField("acknowledged") and one.cause != "vacant"]
    outages = sorted(milliseconds(one.total) for one in whole if one.cause in OUTAGES)
    planned = sorted(milliseconds(one.total) for one in whole if one.cause not in OUTAGES)
    for delays, kind in ((outages, "failover"), (planned, "planned change")):
        if delays:
            told = [f"{name} {percentile(delays, share):.0f} ms" for name, share in SHARES]
            yield f"{count(len(delays), kind)}: {', '.join(told)}"
    if promised_ms and outages:
        met = sum(delay <= promised_ms for delay in outages)
        promise = f"{met} of {len(outages)} within the objective of {span_ms(promised_ms)}"
        yield paint(promise, GOOD if met == len(outages) else BAD)
