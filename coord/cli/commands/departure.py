"""Waiting until a drained member, zone or region is empty."""

import asyncio
from collections.abc import Iterator

import click

from coord.api.v1 import admin_pb2
from coord.cli.options import Change, Settings
from coord.cli.output.errors import FAILED
from coord.cli.output.render import GOOD, WARN, count, paint, span, wrapped
from coord.cli.output.transitions import movement
from coord.cli.rpc.client import Cluster
from coord.cli.rpc.endpoints import connect
from coord.errors import after_change

TIMEOUT_MS = 600_000
"""Groups leave one after the other: a thousand of them in some minutes."""
LOOK_EVERY_S = 0.3
STUCK_LOOKS = 10
"""Whoever has no successor for so many looks in a row will hardly get one soon."""

Key = tuple[str, str]


def drain(
    settings: Settings, request: admin_pb2.DrainRequest, what: str, change: Change, *, wait: bool
) -> None:
    """Drains, tells what leaves as it leaves, and fails if something had to stay."""
    cluster = connect(settings)
    answer = cluster.ask(request, admin_pb2.DrainResponse)
    if change.dry_run or not wait or not answer.leaving:
        settings.show(answer, lambda told: _asked(told, what, change))
        return
    if not settings.as_json:
        leave = count(len(answer.leaving), "primary leaves", "primaries leave")
        click.echo(f"{what} is drained. {leave}:")
    with after_change(f"{what} is drained", request_id=request.request_id):
        left = _follow(settings, cluster, request, {(d.group, d.member): d for d in answer.leaving})
    del answer.leaving[:]
    answer.leaving.extend(left)
    settings.show(answer, lambda told: _ended(told, what))
    if left:
        click.get_current_context().exit(FAILED)


def _asked(told: admin_pb2.DrainResponse, what: str, change: Change) -> Iterator[str]:
    yield from change.told(f"{what} is drained{':' if told.moving else ', it owned nothing.'}")
    for moving in told.moving:
        yield f"  {moving}"
    if told.moving and not change.dry_run:
        yield "Follow it: coordctl watch"


def _follow(
    settings: Settings,
    cluster: Cluster,
    request: admin_pb2.DrainRequest,
    here: dict[Key, admin_pb2.Departure],
) -> list[admin_pb2.Departure]:
    """Returns what is still there when nothing moves any more, or time is up."""
    question = admin_pb2.DrainRequest()
    question.CopyFrom(request)
    question.request_id, question.dry_run = "", True
    stuck = 0
    for _ in range(int((settings.timeout or TIMEOUT_MS) / 1000 / LOOK_EVERY_S)):
        answer = cluster.ask(question, admin_pb2.DrainResponse)
        still = {(one.group, one.member): one for one in answer.leaving}
        for group, member in here.keys() - still.keys():
            if not settings.as_json:
                click.echo(f"  {group}: {_moved(cluster, group, member)}")
        stuck = 0 if any(one.to for one in still.values()) else stuck + 1
        here = still
        if not here or stuck > STUCK_LOOKS:
            break
        cluster.run(asyncio.sleep(LOOK_EVERY_S))
    return [*here.values()]


def _moved(cluster: Cluster, group: str, member: str) -> str:
    """Who has it now, and how long the hand-over took."""
    asked = admin_pb2.ListTransitionsRequest(group=group, limit=10)
    for one in cluster.ask(asked, admin_pb2.ListTransitionsResponse).transitions:
        if any(move.old_owner == member for move in one.moves):
            return f"{movement(one)} in {span(one.total)}"
    return f"{member} has left"


def _ended(told: admin_pb2.DrainResponse, what: str) -> Iterator[str]:
    if not told.leaving:
        yield paint(f"{what} owns nothing any more.", GOOD)
        return
    for one in told.leaving:
        slots = f" with {one.slots} slots" if one.slots > 1 else ""
        why = f"{one.to} did not take over in time" if one.to else "nobody else is fit"
        sentence = f" ! {one.group}: {one.member}{slots} stays: {why}"
        yield paint(wrapped(f"{sentence}; see: coordctl explain {one.group}", indent="   "), WARN)
