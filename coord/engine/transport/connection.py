"""`Link`: one connection between two nodes, with length-prefixed frames and bounded buffers.

    frame    length (4 bytes, big-endian), then one Envelope; length 0 is a keepalive

The length is checked before the rest of the frame is awaited. Until the handshake is complete only
frames of a Hello's size are accepted, so unauthenticated clients cost almost no memory.
"""

import asyncio
import socket
import struct
from contextlib import suppress
from typing import Protocol, cast

from coord.core.ids import NodeName
from coord.engine.transport.fragments import FragmentSender, is_bulk
from coord.store.v1 import peer_pb2

FRAME_BYTES = 8 << 20
"""The frame limit after the handshake. It is the same on all nodes."""
HELLO_BYTES = 4096
"""The frame limit during the handshake: many times the size of any hello or refusal."""
UNSENT_BYTES = 4 * FRAME_BYTES
"""The send buffer limit. A peer that is this far behind is better served by a new connection, on
which the engine resumes from what the peer really has."""

_LENGTH_BYTES = 4
_RECEIPT = peer_pb2.Envelope(fragment_received=True).SerializeToString()
_NO_LINGER = struct.pack("ii", 1, 0)
_TCP_INFO = struct.Struct("148xI")
"""Linux's struct tcp_info, as far as tcpi_min_rtt (in microseconds)."""


class Owner(Protocol):
    """Interprets a link's frames. Called in the event loop."""

    def opened(self, link: "Link") -> None: ...

    def received(self, link: "Link", frame: bytes) -> None: ...

    def lost(self, link: "Link") -> None: ...

    def protocol_error(self, link: "Link") -> None:
        """The received data is not the peer protocol."""
        ...


class Link(asyncio.Protocol):
    """Sends and receives frames. The owner runs the handshake and maintains the public fields."""

    def __init__(self, owner: Owner, dialed: NodeName | None = None) -> None:
        self.dialed = dialed
        """The node that was dialed; None for an inbound connection."""
        self.peer: NodeName | None = None
        """The other side's name, once it is authenticated."""
        self.incarnation = b""
        """Of the other side's data directory."""
        self.ready = False
        """Both sides have accepted each other."""
        self.established: asyncio.Future[bool] = asyncio.get_running_loop().create_future()
        """Resolves to True when the link is ready, or to False if it is lost before that."""
        self.closed = asyncio.Event()
        self.has_received = False
        self.silent_ticks = 0
        self.sent_since_tick = False
        """Something was sent since the last tick."""
        self._owner = owner
        self._loop = asyncio.get_running_loop()
        self._transport: asyncio.Transport | None = None
        self._received = bytearray()
        self._unsent: list[bytes] = []
        self._unsent_bytes = 0
        self._fragments = FragmentSender(self._loop.time)
        self._assembled = bytearray()

    # ---- sending ----

    def send(self, envelope: peer_pb2.Envelope, *, flush: bool = False) -> bool:
        """Queues a frame; those of one loop iteration are written together, or now with `flush`.
        False: the link is closed, or was just aborted because the peer does not keep up."""
        frame = envelope.SerializeToString()
        if not is_bulk(envelope, len(frame)):
            return self._write(frame, flush)
        self._fragments.add(frame)
        self._send_fragments()
        return self._within_limit()

    def _send_fragments(self) -> None:
        for fragment in self._fragments.take():
            self._write(peer_pb2.Envelope(fragment=fragment).SerializeToString())

    def on_receipt(self) -> None:
        self._fragments.record_receipt()
        self._send_fragments()

    def ping(self) -> None:
        self._write(b"")

    def _write(self, frame: bytes, flush: bool = False) -> bool:
        transport = self._transport
        if transport is None or transport.is_closing():
            return False
        self.sent_since_tick = True
        length = len(frame).to_bytes(_LENGTH_BYTES, "big")
        if flush and not self._unsent:
            transport.write(length + frame)
            return self._within_limit()
        if not self._unsent:
            self._loop.call_soon(self._flush)
        self._unsent += (length, frame)
        self._unsent_bytes += len(frame) + _LENGTH_BYTES
        if flush:
            self._flush()
        return self._within_limit()

    def _within_limit(self) -> bool:
        transport = self._transport
        if transport is None or transport.is_closing():
            return False
        queued_bytes = self._unsent_bytes + self._fragments.queued_bytes
        if queued_bytes + transport.get_write_buffer_size() > UNSENT_BYTES:
            self.abort()
            return False
        return True

    def _flush(self) -> None:
        transport, data = self._transport, b"".join(self._unsent)
        self._unsent.clear()
        self._unsent_bytes = 0
        if transport is not None and data and not transport.is_closing():
            transport.write(data)

    # ---- receiving ----

    def data_received(self, data: bytes) -> None:
        self.silent_ticks, self.has_received = 0, True
        received = self._received
        received += data
        start, size = 0, len(received)
        while size - start >= _LENGTH_BYTES:
            begin = start + _LENGTH_BYTES
            length = int.from_bytes(received[start:begin], "big")
            if length > (FRAME_BYTES if self.ready else HELLO_BYTES):
                self._owner.protocol_error(self)
                return
            if size < begin + length:
                break
            start = begin + length
            self._owner.received(self, bytes(received[begin:start]))
            if self._transport is None or self._transport.is_closing():
                return
        del received[:start]

    def on_fragment(self, fragment: peer_pb2.Fragment) -> None:
        self._write(_RECEIPT)
        self._assembled += fragment.data
        if len(self._assembled) > FRAME_BYTES:
            self._owner.protocol_error(self)
        elif fragment.last:
            frame, self._assembled = bytes(self._assembled), bytearray()
            self._owner.received(self, frame)

    # ---- connection lifecycle ----

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)  # uvloop's does not inherit from it.
        self._owner.opened(self)

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport = None
        self.closed.set()
        if not self.established.done():
            self.established.set_result(False)
        self._owner.lost(self)

    def certified_names(self) -> set[str]:
        """The DNS names in the other side's certificate."""
        certificate = self._transport.get_extra_info("peercert") if self._transport else None
        names = (certificate or {}).get("subjectAltName", ())
        return {name for kind, name in names if kind == "DNS"}

    @property
    def round_trip_ms(self) -> float:
        """The kernel's minimum round-trip time over the last minutes, which excludes processing
        time on both sides. 0 if it is not available."""
        connection = self._transport.get_extra_info("socket") if self._transport else None
        if connection is None or not hasattr(socket, "TCP_INFO"):
            return 0.0
        try:
            info = connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO.size)
            return float(_TCP_INFO.unpack(info)[0]) / 1000
        except (OSError, struct.error):  # Closed meanwhile, or an older kernel.
            return 0.0

    def close_with(self, final: peer_pb2.Envelope) -> None:
        """Closes the link after sending `final`. The caller must enforce a timeout."""
        if self.send(final) and self._transport is not None:
            self._flush()
            self._transport.close()

    def abort(self) -> None:
        """Closes the link at once and discards unsent frames."""
        if self._transport is None:
            return
        if self.ready and not self._transport.is_closing():
            # Otherwise the kernel goes on sending its buffer, in competition with the next link.
            with suppress(OSError, AttributeError):  # The socket may be closed or gone already.
                connection = self._transport.get_extra_info("socket")
                connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _NO_LINGER)
        self._transport.abort()
