"""Sends responses in chunks, and bounds the memory that slow readers keep in use."""

import asyncio
from typing import Final

from aiohttp import web

from coord.limits.http import HttpGuard, HttpGuards

CHUNK_BYTES: Final = 32 * 1024
UNSENT_BYTES_MAX: Final = 32 * 1024 * 1024
"""For all bodies that are being sent. Beyond it the oldest transfers are aborted."""
SEND_TIMEOUT_S: Final = 60.0
"""For one response or event."""


class ResponseSender:
    def __init__(self, guards: HttpGuards) -> None:
        self._guards = guards
        self._bodies: dict[HttpGuard, bytes] = {}
        """Oldest first."""

    async def send(self, request: web.Request, response: web.Response) -> web.StreamResponse:
        """Returns the response that was sent in its place, or itself."""
        body, sent = response.body, web.StreamResponse(status=response.status)
        large = isinstance(body, bytes) and len(body) > CHUNK_BYTES and request.method != "HEAD"
        if large and not response.compression:
            sent.headers.update(response.headers)
            sent.content_length = response.content_length
            if response.keep_alive is False:
                sent.force_close()
        else:
            sent, body = response, b""
        try:
            async with asyncio.timeout(SEND_TIMEOUT_S):
                await sent.prepare(request)
                if isinstance(body, bytes) and body:
                    await self.write(request, sent, body)
                await sent.write_eof()
        except (ConnectionError, TimeoutError):
            self.abort(request)
        return sent

    async def write(self, request: web.Request, response: web.StreamResponse, body: bytes) -> None:
        """Raises ConnectionError."""
        guard = self._guards.find(request)
        if guard is None:
            raise ConnectionResetError
        self._bodies[guard] = body
        try:
            while len(self._bodies) > 1 and self._count_bytes() > UNSENT_BYTES_MAX:
                oldest = next(iter(self._bodies))
                del self._bodies[oldest]
                oldest.abort()
            for start in range(0, len(body), CHUNK_BYTES):
                if start:
                    await asyncio.sleep(0)
                await response.write(body[start : start + CHUNK_BYTES])
        finally:
            self._bodies.pop(guard, None)

    def abort(self, request: web.Request) -> None:
        """Closing would wait for the client to read what is buffered."""
        if guard := self._guards.find(request):
            guard.abort()

    def _count_bytes(self) -> int:
        """A body that several clients get counts once."""
        return sum({id(body): len(body) for body in self._bodies.values()}.values())
