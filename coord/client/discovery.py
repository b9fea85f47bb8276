"""Read-only client: looks up primaries and members, checks terms and watches for changes."""

import asyncio
from collections.abc import AsyncGenerator, Sequence
from types import TracebackType
from typing import Self, TypeVar

import grpc.aio
from google.protobuf.message import Message

from coord.api.v1 import discovery_pb2, discovery_pb2_grpc
from coord.client.channel import OPTIONS, Tls, Token, endpoints_or_default, error_of
from coord.client.records import (
    Change,
    MemberStatus,
    Primary,
    change_from_proto,
    member_from_proto,
    primary_from_proto,
)
from coord.client.stream import ChannelPool
from coord.compat import accept_old_keywords
from coord.errors import CoordError, TooMuch, Unavailable
from coord.ports import Clock, RandomSource
from coord.system import SystemClock, SystemRandomSource

ATTEMPT_TIMEOUT_MS = 2_000
"""How long to wait for one node before trying another: one or two elections."""

Response = TypeVar("Response", bound=Message)


class Client:
    """Queries the cluster through any reachable node.

    >>> async def find():
    ...     async with coord.Client() as client:
    ...         primary = await client.primary("payments")
    ...         return primary.member, primary.address
    >>> asyncio.run(find())
    ('gateway-1', '10.0.0.1:9001')

    Every method raises NotFound for an unknown group, and Unavailable when no node has answered
    within `timeout_ms`. An overloaded node counts as unreachable.
    """

    @accept_old_keywords
    def __init__(
        self,
        endpoints: str | Sequence[str] | None = None,
        *,
        timeout_ms: int = 5_000,
        tls: Tls | None = None,
        token: Token | None = None,
        discover: bool = True,
        clock: Clock | None = None,
        rng: RandomSource | None = None,
    ) -> None:
        """`endpoints` default to the environment variable COORD_ENDPOINTS (comma separated)."""
        self._timeout_ms = timeout_ms
        self._clock = clock or SystemClock()
        self._pool = ChannelPool(
            endpoints_or_default(endpoints, has_tls=tls is not None),
            tls=tls,
            token=token,
            discover=discover,
            clock=self._clock,
            rng=rng or SystemRandomSource(),
            options=OPTIONS,
        )

    async def start(self) -> None:
        """For symmetry with `Member.start`. A client connects with its first call, so a service can
        start while the cluster is down."""

    async def close(self) -> None:
        """Closes the connections. May be called repeatedly."""
        await self._pool.close()

    async def __aenter__(self) -> Self:
        await self.start()
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        await self.close()

    async def primary(
        self, group: str, slot: int = 0, *, key: str = "", local: bool = False
    ) -> Primary | None:
        """Returns the owner of a slot, or of the slot that `key` maps to; None if it has no owner.

        The read is linearizable. With `local`, the node answers from its own state, which is faster
        and works without a majority, but may be stale.
        """
        consistency = (
            discovery_pb2.CONSISTENCY_LOCAL if local else discovery_pb2.CONSISTENCY_LINEARIZABLE
        )
        request = discovery_pb2.GetPrimaryRequest(
            group=group, slot=slot, key=key, consistency=consistency
        )
        response = await self._call("GetPrimary", request, discovery_pb2.GetPrimaryResponse)
        return primary_from_proto(response.slot)

    async def members(self, group: str) -> list[MemberStatus]:
        request = discovery_pb2.ListMembersRequest(group=group)
        response = await self._call("ListMembers", request, discovery_pb2.ListMembersResponse)
        return [member_from_proto(member) for member in response.members]

    async def check_term(self, group: str, term: int, slot: int = 0) -> bool:
        """Whether `term` is the newest granted and its owner has not released it. Linearizable."""
        request = discovery_pb2.CheckTermRequest(group=group, slot=slot, term=term)
        response = await self._call("CheckTerm", request, discovery_pb2.CheckTermResponse)
        return bool(response.current)

    async def watch(self, group: str | None = None) -> AsyncGenerator[Change, None]:
        """Yields the current state of every group (or of one), then each change.

        Reconnects across node failures and elections. Raises only Rejected.
        """
        existing: set[str] = set()
        async for response in self.updates(group):
            if response.complete:
                gone = existing - {one.name for one in response.groups}
                existing = set()
            else:
                gone = set(response.deleted_groups)
            for name in sorted(gone):
                yield Change(group=name, index=response.index, deleted=True)
            existing = (existing | {one.name for one in response.groups}) - gone
            for one in response.groups:
                yield change_from_proto(one, response)

    async def updates(
        self, group: str | None = None, after_index: int = 0
    ) -> AsyncGenerator[discovery_pb2.WatchResponse, None]:
        """Like `watch`, but yields the protobuf messages, for tools that need every field."""
        while True:
            endpoint, wait_ms = self._pool.endpoints.pick(self._clock.member_ms())
            await asyncio.sleep(wait_ms / 1000)
            stub = discovery_pb2_grpc.DiscoveryServiceStub(self._pool.channel(endpoint))
            request = discovery_pb2.WatchRequest(group=group or "", after_index=after_index)
            try:
                async for response in stub.Watch(request, metadata=self._pool.metadata):
                    self._pool.endpoints.mark_healthy(endpoint)
                    after_index = response.index
                    yield response
            except grpc.aio.AioRpcError as rpc_error:
                error = error_of(rpc_error)
                # TooMuch: the node is overloaded, or has dropped a slow reader.
                if not isinstance(error, Unavailable | TooMuch):
                    raise error from None
            self._pool.endpoints.mark_failed(endpoint, self._clock.member_ms())

    async def _call(self, method: str, request: Message, kind: type[Response]) -> Response:
        """Tries the nodes in turn until one replies. All calls are reads, so retries are safe."""
        deadline_ms = self._clock.member_ms() + self._timeout_ms
        errors: dict[str, CoordError] = {}
        while True:
            endpoint, wait_ms = self._pool.endpoints.pick(self._clock.member_ms())
            await asyncio.sleep(wait_ms / 1000)
            left_ms = deadline_ms - self._clock.member_ms()
            if left_ms <= 0:
                details = "; ".join(f"{node}: {error}" for node, error in errors.items())
                raise Unavailable(f"no answer within {self._timeout_ms} ms ({details})")
            stub = discovery_pb2_grpc.DiscoveryServiceStub(self._pool.channel(endpoint))
            try:
                response: Response = await getattr(stub, method)(
                    request,
                    timeout=min(left_ms, ATTEMPT_TIMEOUT_MS) / 1000,
                    metadata=self._pool.metadata,
                )
            except grpc.aio.AioRpcError as rpc_error:
                errors[endpoint] = error = error_of(rpc_error)
                if not isinstance(error, Unavailable | TooMuch):
                    raise error from None
                self._pool.endpoints.mark_failed(endpoint, self._clock.member_ms())
            else:
                self._pool.endpoints.mark_healthy(endpoint)
                return response
