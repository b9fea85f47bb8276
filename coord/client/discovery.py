"""For clients of the services: who is primary, and is this term still the newest?"""

import asyncio
from collections.abc import AsyncGenerator, Sequence
from types import TracebackType
from typing import Self, TypeVar

import grpc.aio
from google.protobuf.message import Message

from coord.api.v1 import discovery_pb2, discovery_pb2_grpc
from coord.client.channel import OPTIONS, Tls, endpoints_or_default, error_of
from coord.client.records import Change, MemberStatus, Primary, change_of, member_status, primary_of
from coord.client.stream import ChannelPool
from coord.errors import CoordError, TooMuch, Unavailable
from coord.ports import Clock, RandomSource
from coord.system import SystemClock, SystemRandomSource

TRY_MS = 2_000
"""How long one node may think before another is asked: an election or two."""

Answer = TypeVar("Answer", bound=Message)


class Client:
    """Asks any node that answers.

    >>> async def find():
    ...     async with coord.Client() as client:
    ...         primary = await client.primary("payments")
    ...         return primary.member, primary.address
    >>> asyncio.run(find())
    ('gateway-1', '10.0.0.1:9001')

    Every method raises NotFound for an unknown group, and Unavailable when no node has answered
    within `timeout_ms`. An overloaded node counts as one that does not answer.
    """

    def __init__(
        self,
        endpoints: Sequence[str] | None = None,
        *,
        timeout_ms: int = 5_000,
        tls: Tls | None = None,
        token: str | None = None,
        clock: Clock | None = None,
        rng: RandomSource | None = None,
    ) -> None:
        """`endpoints` default to the environment variable COORD_ENDPOINTS (comma separated)."""
        self._timeout_ms = timeout_ms
        self._clock = clock or SystemClock()
        self._nodes = ChannelPool(
            endpoints_or_default(endpoints),
            tls=tls,
            token=token,
            clock=self._clock,
            rng=rng or SystemRandomSource(),
            options=OPTIONS,
        )

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        await self._nodes.close()

    async def primary(
        self, group: str, slot: int = 0, *, key: str = "", local: bool = False
    ) -> Primary | None:
        """The owner of a slot, or of the slot that `key` belongs to. None: nobody owns it now.

        Confirmed with a majority; with `local`, what the node asked knows, which is quicker, works
        without a majority, and may be old.
        """
        consistency = (
            discovery_pb2.CONSISTENCY_LOCAL if local else discovery_pb2.CONSISTENCY_LINEARIZABLE
        )
        request = discovery_pb2.GetPrimaryRequest(
            group=group, slot=slot, key=key, consistency=consistency
        )
        told = await self._ask("GetPrimary", request, discovery_pb2.GetPrimaryResponse)
        return primary_of(told.slot)

    async def members(self, group: str) -> list[MemberStatus]:
        request = discovery_pb2.ListMembersRequest(group=group)
        told = await self._ask("ListMembers", request, discovery_pb2.ListMembersResponse)
        return [member_status(member) for member in told.members]

    async def check_term(self, group: str, term: int, slot: int = 0) -> bool:
        """Whether no newer term was granted, and its owner has not given it up; confirmed with a
        majority."""
        request = discovery_pb2.CheckTermRequest(group=group, slot=slot, term=term)
        told = await self._ask("CheckTerm", request, discovery_pb2.CheckTermResponse)
        return bool(told.current)

    async def watch(self, group: str | None = None) -> AsyncGenerator[Change, None]:
        """Every group (or one) as it is, then each change. Goes on over lost nodes and elections
        for as long as it is iterated; raises Rejected only."""
        known: set[str] = set()
        async for told in self.updates(group):
            if told.complete:
                gone = known - {one.name for one in told.groups}
                known = set()
            else:
                gone = set(told.deleted_groups)
            for name in sorted(gone):
                yield Change(group=name, index=told.index, deleted=True)
            known = (known | {one.name for one in told.groups}) - gone
            for one in told.groups:
                yield change_of(one, told)

    async def updates(
        self, group: str | None = None, after_index: int = 0
    ) -> AsyncGenerator[discovery_pb2.WatchResponse, None]:
        """`watch`, in the words of the public API: for tools that show everything."""
        while True:
            endpoint, wait_ms = self._nodes.endpoints.pick(self._clock.member_ms())
            await asyncio.sleep(wait_ms / 1000)
            stub = discovery_pb2_grpc.DiscoveryServiceStub(self._nodes.channel(endpoint))
            request = discovery_pb2.WatchRequest(group=group or "", after_index=after_index)
            try:
                async for told in stub.Watch(request, metadata=self._nodes.metadata):
                    self._nodes.endpoints.worked(endpoint)
                    after_index = told.index
                    yield told
            except grpc.aio.AioRpcError as failure:
                error = error_of(failure)
                # TooMuch: the node is overloaded, or gave up on a slow reader.
                if not isinstance(error, Unavailable | TooMuch):
                    raise error from None
            self._nodes.endpoints.failed(endpoint, self._clock.member_ms())

    async def _ask(self, method: str, request: Message, kind: type[Answer]) -> Answer:
        """The first answer of any node. All these calls only read, so asking twice does no harm."""
        ends_ms = self._clock.member_ms() + self._timeout_ms
        troubles: dict[str, CoordError] = {}
        while True:
            endpoint, wait_ms = self._nodes.endpoints.pick(self._clock.member_ms())
            await asyncio.sleep(wait_ms / 1000)
            left_ms = ends_ms - self._clock.member_ms()
            if left_ms <= 0:
                told = "; ".join(f"{node}: {error}" for node, error in troubles.items())
                raise Unavailable(f"no answer within {self._timeout_ms} ms ({told})")
            stub = discovery_pb2_grpc.DiscoveryServiceStub(self._nodes.channel(endpoint))
            try:
                answer: Answer = await getattr(stub, method)(
                    request, timeout=min(left_ms, TRY_MS) / 1000, metadata=self._nodes.metadata
                )
            except grpc.aio.AioRpcError as failure:
                troubles[endpoint] = error = error_of(failure)
                if not isinstance(error, Unavailable | TooMuch):
                    raise error from None
                self._nodes.endpoints.failed(endpoint, self._clock.member_ms())
            else:
                self._nodes.endpoints.worked(endpoint)
                return answer
