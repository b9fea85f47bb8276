"""Asks a database server whether it admits this host without a secret.

A router's host need not have a client library, and none of them sends a PROXY header. A probe has
no secret to protect, so it does not verify the server's certificate. Functions raise OSError if
the server gives no answer to the question.
"""

import asyncio
import re
import ssl
import struct
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from itertools import product
from typing import Final

from coord.net.addresses import split_address
from coord.system.timeouts import scaled

USER: Final = "coord_router_probe"
TIMEOUT_S: Final = 15.0
"""Long, because MariaDB and MySQL count an abandoned handshake against this host."""

PG_TLS_REQUEST: Final = struct.pack("!II", 8, 80877103)
PG_VERSION: Final = 3 << 16

PROXY_LOCAL: Final = b"\r\n\r\n\0\r\nQUIT\n\x20\0\0\0"
"""A PROXY header that leaves the connection's address as it is."""
CLIENT_SSL: Final = 0x800
CLIENT_FLAGS: Final = 0x1 | 0x200 | 0x8000 | 0x80000 | 0x400000
"""LONG_PASSWORD, PROTOCOL_41, SECURE_CONNECTION, PLUGIN_AUTH and CAN_HANDLE_EXPIRED_PASSWORDS."""
OK, ERROR = b"\0", b"\xff"
TOO_MANY_CONNECTIONS, HOST_BLOCKED, HOST_NOT_ALLOWED = 1040, 1129, 1130
WRONG_ANSWERS: Final = {b"client_ed25519": bytes(64), b"parsec": bytes(1)}
"""For these plugins, an empty password would count as an aborted handshake."""


@dataclass(frozen=True, slots=True)
class Probe:
    admitted: bool = False
    """A login needed no secret."""
    log_lines: int = 1
    """How many it has caused in the log of a server with default settings."""
    proxy_header: bool = False
    """The server takes a PROXY header from this host."""
    seen_as: str = ""
    """This host's name or address, if the server has stated it."""
    blocked: bool = False
    encrypts: bool = False
    """It is a PostgreSQL server that offers TLS."""


async def probe_postgres(address: str, names: tuple[str, ...]) -> Probe:
    """Tries each name as user and database, and the last also for replication."""
    logins = [f"user\0{name}\0" for name in names]
    logins += [f"user\0{name}\0replication\0true\0" for name in names[-1:]]
    rejections, encrypts = 0, False
    for login, tls in product(logins, (False, True)):
        async with _connect(address) as (reader, writer):
            if tls:
                writer.write(PG_TLS_REQUEST)
                if await reader.readexactly(1) != b"S":
                    continue
                await _start_tls(writer)
                encrypts = True
            body = f"{login}\0".encode()
            writer.write(struct.pack("!II", len(body) + 8, PG_VERSION) + body)
            kind, length = struct.unpack("!cI", await reader.readexactly(5))
            if kind not in b"RE" or not 8 <= length < 10_000:
                raise ConnectionError("it does not answer like PostgreSQL; check --protocol")
            answer = await reader.readexactly(length - 4)
        if kind == b"E":
            fields = {one[:1]: one[1:].decode(errors="replace") for one in answer.split(b"\0")}
            if fields.get(b"C", "").startswith(("53", "57")):  # It is full, starts or stops.
                raise ConnectionError(fields.get(b"M"))
            # An ident rule fails for this user, but admits the one that HAProxy runs as.
            if re.search(r"\bident\b", fields.get(b"M", "").partition('"')[0], re.IGNORECASE):
                return Probe(admitted=True)
            rejections += 1
        elif answer == bytes(4):  # It comes before the server looks for the role.
            return Probe(admitted=True)
    return Probe(log_lines=rejections, encrypts=encrypts)


async def probe_mysql(address: str, user: str, *, header: bool) -> Probe:
    """With `header`, it first tries a PROXY header on MariaDB. A server that does not take it
    counts one aborted handshake."""
    async with _connect(address) as (reader, writer):
        sequence = 0

        async def receive() -> bytes:
            nonlocal sequence
            length, high, sequence = struct.unpack("<HBB", await reader.readexactly(4))
            if high or sequence > 20:
                raise ConnectionError("it does not answer like MariaDB or MySQL; check --protocol")
            return await reader.readexactly(length)

        def send(body: bytes) -> None:
            nonlocal sequence
            sequence += 1
            writer.write(struct.pack("<HBB", len(body), 0, sequence) + body)

        answer = await receive()
        version, _, rest = answer.partition(b"\0")
        header = header and b"MariaDB" in version and answer[:1] != ERROR
        try:
            if answer[:1] != ERROR:
                tls = int.from_bytes(rest[13:15], "little") & CLIENT_SSL
                start = struct.pack("<IIB23x", CLIENT_FLAGS | tls, 1 << 16, 33)
                writer.write(PROXY_LOCAL if header else b"")
                if tls:
                    send(start)
                    await _start_tls(writer)
                send(start + user.encode() + b"\0\0mysql_native_password\0")
                while (answer := await receive())[:1] not in (OK, ERROR):
                    plugin = answer[1:].partition(b"\0")[0]
                    send(WRONG_ANSWERS.get(plugin, b""))
            if answer[:1] == OK:
                writer.write(b"\1\0\0\0\1")  # COM_QUIT
                return Probe(admitted=True, proxy_header=header)
            code = int.from_bytes(answer[1:3], "little")
        except (ConnectionError, ssl.SSLError, EOFError):
            if not header:
                raise
            code = HOST_NOT_ALLOWED
    if header and code == HOST_NOT_ALLOWED:
        return await probe_mysql(address, user, header=False)
    if code == TOO_MANY_CONNECTIONS:
        raise ConnectionError("the server has too many connections")
    seen = re.search(rb"'@'([\w.:-]+)'", answer)
    seen_as = seen[1].decode() if seen else ""
    return Probe(proxy_header=header, seen_as=seen_as, blocked=code == HOST_BLOCKED)


@asynccontextmanager
async def _connect(
    address: str,
) -> AsyncIterator[tuple[asyncio.StreamReader, asyncio.StreamWriter]]:
    async with asyncio.timeout(scaled(TIMEOUT_S)):
        reader, writer = await asyncio.open_connection(*split_address(address))
        try:
            yield reader, writer
        except EOFError:
            raise ConnectionError("the server closed the connection") from None
        finally:
            writer.close()


async def _start_tls(writer: asyncio.StreamWriter) -> None:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    await writer.start_tls(context)
