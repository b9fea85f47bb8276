"""Members of ZooKeeper that only heartbeat: each has a session on a connection of its own. A client
library with a thread for each would be slower than the servers, so this speaks their protocol."""

import asyncio
import struct

from tools.bench.generators.members import HEARTBEAT_S, LEASE_S, Count, gather

PING = struct.pack(">iii", 8, -2, 11)
"""Length, the number of all pings, what a ping is called."""
count = Count()


def connect(lease_ms: int) -> bytes:
    """Length, version, newest change seen, how long the session lives, its id (none), password."""
    return struct.pack(">iiqiqi16x", 44, 0, 0, lease_ms, 0, 16)


async def live(address: str, number: int) -> None:
    host, port = address.split(":")
    reader, writer = await asyncio.open_connection(host, int(port))
    writer.write(connect(LEASE_S * 1000))
    await answer(reader)

    async def beat() -> None:
        due = asyncio.get_running_loop().time()
        while True:
            writer.write(PING)
            due += HEARTBEAT_S
            await asyncio.sleep(due - asyncio.get_running_loop().time())

    beating = asyncio.create_task(beat())
    try:
        while True:
            await answer(reader)
            count.acks += 1
    except (OSError, asyncio.IncompleteReadError):
        count.lost += 1
    finally:
        beating.cancel()
        writer.close()


async def answer(reader: asyncio.StreamReader) -> None:
    (length,) = struct.unpack(">i", await reader.readexactly(4))
    await reader.readexactly(length)


if __name__ == "__main__":
    asyncio.run(gather(live, count))
