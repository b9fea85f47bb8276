"""Lets large responses be built one at a time, because each takes megabytes while it is built."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from typing import Final

from aiohttp import web

from coord.errors import TooMuch, Unavailable

QUEUED_MAX: Final = 32
QUEUED_PER_CLIENT_MAX: Final = 8


@dataclass(slots=True)
class _QueuedClient:
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    queued: int = 0


class BuildQueue:
    """Clients take turns: each has at most one request that waits for the shared lock."""

    def __init__(self) -> None:
        self._lock = asyncio.Lock()
        self._clients: dict[str | None, _QueuedClient] = {}

    @asynccontextmanager
    async def turn(self, request: web.Request) -> AsyncIterator[None]:
        """Raises TooMuch if the queue is full, Unavailable if the client left while it waited."""
        address = request.remote
        client = self._clients.get(address) or _QueuedClient()
        queued = sum(other.queued for other in self._clients.values())
        if client.queued >= QUEUED_PER_CLIENT_MAX or queued >= QUEUED_MAX:
            raise TooMuch(
                f"{queued} large responses are queued at this node; retry later or use another node"
            )
        self._clients[address] = client
        client.queued += 1
        try:
            async with client.lock, self._lock:
                if request.transport is None:
                    raise Unavailable("the client closed the connection")
                yield
        finally:
            client.queued -= 1
            if not client.queued:
                del self._clients[address]
