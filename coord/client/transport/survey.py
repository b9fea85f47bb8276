"""Asks endpoints which cluster they belong to. The calls name no cluster and change nothing."""

import asyncio
import re
from asyncio.tasks import create_task
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from math import inf
from typing import TypeAlias

import grpc
import grpc.aio

from coord.api.v1 import admin_pb2, admin_pb2_grpc, discovery_pb2, discovery_pb2_grpc
from coord.client.transport.binding import Answer, ClusterBinding, identity_in
from coord.client.transport.channel import error_of
from coord.core.identity import ANCESTORS_KEPT, EPOCH_MS, EPOCH_START_MS, ClusterIdentity
from coord.core.settings import AUDIT_KEPT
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
    channel: grpc.aio.Channel,
    metadata: Metadata,
    own: ClusterIdentity,
    timeout_s: float = TIMEOUT_S,
) -> Answer:
    """Raises CoordError. `own` is the cluster that the caller is looking for, if any."""
    audit = admin_pb2_grpc.AdminServiceStub(channel).ListAudit
    nodes = discovery_pb2_grpc.DiscoveryServiceStub(channel).ListNodes
    try:
        try:
            reply = await nodes(
                discovery_pb2.ListNodesRequest(), timeout=timeout_s, metadata=metadata
            )
        except grpc.aio.AioRpcError as error:
            if error.code() is not grpc.StatusCode.UNIMPLEMENTED:
                raise
            request = admin_pb2.ListAuditRequest(limit=1)  # Every release has this call.
            reply = await audit(request, timeout=timeout_s, metadata=metadata)
    except grpc.aio.AioRpcError as error:
        raise error_of(error) from None
    header = reply.header
    identity, legacy = identity_in(header), not header.node_list.HasField("ancestry")
    if legacy and own and identity and identity.id != own.id:
        with suppress(grpc.aio.AioRpcError):
            request = admin_pb2.ListAuditRequest(limit=AUDIT_KEPT)
            log = await audit(request, timeout=timeout_s, metadata=metadata)
            identity = _with_audited_restores(identity, log.entries)
    return Answer(identity, has_leader=bool(header.leader), legacy=legacy)


def _with_audited_restores(
    identity: ClusterIdentity, newest_first: Iterable[admin_pb2.AuditEntry]
) -> ClusterIdentity:
    """An older release names its ancestors only in its audit log, at the time of their epoch."""
    restores = [
        (entry.at.ToMilliseconds(), source[1])
        for entry in newest_first
        if entry.action == "restore"
        and (source := re.fullmatch("from a backup of '(.+)'", entry.outcome))
    ][:ANCESTORS_KEPT]
    if not restores:
        return identity
    epoch = (restores[0][0] - EPOCH_START_MS) // EPOCH_MS
    return replace(identity, epoch=epoch, ancestors=tuple(name for _, name in restores))
