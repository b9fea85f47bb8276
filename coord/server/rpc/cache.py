"""Caches for large replies. Neither ever returns an outdated one."""

import asyncio
from collections.abc import Awaitable, Callable, Hashable
from dataclasses import dataclass
from typing import Final

from coord.api.v1 import types_pb2
from coord.core.ids import GroupName
from coord.core.state import Group, State
from coord.interfaces import Clock
from coord.limits.scheduler import WAIT_MAX_S
from coord.wire.api import group_to_proto

JOIN_WAIT_S: Final = 0.25
"""How long a request waits for an older computation to end before it starts its own."""
REPLY_MIN_BYTES: Final = 8 << 10
REPLIES_MAX: Final = 16
SLOTS_MIN: Final = 64


@dataclass(frozen=True, slots=True)
class _CachedReply:
    started_s: float
    reply: asyncio.Future[bytes | None]
    """None: the computation failed or was cancelled."""


class ReplyCache:
    """Lets equal read requests share one reply.

    A request only gets a reply whose computation started after the request arrived, so it sees
    every write that completed before it. A burst of equal requests costs a few computations.
    """

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._entries: dict[Hashable, _CachedReply] = {}

    async def get(
        self, key: Hashable, arrived_s: float, compute: Callable[[], Awaitable[bytes]]
    ) -> bytes:
        entry = self._entries.get(key)
        if entry is not None and entry.started_s < arrived_s and not entry.reply.done():
            await asyncio.wait([entry.reply], timeout=JOIN_WAIT_S)
            entry = self._entries.get(key)
        if entry is not None and entry.started_s >= arrived_s:
            reply = await asyncio.shield(entry.reply)
            if reply is not None:
                return reply
        return await self._compute(key, compute)

    async def _compute(self, key: Hashable, compute: Callable[[], Awaitable[bytes]]) -> bytes:
        loop = asyncio.get_running_loop()
        started_s = self._clock.engine_s()
        entry = self._entries[key] = _CachedReply(started_s, loop.create_future())
        reply = None
        try:
            reply = await compute()
            return reply
        finally:
            entry.reply.set_result(reply)
            if reply and len(reply) >= REPLY_MIN_BYTES and len(self._entries) <= REPLIES_MAX:
                # No request that arrived before it stays queued for longer.
                loop.call_later(WAIT_MAX_S, self._drop, key, started_s)
            else:
                self._drop(key, started_s)

    def _drop(self, key: Hashable, started_s: float) -> None:
        if key in self._entries and self._entries[key].started_s == started_s:
            del self._entries[key]


class GroupCache:
    """Converts large groups to protobuf once per change: 10,000 slots take 30 ms.

    A `Group` record is replaced whenever it changes, so its identity shows whether an entry is
    current.
    """

    def __init__(self) -> None:
        self._entries: dict[GroupName, tuple[Group, bytes]] = {}

    def to_proto(self, state: State, group: Group) -> types_pb2.Group:
        """A new message, which the caller may change."""
        if len(group.slots) < SLOTS_MIN or state.groups.get(group.name) is not group:
            return group_to_proto(state, group)
        cached = self._entries.get(group.name)
        if cached is not None and cached[0] is group:
            return types_pb2.Group.FromString(cached[1])
        self._entries = {
            name: entry for name, entry in self._entries.items() if name in state.groups
        }
        message = group_to_proto(state, group)
        self._entries[group.name] = group, message.SerializeToString()
        return message
