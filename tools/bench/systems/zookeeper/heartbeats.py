"""Members of ZooKeeper that only send heartbeats, each with a session on its own connection.

This module implements the wire protocol, because a client library with one thread per session would
be slower than the servers.
"""

import asyncio
import struct

from tools.bench.generators.members import HEARTBEAT_S, LEASE_S, Count, run_members

PING = struct.pack(">iii", 8, -2, 11)
"""Length, the xid reserved for pings, and the ping opcode."""
count = Count()


def encode_connect(lease_ms: int) -> bytes:
    """Encode length, protocol version, last zxid seen, timeout, session ID (none) and password."""
    return struct.pack(">iiqiqi16x", 44, 0, 0, lease_ms, 0, 16)


async def run_member(address: str, number: int) -> None:
    host, port = address.split(":")
    reader, writer = await asyncio.open_connection(host, int(port))
    writer.write(encode_connect(LEASE_S * 1000))
    await read_reply(reader)

    async def send_heartbeats() -> None:
        due = asyncio.get_running_loop().time()
        while True:
            writer.write(PING)
            due += HEARTBEAT_S
            await asyncio.sleep(due - asyncio.get_running_loop().time())

    sender = asyncio.create_task(send_heartbeats())
    try:
        while True:
            await read_reply(reader)
            count.acks += 1
    except (OSError, asyncio.IncompleteReadError):
        count.lost += 1
    finally:
        sender.cancel()
        writer.close()


async def read_reply(reader: asyncio.StreamReader) -> None:
    (length,) = struct.unpack(">i", await reader.readexactly(4))
    await reader.readexactly(length)


if __name__ == "__main__":
    asyncio.run(run_members(run_member, count))
