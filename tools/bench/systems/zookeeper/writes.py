"""Write load for ZooKeeper: small changes to one znode, and watchers of it.

This module implements the wire protocol, because a client library with one thread per connection
would be slower than the servers.
"""

import asyncio
import os
import struct
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from itertools import count

from tools.bench.generators.writes import run_benchmark
from tools.bench.systems.zookeeper.wire import PING, encode_connect, read_reply

PATH = struct.pack(">i5s", 5, b"/load")
DATA = struct.pack(">i50x", 50)
OPEN_ACL = struct.pack(">iii5si6si", 1, 31, 5, b"world", 6, b"anyone", 0)
"""One ACL entry that grants everyone all permissions, and the flags of a persistent znode."""
CREATE, GET, SET = 1, 4, 5
ANY_VERSION = -1
PING_XID, WATCH_XID = -2, -1
LEASE_MS, PING_S = 30_000, 10.0
"""Long enough that no session expires because this process is busy."""


class ZooKeeperStore:
    """One connection. Replies arrive in the order of the requests."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader, self._writer = reader, writer
        self._numbers = count(1)
        self._waiting: dict[int, asyncio.Future[None]] = {}
        self.changed = asyncio.Event()

    async def call(self, operation: int, body: bytes) -> None:
        number = next(self._numbers)
        waiting = self._waiting[number] = asyncio.get_running_loop().create_future()
        self._writer.write(struct.pack(">iii", len(body) + 8, number, operation) + body)
        await waiting

    async def read_replies(self) -> None:
        while True:
            (length,) = struct.unpack(">i", await self._reader.readexactly(4))
            (number,) = struct.unpack_from(">i", await self._reader.readexactly(length))
            if number == WATCH_XID:
                self.changed.set()
            elif number != PING_XID:
                self._waiting.pop(number).set_result(None)

    async def keep_alive(self) -> None:
        while True:
            self._writer.write(PING)
            await asyncio.sleep(PING_S)

    async def write(self) -> None:
        await self.call(SET, PATH + DATA + struct.pack(">i", ANY_VERSION))

    async def watch(self) -> AsyncIterator[None]:
        """Watch on a separate connection. A watch fires once and has to be set again."""
        async with connect_store() as watcher:
            while True:
                watcher.changed.clear()
                await watcher.call(GET, PATH + b"\1")
                yield
                await watcher.changed.wait()


connections = count()


@asynccontextmanager
async def connect_store() -> AsyncIterator[ZooKeeperStore]:
    addresses = os.environ["COORD_ENDPOINTS"].split(",")
    host, port = addresses[next(connections) % len(addresses)].split(":")
    reader, writer = await asyncio.open_connection(host, int(port))
    writer.write(encode_connect(LEASE_MS))
    await read_reply(reader)
    store = ZooKeeperStore(reader, writer)
    tasks = [asyncio.create_task(store.read_replies()), asyncio.create_task(store.keep_alive())]
    try:
        yield store
    finally:
        for task in tasks:
            task.cancel()
        writer.close()


@asynccontextmanager
async def open_store() -> AsyncIterator[ZooKeeperStore]:
    async with connect_store() as store:
        with suppress(KeyError):
            await store.call(CREATE, PATH + DATA + OPEN_ACL)
        yield store


if __name__ == "__main__":
    asyncio.run(run_benchmark(open_store))
