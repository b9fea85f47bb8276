"""Limits for the connections of an aiohttp server: input, parsing time, idle time, log lines.

aiohttp parses whatever arrives at once, and keeps up to a megabyte of headers per request. An
`HttpGuard` sits between the transport and aiohttp's protocol and bounds both.
"""

import asyncio
import logging
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, Final

from aiohttp import web

from coord.limits.listener import AcceptedConnection
from coord.limits.logs import RateLimitedLog
from coord.limits.scheduler import LoopShare

IDLE_S: Final = 60.0
"""A connection is aborted if no complete request head arrives for this long."""
INPUT_BYTES_MAX: Final = 64 * 1024
"""Over a connection's lifetime. Further input is not read."""
REUSE_BYTES_MAX: Final = 32 * 1024
"""After this much input the next response closes the connection, so that a request of up to
32 KiB always fits."""
READ_BYTES_MIN: Final = 128
"""A shorter read counts as this long: a client must not send its input byte by byte."""
PIPELINED_MAX: Final = 8
"""Unanswered requests on a connection. One more aborts it."""
PARSE_BYTES: Final = 4096
"""Parsed in one step."""
HEAD_END: Final = b"\r\n\r\n"


class HttpGuards:
    """The guards of one server. Parsing is charged to `share`."""

    def __init__(self, share: LoopShare, logger: logging.Logger) -> None:
        self.share = share
        self.log = RateLimitedLog(logger)
        self.by_protocol: dict[asyncio.Protocol, HttpGuard] = {}

    def server_options(self) -> dict[str, Any]:
        """Keyword arguments for `web.Server` or `web.AppRunner`."""
        logger = logging.Logger("aiohttp.server", logging.WARNING)
        logger.addHandler(_SummaryHandler(self.log))
        return {"access_log": None, "logger": logger, "auto_decompress": False}

    def factory(self, server: web.Server) -> Callable[[AcceptedConnection], asyncio.Protocol]:
        """Returns the protocol factory for `open_port`. Call it once per server."""
        create = server.request_factory

        def create_request(message: Any, payload: Any, protocol: Any, *rest: Any) -> Any:
            # aiohttp has no error handling for a host that cannot be decoded, and it repeats an
            # unknown Expect header in its response.
            try:
                message.headers.get("Expect", "").encode()
                return create(message, payload, protocol, *rest)
            except ValueError as error:
                if guard := self.by_protocol.get(protocol):
                    guard.reject(type(error).__name__)
                raise asyncio.CancelledError from None  # Ends the connection's task quietly.

        server.request_factory = create_request
        return lambda connection: HttpGuard(self, connection, server())

    def find(self, request: web.BaseRequest) -> "HttpGuard | None":
        """None if the connection is closed."""
        return self.by_protocol.get(request.protocol)


class HttpGuard(asyncio.Protocol):
    def __init__(
        self, guards: HttpGuards, connection: AcceptedConnection, protocol: asyncio.Protocol
    ) -> None:
        self.client = ""
        """The peer's IP address."""
        self._guards = guards
        self._connection = connection
        self._protocol = protocol
        self._received = 0
        self._unparsed = bytearray()
        self._unanswered = 0
        self._last_bytes = b""
        self._parsing: asyncio.Task[None] | None = None
        self._idle: asyncio.TimerHandle | None = None

    @property
    def reusable(self) -> bool:
        return self._received < REUSE_BYTES_MAX

    @contextmanager
    def serving(self, *, evictable: bool) -> Iterator[None]:
        """Wraps the handling of one request. Evictable: a new connection may replace this one."""
        self._stop_idle_timer()
        self._connection.in_use = not evictable
        try:
            yield
        finally:
            self._unanswered -= 1
            self._connection.in_use = False
            if self._protocol in self._guards.by_protocol:
                self._start_idle_timer()

    def abort(self) -> None:
        self._unparsed.clear()
        self._connection.abort()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.client = (transport.get_extra_info("peername") or ("",))[0]
        self._guards.by_protocol[self._protocol] = self
        self._start_idle_timer()
        self._protocol.connection_made(transport)

    def connection_lost(self, exc: Exception | None) -> None:
        del self._guards.by_protocol[self._protocol]
        self._stop_idle_timer()
        if self._parsing is not None:
            self._parsing.cancel()
        self._protocol.connection_lost(exc)

    def data_received(self, data: bytes) -> None:
        allowed = max(0, INPUT_BYTES_MAX - self._received)
        self._received += max(len(data), READ_BYTES_MIN)
        if len(data) > allowed and self._connection.transport is not None:
            # Not aborted: the client should still get its 400 or 413.
            self._connection.transport.pause_reading()
        self._unparsed += data[:allowed]
        if self._parsing is None:
            self._guards.share.try_call(self.client, self._parse_some)
            if self._unparsed:
                self._parsing = asyncio.create_task(self._parse_rest())

    def pause_writing(self) -> None:
        self._protocol.pause_writing()

    def resume_writing(self) -> None:
        self._protocol.resume_writing()

    async def _parse_rest(self) -> None:
        await self._guards.share.run(self.client, self._parse_in_steps(), wait_s=None)

    async def _parse_in_steps(self) -> None:
        self._parse_some()
        while self._unparsed:
            await asyncio.sleep(0)
            self._parse_some()
        self._parsing = None

    def _parse_some(self) -> None:
        data = bytes(self._unparsed[:PARSE_BYTES])
        del self._unparsed[:PARSE_BYTES]
        searched = self._last_bytes + data
        self._last_bytes = searched[1 - len(HEAD_END) :]
        self._unanswered += searched.count(HEAD_END)
        if self._unanswered > PIPELINED_MAX:
            self.reject("too many pipelined requests")
            return
        try:
            self._protocol.data_received(data)
        except Exception as error:  # The parser lets some errors of the URL library through.
            self.reject(type(error).__name__)

    def reject(self, reason: str) -> None:
        self._guards.log.warning(
            "closed an HTTP connection after invalid input",
            extra={"client": self.client, "reason": reason},
        )
        self.abort()

    def _start_idle_timer(self) -> None:
        self._idle = asyncio.get_running_loop().call_later(IDLE_S, self.abort)

    def _stop_idle_timer(self) -> None:
        if self._idle is not None:
            self._idle.cancel()
            self._idle = None


class _SummaryHandler(logging.Handler):
    """Replaces aiohttp's traceback for each malformed request with a rate-limited line."""

    def __init__(self, log: RateLimitedLog) -> None:
        super().__init__()
        self._log = log

    def emit(self, record: logging.LogRecord) -> None:
        kind = record.exc_info[0] if record.exc_info else None
        self._log.warning(
            "rejected a malformed HTTP request",
            extra={"reason": kind.__name__ if kind else "", "detail": record.getMessage()[:100]},
        )
