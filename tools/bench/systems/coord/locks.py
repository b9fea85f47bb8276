"""The SDK's lock, as a program uses it. For the arguments, see `generators.locks`."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import coord
from tools.bench.cluster import GROUP
from tools.bench.generators.locks import run_benchmark

OPTIONS = coord.from_environment()


@asynccontextmanager
async def lock() -> AsyncIterator[int]:
    async with coord.lock(GROUP, **OPTIONS) as grant:
        yield grant.term


if __name__ == "__main__":
    asyncio.run(run_benchmark(lock))
