"""`coordctl watch`: stream changes as they happen."""

import asyncio
import json
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing
from math import inf

import click
import grpc

from coord.api.v1 import discovery_pb2
from coord.cli.commands.completion import group_argument
from coord.cli.options import CliSettings, Command
from coord.cli.output.changes import ChangeFormatter
from coord.cli.output.pipes import echo_verbatim, is_stdout_broken
from coord.cli.output.render import WARN, colorize, sanitize
from coord.cli.rpc.channels import Unreachable
from coord.cli.rpc.client import ClusterClient, PendingRequest, method_for, to_coord_error
from coord.cli.rpc.endpoints import connect
from coord.errors import ACCESS_ERRORS, CoordError, TooMuch, Unavailable
from coord.wire.json import to_json_dict

WatchResponse = discovery_pb2.WatchResponse


@click.command(cls=Command)
@group_argument(required=False, default="")
def watch(settings: CliSettings, group: str) -> None:
    """Show transitions and role changes as they happen, until Ctrl-C.

    If a node fails, resumes on another one. With -o json, prints one JSON object per line.

    \b
    Examples:
      coordctl watch
      coordctl watch payments -o json | jq -r '.transitions[].cause'
    """
    cluster = connect(settings)
    formatter = ChangeFormatter()

    def on_connection_change(message: str) -> None:
        click.echo(colorize(f"-- {message}", WARN), err=True)

    async def follow() -> None:
        async with aclosing(stream_changes(cluster, group, on_connection_change)) as stream:
            async for change in stream:
                if settings.as_json:
                    echo_verbatim(json.dumps(to_json_dict(change)))
                else:
                    sanitize(change)
                    for line in formatter.format(change):
                        click.echo(line)
                if is_stdout_broken():
                    return

    try:
        cluster.run(follow())
    except KeyboardInterrupt:
        click.echo(err=True)


async def stream_changes(
    cluster: ClusterClient, group: str, on_connection_change: Callable[[str], None]
) -> AsyncGenerator[WatchResponse]:
    """Yield watch messages indefinitely, resuming on another node after a disconnection.

    `on_connection_change` receives a message for each disconnection and reconnection. Raises
    Unavailable if no node is reachable at the start, and Rejected if the group does not exist or
    the nodes refuse the caller.
    """
    index = 0
    lost = ""
    loop = asyncio.get_running_loop()
    deadline = loop.time() + cluster.timeout_s()
    pending = PendingRequest(discovery_pb2.WatchRequest())
    source = ""
    """The ID of the cluster that `index` is from."""
    while True:
        await cluster.guard.check(cluster.timeout_s())
        async with aclosing(cluster.channels.connect_all()) as channels:
            async for endpoint, channel in channels:
                if isinstance(channel, Unreachable):
                    pending.errors[endpoint] = channel
                    continue
                node = ""
                error: CoordError = Unavailable("the node closed the stream")
                try:
                    after = index if source == cluster.guard.identity.id else 0
                    async for change in _stream_from_node(cluster, endpoint, group, after):
                        source = cluster.guard.identity.id
                        if lost:
                            on_connection_change(f"resumed on {change.header.node}")
                        index, node, lost = change.index, change.header.node, ""
                        yield change
                except (Unavailable, TooMuch, *ACCESS_ERRORS) as failure:
                    error = failure
                if node:
                    pending = PendingRequest(pending.request)  # The backoff starts again.
                pending.record_failure(endpoint, error)
                if node:
                    lost, deadline = node, inf
                    on_connection_change(
                        f"lost the connection to {node} ({error}); trying the other nodes"
                    )
        pause_s = pending.next_pause_s()
        if pending.refusals and cluster.renew_token():
            continue
        if index and 2 * len(pending.refusals) < len(pending.errors):
            deadline = inf
        elif index:  # The nodes that accept this caller may be restarting.
            deadline = min(deadline, loop.time() + cluster.timeout_s())
        may_wait = (index or pending.overloaded) and loop.time() + pause_s < deadline
        if pending.all_refuse or not may_wait:
            raise pending.final_error()
        await cluster.channels.next_round()
        await asyncio.sleep(pause_s)


async def _stream_from_node(
    cluster: ClusterClient, endpoint: str, group: str, after_index: int
) -> AsyncGenerator[WatchResponse]:
    """Yield one node's messages until its stream ends. Raises the CoordError that ended it."""
    request = discovery_pb2.WatchRequest(group=group, after_index=after_index)
    call = cluster.channels.channel(endpoint).unary_stream(
        method_for(request),
        request_serializer=discovery_pb2.WatchRequest.SerializeToString,
        response_deserializer=WatchResponse.FromString,
    )(request, metadata=cluster.guard.metadata(endpoint))
    try:
        async for change in call:
            cluster.guard.note_response(endpoint, change)
            yield change
    except grpc.aio.AioRpcError as failure:
        raise cluster.guard.note_failure(endpoint, to_coord_error(failure)) from None
    finally:
        call.cancel()
