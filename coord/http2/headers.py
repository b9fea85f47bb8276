"""Headers: what a call is about, and how it ended.

Clients may compress theirs in any way that HPACK (RFC 7541) knows, which the library of that name
undoes. A thousand members say the same, so the same bytes are read once. What goes out is written
plainly: it is short, and the other side need not remember anything.
"""

import base64
import binascii
from collections.abc import Iterable
from typing import Final, TypeAlias
from urllib.parse import quote

from hpack import Decoder, HPACKError

from coord.http2.frames import COMPRESSION_ERROR, BrokenConnection

Metadata: TypeAlias = tuple[tuple[str, str | bytes], ...]

HEADERS_MAX: Final = 16 * 1024
"""Bytes of a call's headers, uncompressed: a bearer token and some tracing fit many times."""
KNOWN_MAX: Final = 1000
"""Sorts of headers remembered: one for each method and each way to call it."""
SHORT: Final = 1000
"""Bytes of headers that are worth remembering."""
TABLE_AT_FIRST: Final = 4096
"""Bytes that a client may have remembered, until it has heard our settings (RFC 9113, 6.5.2)."""

_STATUS_200: Final = b"\x88"
_STATUS: Final = 8
_CONTENT_TYPE: Final = 31
"""Places in HPACK's static table."""


class Reader:
    """The headers of one connection: what the client compresses refers to what it sent before."""

    __slots__ = ("_decoder", "_table_size")

    _known: Final[dict[tuple[int, bytes], tuple[tuple[tuple[str, str], ...], int]]] = {}
    """Headers that find the table empty and leave it so: (its size, their bytes) -> (the headers,
    its size then). The same bytes may leave something in a larger table."""

    def __init__(self) -> None:
        self._decoder: Decoder | None = None
        """Only while there are earlier headers that the client may refer to."""
        self._table_size = TABLE_AT_FIRST

    def read(self, block: bytes) -> tuple[tuple[str, str], ...]:
        """Raises BrokenConnection: whoever missed one header misreads all that follow."""
        decoder, key = self._decoder, (self._table_size, block)
        if decoder is None:
            if (known := self._known.get(key)) is not None:
                headers, self._table_size = known
                return headers
            decoder = Decoder(max_header_list_size=HEADERS_MAX)
            decoder.header_table_size = self._table_size
        try:
            headers = tuple((str(name), str(value)) for name, value in decoder.decode(block))
        except HPACKError as error:
            raise BrokenConnection(COMPRESSION_ERROR, f"unreadable headers: {error}") from None
        self._table_size = decoder.header_table_size
        empty = not decoder.header_table.dynamic_entries
        if empty and self._decoder is None and len(block) < SHORT:
            if len(self._known) >= KNOWN_MAX:
                self._known.clear()  # Deadlines and trace ids would keep out what does come again.
            self._known[key] = headers, self._table_size
        self._decoder = None if empty else decoder
        return headers


def metadata(headers: Iterable[tuple[str, str]]) -> Metadata:
    """What the caller sent along, as gRPC tells it: binary values as bytes."""
    found: list[tuple[str, str | bytes]] = []
    for name, value in headers:
        if name.endswith("-bin"):
            for part in value.split(","):
                # Padding may be left out.
                try:
                    found.append((name, base64.b64decode(part + "=" * (-len(part) % 4))))
                except binascii.Error:
                    continue
        elif not name.startswith(":"):
            found.append((name, value))
    return tuple(found)


def timeout_s(value: str) -> float | None:
    """Of a `grpc-timeout`, such as "100m"; None if it is none."""
    unit = {"H": 3600.0, "M": 60.0, "S": 1.0, "m": 1e-3, "u": 1e-6, "n": 1e-9}.get(value[-1:])
    digits = value[:-1]
    return int(digits) * unit if unit and digits.isdecimal() and len(digits) <= 8 else None


def _length(size: int) -> bytes:
    """HPACK's way to write how long a string is, uncompressed."""
    if size < 127:
        return bytes((size,))
    size -= 127
    written = bytearray((127,))
    while size >= 128:
        written.append(size & 127 | 128)
        size >>= 7
    written.append(size)
    return bytes(written)


def _text(value: bytes) -> bytes:
    return _length(len(value)) + value


def _named(name: str, value: bytes) -> bytes:
    return b"\0" + _text(name.encode()) + _text(value)


def _indexed(place: int, value: bytes) -> bytes:
    """A name that the static table has, with another value."""
    return (bytes((place,)) if place < 15 else bytes((15, place - 15))) + _text(value)


BEGIN: Final = _STATUS_200 + _indexed(_CONTENT_TYPE, b"application/grpc")
"""The headers of every answer."""


def refused(status: int) -> bytes:
    """For those who do not speak gRPC."""
    return _indexed(_STATUS, str(status).encode())


def end(code: int, details: str = "", trailing: Iterable[tuple[str, str | bytes]] = ()) -> bytes:
    """How a call ended."""
    block = _named("grpc-status", str(code).encode())
    if details:
        # What is printable and not the percent sign travels as it is.
        told = quote(details, safe=" !\"#$&'()*+,/:;<=>?@[\\]^`{|}")
        block += _named("grpc-message", told.encode())
    for name, value in trailing:
        if isinstance(value, bytes):
            value = base64.b64encode(value).rstrip(b"=").decode()
        block += _named(name, value.encode())
    return block
