"""The messages of ZooKeeper's protocol that the load generators share.

They use no client library, because one with a thread for each session would be slower than the
servers.
"""

import asyncio
import struct

PING = struct.pack(">iii", 8, -2, 11)
"""Length, the xid reserved for pings, and the ping opcode."""
CONNECT_REPLY = struct.Struct(">iiqi16s")
"""Protocol version, timeout (0: the session has expired), session ID and password."""


def encode_connect(lease_ms: int, session: int = 0, password: bytes = b"") -> bytes:
    """Encode length, protocol version, last zxid seen, timeout, session ID and password."""
    return struct.pack(">iiqiqi16s", 44, 0, 0, lease_ms, session, 16, password)


async def read_reply(reader: asyncio.StreamReader) -> bytes:
    (length,) = struct.unpack(">i", await reader.readexactly(4))
    return await reader.readexactly(length)
