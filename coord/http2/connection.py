"""What one client's socket carries: calls, their windows, and HTTP/2's own small talk."""

import asyncio
from collections.abc import Callable, Iterable
from typing import Final, cast

from coord.http2 import frames, headers
from coord.http2.call import WINDOW, Call
from coord.http2.frames import BrokenConnection

CALLS_MAX: Final = 10_000
"""Open calls of one connection, counted until their handlers have ended: whoever opens and cancels
calls by the thousand (CVE-2023-44487) gets no further than that."""
UNHEARD_MAX: Final = 256 * 1024
"""Bytes that wait for a client that asks and does not read, before it is hung up on."""
ALL_STREAMS: Final = 16 * WINDOW
UNREAD_MAX: Final = 2 * ALL_STREAMS
"""Bytes of all calls that no handler has read yet. Each call alone may have some; whoever fills
thousands of them wants to fill the node's memory."""

GREETING: Final = frames.settings(
    {
        # So clients compress by a table that is written in the standard, and need remember nothing.
        frames.HEADER_TABLE: 0,
        frames.STREAMS_MAX: CALLS_MAX,
        frames.INITIAL_WINDOW: WINDOW,
    }
) + frames.window(0, ALL_STREAMS - frames.WINDOW_AT_FIRST)


class Connection(asyncio.Protocol):
    __slots__ = (
        "_begin",
        "_block",
        "_greeted",
        "_newest",
        "_reader",
        "_rest",
        "_standing",
        "_transport",
        "_uncredited",
        "blocked",
        "calls",
        "initial_window",
        "message_max",
        "paused",
        "peer",
        "quiet",
        "unanswered",
        "window",
        "write",
    )

    def __init__(
        self,
        begin: Callable[[Call], None],
        standing: dict["Connection", None],
        message_max: int,
    ) -> None:
        """`begin`: a call has come. `standing`: the connection is in there from its beginning,
        which with TLS comes after the handshake, to its end."""
        self.message_max = message_max
        self.calls: dict[int, Call] = {}
        self.blocked: dict[Call, None] = {}
        """Calls that have something to say, and no room for it."""
        self.window = self.initial_window = frames.WINDOW_AT_FIRST
        self.paused = False
        """The client reads too slowly."""
        self.peer = ""
        self.quiet = 0
        """How often the server has looked since the client was last heard."""
        self.unanswered = 0
        """Pings since then."""
        self._begin = begin
        self._standing = standing
        self._reader = headers.Reader()
        self._greeted = False
        self._rest = b""
        self._block: tuple[int, int, bytes] | None = None
        """Headers that go on in the next frame: stream, flags, what has come."""
        self._newest = 0
        self._uncredited = 0
        self.write: Callable[[bytes], None] = _unheard

    # ---- from the loop ----

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)  # uvloop's does not inherit from it.
        self.write = self._transport.write
        self._standing[self] = None
        address = transport.get_extra_info("peername") or ("unknown", 0)
        host, port = address[:2]
        self.peer = f"ipv6:[{host}]:{port}" if ":" in host else f"ipv4:{host}:{port}"
        self.write(GREETING)

    def connection_lost(self, error: Exception | None) -> None:
        self.write = _unheard
        for call in list(self.calls.values()):
            call.lose()
        self._standing.pop(self, None)

    def pause_writing(self) -> None:
        self.paused = True

    def resume_writing(self) -> None:
        self.paused = False
        self._flush()

    def data_received(self, data: bytes) -> None:
        self.quiet = self.unanswered = 0
        if self._rest:
            data = self._rest + data
        try:
            self._rest = self._read(data)
        except BrokenConnection as error:
            self.write(frames.goaway(self._newest, error.code, str(error)))
            self.close()

    # ---- reading ----

    def _read(self, data: bytes) -> bytes:
        """Takes whole frames and returns the rest. Raises BrokenConnection."""
        start, end = 0, len(data)
        if not self._greeted:
            if not frames.PREFACE.startswith(data[: len(frames.PREFACE)]):
                raise BrokenConnection(frames.PROTOCOL_ERROR, "not HTTP/2")
            if end < len(frames.PREFACE):
                return data
            self._greeted, start = True, len(frames.PREFACE)
        while end - start >= frames.HEAD_BYTES:
            size = data[start] << 16 | data[start + 1] << 8 | data[start + 2]
            if size > frames.FRAME_MAX:
                raise BrokenConnection(frames.FRAME_SIZE_ERROR, "too large a frame")
            body = start + frames.HEAD_BYTES
            if body + size > end:
                break
            kind, flags = data[start + 3], data[start + 4]
            stream = int.from_bytes(data[start + 5 : body], "big") & frames.WINDOW_MAX
            start = body + size
            if self._block is not None and kind != frames.CONTINUATION:
                raise BrokenConnection(frames.PROTOCOL_ERROR, "headers without their end")
            if kind == frames.DATA:
                self._data(flags, stream, data[body:start])
            else:
                self._other(kind, flags, stream, data[body:start])
        return data[start:] if start < end else b""

    def _data(self, flags: int, stream: int, payload: bytes) -> None:
        self._uncredited += len(payload)
        if self._uncredited > ALL_STREAMS // 2:
            if sum(call.unread for call in self.calls.values()) > UNREAD_MAX:
                raise BrokenConnection(frames.TOO_MUCH, "too much that nobody has read yet")
            self.write(frames.window(0, self._uncredited))
            self._uncredited = 0
        call = self.calls.get(stream)
        if call is None or call.finished:
            if not 0 < stream <= self._newest:
                raise BrokenConnection(frames.PROTOCOL_ERROR, "data without a call")
            return  # It was on its way when the call ended.
        call.received(frames.without_padding(flags, payload) if flags & frames.PADDED else payload)
        if flags & frames.END_STREAM:
            call.half_closed()

    def _other(self, kind: int, flags: int, stream: int, payload: bytes) -> None:
        match kind:
            case frames.HEADERS:
                self._headers(flags, stream, payload)
            case frames.CONTINUATION:
                self._more_headers(flags, stream, payload)
            case frames.WINDOW:
                self._allowed(stream, frames.number(payload))
            case frames.PING if not flags & frames.ACK:
                if len(payload) != 8:
                    raise BrokenConnection(frames.FRAME_SIZE_ERROR, "a ping of a wrong length")
                self._answer(frames.frame(frames.PING, frames.ACK, 0, payload))
            case frames.SETTINGS if not flags & frames.ACK:
                said = frames.read_settings(payload)
                # First: until it is heard, the client goes by its old settings.
                self._answer(frames.frame(frames.SETTINGS, frames.ACK, 0))
                self._settle(said)
            case frames.RESET:
                if call := self.calls.get(stream):
                    call.lose()
            case frames.PROMISE:
                raise BrokenConnection(frames.PROTOCOL_ERROR, "clients promise nothing")
            case _:
                pass  # Priorities, goodbyes, and whatever else there may be one day.

    def _answer(self, said: bytes) -> None:
        """To what costs a client nothing to ask."""
        if self.paused and self._transport.get_write_buffer_size() > UNHEARD_MAX:
            raise BrokenConnection(frames.TOO_MUCH, "asks, and does not read")
        self.write(said)

    def _settle(self, values: Iterable[tuple[int, int]]) -> None:
        for name, value in values:
            if name == frames.INITIAL_WINDOW:
                if value > frames.WINDOW_MAX:
                    raise BrokenConnection(frames.FLOW_CONTROL_ERROR, "too large a window")
                for call in self.calls.values():
                    call.window += value - self.initial_window
                self.initial_window = value
                self._flush()

    def _allowed(self, stream: int, more: int) -> None:
        """The client has room again."""
        if not stream:
            self.window += more
            if self.window > frames.WINDOW_MAX:
                raise BrokenConnection(frames.FLOW_CONTROL_ERROR, "too large a window")
        elif call := self.calls.get(stream):
            call.window += more
        if self.blocked:
            self._flush()

    def _flush(self) -> None:
        if self.blocked:
            blocked, self.blocked = self.blocked, {}
            for call in blocked:
                call.flush()

    # ---- a call begins, a call ends ----

    def _headers(self, flags: int, stream: int, payload: bytes) -> None:
        payload = frames.without_padding(flags, payload)
        if flags & frames.WITH_PRIORITY:
            payload = payload[5:]
        if flags & frames.END_HEADERS:
            self._call(flags, stream, payload)
        else:
            self._block = (stream, flags, payload)

    def _more_headers(self, flags: int, stream: int, payload: bytes) -> None:
        if self._block is None or self._block[0] != stream:
            raise BrokenConnection(frames.PROTOCOL_ERROR, "more of no headers")
        _, first_flags, begun = self._block
        block = begun + payload
        if len(block) > headers.HEADERS_MAX or not payload:
            raise BrokenConnection(frames.TOO_MUCH, "too many headers")
        if flags & frames.END_HEADERS:
            self._block = None
            self._call(first_flags, stream, block)
        else:
            self._block = (stream, first_flags, block)

    def _call(self, flags: int, stream: int, block: bytes) -> None:
        said = self._reader.read(block)
        if (known := self.calls.get(stream)) is not None:
            if flags & frames.END_STREAM:
                known.half_closed()
            return
        if stream <= self._newest or not stream % 2:
            raise BrokenConnection(frames.PROTOCOL_ERROR, "a stream that cannot begin")
        self._newest = stream
        if len(self.calls) >= CALLS_MAX:
            self._answer(frames.reset(stream, frames.REFUSED))
            return
        asked = dict(said)
        if not asked.get("content-type", "").startswith("application/grpc"):
            self.end(stream, headers.refused(415), reset=not flags & frames.END_STREAM)
            return
        call = self.calls[stream] = Call(self, stream, asked.get(":path", ""), said)
        self._begin(call)
        if flags & frames.END_STREAM:
            call.half_closed()

    def end(self, stream: int, block: bytes, *, reset: bool, before: bytes = b"") -> None:
        """The last headers of a call. `reset`: the client might go on."""
        flags = frames.END_HEADERS | frames.END_STREAM
        said = before + frames.frame(frames.HEADERS, flags, stream, block)
        self.write(said + frames.reset(stream, frames.NO_ERROR) if reset else said)

    # ---- from the server ----

    def papers(self) -> dict[str, list[bytes]]:
        """Names in the client's certificate, as gRPC calls them."""
        secured = self._transport.get_extra_info("ssl_object")
        shown = secured.getpeercert() if secured is not None else None
        found: dict[str, list[bytes]] = {}
        for kind, name in (shown or {}).get("subjectAltName", ()):
            told = {"URI": "peer_uri", "DNS": "peer_dns"}.get(kind)
            if told:
                found.setdefault(told, []).append(name.encode())
        for part in (shown or {}).get("subject", ()):
            for kind, name in part:
                if kind == "commonName":
                    found.setdefault("x509_common_name", []).append(name.encode())
        return found

    def ping(self) -> None:
        """Whoever is there answers."""
        self.unanswered += 1
        self.write(frames.frame(frames.PING, 0, 0, bytes(8)))

    def leave(self) -> None:
        """New calls should go elsewhere; those that are open go on."""
        self.write(frames.goaway(self._newest, frames.NO_ERROR))

    def close(self) -> None:
        """After what was written has gone out."""
        self.write = _unheard
        self._transport.close()

    def abort(self) -> None:
        self.write = _unheard
        self._transport.abort()


def _unheard(said: bytes) -> None:
    """For a connection that is closed."""
