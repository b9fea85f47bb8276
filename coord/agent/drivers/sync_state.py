"""What a group's members leave to each other: which data they share, and who has all of it.

Kept by the coordinator (`Group.data`, `Group.heirs`), because it must be known when the one who
said so is gone.
"""

import asyncio
from collections.abc import Callable
from typing import NamedTuple

import grpc.aio

from coord.agent.config.member import Identity
from coord.agent.drivers.history import History
from coord.agent.drivers.lineage import Record
from coord.api.v1 import member_pb2, member_pb2_grpc
from coord.client.channel import OPTIONS, error_of
from coord.client.discovery import Client
from coord.client.stream import ChannelPool
from coord.errors import (
    Conflict,
    CoordError,
    OutcomeUnknown,
    TooMuch,
    Unavailable,
    cause_text,
    settles_request,
)
from coord.ports import Clock
from coord.system import SystemRandomSource

RPC_TIMEOUT_S = 2.0
"""How long one node may think."""
TIMEOUT_MS = 5_000
SEQUENCE_GAP = 1 << 20
"""A new agent skips so many numbers, to outrank its predecessor's writes in flight."""


class GroupRecord(NamedTuple):
    data: str
    heirs: tuple[str, ...]
    record: Record = Record()
    has_lineage: bool = False
    """The nodes record lineage and report `forced` (feature level 3)."""
    owner_term: int = 0
    """The present owner's term; 0: there is none."""
    forced: bool = False
    """An operator chose that owner."""


class SyncState:
    """Must be made in a running event loop. Methods raise CoordError."""

    def __init__(
        self, identity: Identity, clock: Clock, session: Callable[[], bytes | None] = lambda: None
    ) -> None:
        """`session`: the member's present session id, as proof that it owns the slot."""
        self._session = session
        self.has_lineage = False
        """As in the last response."""
        self._sequence = 0
        self._group = identity.group
        self._clock = clock
        self._rng = SystemRandomSource()
        self._tried: tuple[object, str] = (None, "")
        """What was said last without an answer, and its request id."""
        credentials = {"tls": identity.tls, "token": identity.token or None}
        self._nodes = ChannelPool(
            identity.endpoints,
            clock=clock,
            rng=self._rng,
            options=OPTIONS,
            **credentials,  # type: ignore[arg-type]
        )
        self.client = Client(identity.endpoints, clock=clock, **credentials)  # type: ignore[arg-type]

    async def read(self) -> GroupRecord:
        """What was said last, as a majority has it."""
        return await self._ask(member_pb2.HeirsRequest(group=self._group))

    async def set_promotable(self, slot: int, term: int, data: str, heirs: tuple[str, ...]) -> None:
        """Raises Conflict if the term is over, or the group has other data.

        Raises OutcomeUnknown if some node may still have the request. Repeat the call until there
        is an answer."""
        said = (slot, term, data, heirs)
        repeated = self._tried[0] == said
        if not repeated:
            self._tried = (said, self._rng.token(12).hex())
        request = member_pb2.HeirsRequest(
            group=self._group,
            slot_term=member_pb2.SlotTerm(slot=slot, term=term),
            data=data,
            heirs=heirs,
            request_id=self._tried[1],
        )
        try:
            await self._ask(request, in_doubt=repeated)
        except OutcomeUnknown:
            raise
        except CoordError:
            self._tried = (None, "")
            raise
        self._tried = (None, "")

    async def record(self, slot: int, data: str, record: Record, *, replaces: str = "") -> None:
        """Like `name`, with lineage if the nodes support it. Call `look` first."""
        if not self.has_lineage:
            await self.set_promotable(slot, record.term, data, record.promotable)
            return
        self._sequence += 1
        request = member_pb2.HeirsRequest(
            group=self._group,
            slot_term=member_pb2.SlotTerm(slot=slot, term=record.term),
            data=data,
            heirs=record.promotable,
            request_id=self._rng.token(12).hex(),
            replaces_data=replaces,
            lineage=member_pb2.Lineage(
                sequence=self._sequence,
                writer=record.writer,
                position=record.position.encode(),
                confirmed=record.confirmed.encode(),
                settled=record.settled,
            ),
        )
        await self._ask(request)

    def _record_from_proto(self, response: member_pb2.HeirsResponse) -> GroupRecord:
        heirs, stored = tuple(response.heirs), response.lineage
        self.has_lineage = response.HasField("lineage")
        if stored.sequence > self._sequence:
            self._sequence = stored.sequence + SEQUENCE_GAP
        record = Record(promotable=heirs)
        if stored.term:
            try:
                position, confirmed = map(History.decode, (stored.position, stored.confirmed))
            except ValueError as error:
                raise Unavailable(
                    f"cannot read the lineage of group {self._group} ({error}); run the same "
                    f"version of coord-agent as its last primary"
                ) from None
            record = Record(
                term=stored.term,
                promotable=heirs,
                writer=stored.writer,
                position=position,
                confirmed=confirmed,
                settled=tuple(stored.settled),
            )
        return GroupRecord(
            response.data, heirs, record, self.has_lineage, response.owner_term, response.forced
        )

    async def _ask(
        self, request: member_pb2.HeirsRequest, *, in_doubt: bool = False
    ) -> GroupRecord:
        """`in_doubt`: an earlier attempt with this request id may be in a log."""
        changing = bool(request.slot_term.term)
        if changing:
            request.session_id = self._session() or b""
        nodes, trouble = self._nodes, "none was tried"
        ends_ms = self._clock.member_ms() + TIMEOUT_MS
        while (now := self._clock.member_ms()) < ends_ms:
            endpoint, wait_ms = nodes.endpoints.pick(now)
            await asyncio.sleep(wait_ms / 1000)
            stub = member_pb2_grpc.MemberServiceStub(nodes.channel(endpoint))
            try:
                told = await stub.Heirs(request, timeout=RPC_TIMEOUT_S, metadata=nodes.metadata)
            except grpc.aio.AioRpcError as failure:
                error = error_of(failure, changing=changing)
                in_doubt |= changing and isinstance(error, OutcomeUnknown)
                trouble = f"{endpoint}: {cause_text(error)}"
                if not isinstance(error, Unavailable | OutcomeUnknown | TooMuch):
                    # A Conflict always comes from the log, but older nodes do not mark it.
                    if not in_doubt or settles_request(error) or isinstance(error, Conflict):
                        raise error from None
                    break
                nodes.endpoints.failed(endpoint, self._clock.member_ms())
                continue
            nodes.endpoints.worked(endpoint)
            return self._record_from_proto(told)
        if in_doubt:
            raise OutcomeUnknown(f"the heirs of {self._group} may have been recorded ({trouble})")
        raise Unavailable(f"no node took the heirs of {self._group} ({trouble})")
