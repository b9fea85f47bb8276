"""Small changes of one node of ZooKeeper's tree, and watchers of it. They speak its protocol: a
client library with a thread for each would be slower than the servers."""

import asyncio
import os
import struct
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from itertools import count

from tools.bench.generators.writes import loaded
from tools.bench.systems.zookeeper.heartbeats import PING, answer, connect

PATH = struct.pack(">i5s", 5, b"/load")
DATA = struct.pack(">i50x", 50)
ANYBODY = struct.pack(">iii5si6si", 1, 31, 5, b"world", 6, b"anyone", 0)
"""One right for everybody, to everything; and the node is to stay."""
CREATE, GET, SET = 1, 4, 5
ANY_VERSION = -1
PINGED, NEWS = -2, -1
LEASE_MS, PING_S = 30_000, 10.0
"""Nobody shall be lost here because this program is busy."""


class Tree:
    """One connection. Answers come in the order of requests."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader, self._writer = reader, writer
        self._numbers = count(1)
        self._waiting: dict[int, asyncio.Future[None]] = {}
        self.changed = asyncio.Event()

    async def ask(self, operation: int, body: bytes) -> None:
        number = next(self._numbers)
        waiting = self._waiting[number] = asyncio.get_running_loop().create_future()
        self._writer.write(struct.pack(">iii", len(body) + 8, number, operation) + body)
        await waiting

    async def listen(self) -> None:
        while True:
            (length,) = struct.unpack(">i", await self._reader.readexactly(4))
            (number,) = struct.unpack_from(">i", await self._reader.readexactly(length))
            if number == NEWS:
                self.changed.set()
            elif number != PINGED:
                self._waiting.pop(number).set_result(None)

    async def stay(self) -> None:
        while True:
            self._writer.write(PING)
            await asyncio.sleep(PING_S)

    async def write(self) -> None:
        await self.ask(SET, PATH + DATA + struct.pack(">i", ANY_VERSION))

    async def watch(self) -> AsyncIterator[None]:
        """On a connection of its own. A watch tells one change only, and is then set again."""
        async with tree() as own:
            while True:
                own.changed.clear()
                await own.ask(GET, PATH + b"\1")
                yield
                await own.changed.wait()


connections = count()


@asynccontextmanager
async def tree() -> AsyncIterator[Tree]:
    addresses = os.environ["COORD_ENDPOINTS"].split(",")
    host, port = addresses[next(connections) % len(addresses)].split(":")
    reader, writer = await asyncio.open_connection(host, int(port))
    writer.write(connect(LEASE_MS))
    await answer(reader)
    made = Tree(reader, writer)
    tasks = [asyncio.create_task(made.listen()), asyncio.create_task(made.stay())]
    try:
        yield made
    finally:
        for task in tasks:
            task.cancel()
        writer.close()


@asynccontextmanager
async def with_load() -> AsyncIterator[Tree]:
    async with tree() as made:
        with suppress(KeyError):
            await made.ask(CREATE, PATH + DATA + ANYBODY)
        yield made


if __name__ == "__main__":
    asyncio.run(loaded(with_load))
