"""Asks endpoints which cluster they belong to. The calls name no cluster and change nothing."""

import asyncio
from asyncio.tasks import create_task
from collections.abc import Awaitable, Callable, Iterable, Sequence
from math import inf
from typing import TypeAlias

import grpc
import grpc.aio

from coord.api.v1 import discovery_pb2, discovery_pb2_grpc
from coord.client.transport.binding import Answer, ClusterBinding, identity_in
from coord.client.transport.channel import error_of
from coord.errors import CoordError, Unavailable

TIMEOUT_S = 2.0
STRAGGLERS_S = 0.5
"""How long the others are awaited after the first answer, so that a hung node costs little."""

Metadata: TypeAlias = Sequence[tuple[str, str | bytes]]


async def survey(
    endpoints: Iterable[str],
    ask: Callable[[str], Awaitable[Answer]],
    binding: ClusterBinding,
    stragglers_max_s: float = inf,
) -> dict[str, Answer]:
    """Returns the answers that came in time. `ask` raises CoordError."""
    answers: dict[str, Answer] = {}
    refused = False

    async def collect(endpoint: str) -> None:
        nonlocal refused
        try:
            answers[endpoint] = await ask(endpoint)
        except CoordError as error:
            refused |= not isinstance(error, Unavailable)

    calls = [create_task(collect(endpoint)) for endpoint in endpoints]
    try:
        waiting = set(calls)
        while waiting and not any(answer.identity for answer in answers.values()):
            _, waiting = await asyncio.wait(waiting, return_when=asyncio.FIRST_COMPLETED)
        if waiting:
            await asyncio.wait(waiting, timeout=min(STRAGGLERS_S, stragglers_max_s))
    finally:
        for call in calls:
            call.cancel()
    if refused and not answers:
        binding.must_ask = False  # The client's own call gets the error, such as a wrong token.
    return answers


async def ask_node(
    channel: grpc.aio.Channel, metadata: Metadata, timeout_s: float = TIMEOUT_S
) -> Answer:
    """Raises CoordError."""
    list_nodes = discovery_pb2_grpc.DiscoveryServiceStub(channel).ListNodes
    try:
        reply = await list_nodes(
            discovery_pb2.ListNodesRequest(), timeout=timeout_s, metadata=metadata
        )
    except grpc.aio.AioRpcError as error:
        raise error_of(error) from None
    return Answer(identity_in(reply.header), has_leader=bool(reply.header.leader))
