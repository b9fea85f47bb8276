"""`coordctl watch`: what changes, as it happens."""

import asyncio
import json
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing

import click
import grpc

from coord.api.v1 import discovery_pb2
from coord.cli.commands.completion import GROUP
from coord.cli.options import Settings, Verb
from coord.cli.output.changes import Story
from coord.cli.output.pipes import reader_left
from coord.cli.output.render import WARN, harmless, paint
from coord.cli.rpc.channels import Unreachable
from coord.cli.rpc.client import Cluster, Wish, meant, method_for
from coord.cli.rpc.endpoints import connect
from coord.errors import CoordError, TooMuch, Unavailable
from coord.wire.json import to_json_dict

Change = discovery_pb2.WatchResponse


@click.command(cls=Verb)
@click.argument("group", required=False, default="", shell_complete=GROUP)
@click.pass_obj
def watch(settings: Settings, group: str) -> None:
    """Show transitions and role changes as they happen, until Ctrl-C.

    Goes on where it was when a node is lost. With -o json: one JSON object a line.

    \b
    Examples:
      coordctl watch
      coordctl watch payments -o json | jq -r '.transitions[].cause'
    """
    cluster = connect(settings)
    story = Story()

    def on_loss(sentence: str) -> None:
        click.echo(paint(f"-- {sentence}", WARN), err=True)

    async def follow() -> None:
        async with aclosing(changes(cluster, group, on_loss)) as news:
            async for change in news:
                if settings.as_json:
                    click.echo(json.dumps(to_json_dict(change)))
                else:
                    harmless(change)
                    for line in story.told(change):
                        click.echo(line)
                if reader_left():
                    return

    try:
        cluster.run(follow())
    except KeyboardInterrupt:
        click.echo(err=True)


async def changes(
    cluster: Cluster, group: str, on_loss: Callable[[str], None]
) -> AsyncGenerator[Change]:
    """Every message, for ever: when a node is lost, the next one goes on after the last message.

    `on_loss` is told what to show about that. Raises Unavailable if no node answers at first, and
    the Rejected that the cluster answers with (there is no such group).
    """
    index = 0
    lost = ""
    loop = asyncio.get_running_loop()
    ends = loop.time() + cluster.timeout_s()
    wish = Wish(discovery_pb2.WatchRequest())
    while True:
        async with aclosing(cluster.links.each()) as links:
            async for endpoint, channel in links:
                if isinstance(channel, Unreachable):
                    wish.troubles[endpoint] = channel
                    continue
                node = ""
                error: CoordError = Unavailable("it ended the watch")
                try:
                    async for change in _listen(cluster, channel, group, index):
                        if lost:
                            on_loss(f"{change.header.node} goes on")
                        index, node, lost = change.index, change.header.node, ""
                        yield change
                except (Unavailable, TooMuch) as failure:
                    error = failure
                if node:
                    wish = Wish(wish.request)  # The backoff starts again.
                wish.failed(endpoint, error)
                if node:
                    lost = node
                    on_loss(f"{node} is lost ({error}); asking the others")
        pause_s = wish.next_pause_s()
        if not index and (not wish.overloaded or loop.time() + pause_s >= ends):
            raise wish.given_up()
        await asyncio.sleep(pause_s)


async def _listen(
    cluster: Cluster, channel: grpc.aio.Channel, group: str, after_index: int
) -> AsyncGenerator[Change]:
    """One node's messages until its stream ends. Raises the CoordError that ended it."""
    request = discovery_pb2.WatchRequest(group=group, after_index=after_index)
    call = channel.unary_stream(
        method_for(request),
        request_serializer=discovery_pb2.WatchRequest.SerializeToString,
        response_deserializer=Change.FromString,
    )(request, metadata=cluster.metadata)
    try:
        async for change in call:
            yield change
    except grpc.aio.AioRpcError as failure:
        raise meant(failure) from None
    finally:
        call.cancel()
