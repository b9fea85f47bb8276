"""Faults that several nodes have at the same time, for longer than a lease.

The nodes stay alive and connected, which is harder to detect than a crash. A disk or link that
slows down gradually causes no timeout that would replace the leader.
"""

import asyncio
import random
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import AbstractContextManager, asynccontextmanager, contextmanager

from tools.chaos.faults import Fault, disk_full, frozen
from tools.chaos.network import LinkConditions
from tools.chaos.testbed import Testbed

SYNC_MS = (100, 150, 200, 300, 450, 700, 1000, 1500)
DELAY_MS = (40, 60, 90, 130, 200, 300, 450, 700)
"""The steps in which disks and links slow down. The delay applies in each direction."""
STEP_S = 0.4
FREE_MIB = (4, 20, 50)
BITS_PER_S = (256_000, 1_000_000)


@asynccontextmanager
async def gradually(
    steps: tuple[int, ...], apply: Callable[[int], AbstractContextManager[None]]
) -> AsyncIterator[None]:
    """Apply one step after the other, and keep the last."""

    async def worsen() -> None:
        for step in steps[:-1]:
            with apply(step):
                await asyncio.sleep(STEP_S)
        with apply(steps[-1]):
            await asyncio.Event().wait()

    task = asyncio.create_task(worsen())
    try:
        yield
    finally:
        task.cancel()
        await asyncio.wait({task})
        if not task.cancelled():
            task.result()


@contextmanager
def impaired_links(testbed: Testbed, victim: str, conditions: LinkConditions) -> Iterator[None]:
    others = testbed.others(victim)
    with testbed.impair([victim], others, conditions), testbed.impair(others, [victim], conditions):
        yield


@asynccontextmanager
async def disk_slowing(testbed: Testbed, victim: str, rng: random.Random) -> AsyncIterator[None]:
    """Each fsync takes longer and longer, up to 1.5 s."""
    disk = testbed.disks[victim]

    @contextmanager
    def slow(sync_ms: int) -> Iterator[None]:
        disk.memory.sync_ms = sync_ms
        try:
            yield
        finally:
            disk.repair()

    async with gradually(SYNC_MS, slow):
        yield


@asynccontextmanager
async def disk_hung(testbed: Testbed, victim: str, rng: random.Random) -> AsyncIterator[None]:
    """The next fsync does not return, and blocks the disk."""
    testbed.disks[victim].hang()
    try:
        yield
    finally:
        testbed.disks[victim].repair()


@asynccontextmanager
async def disk_nearly_full(
    testbed: Testbed, victim: str, rng: random.Random
) -> AsyncIterator[None]:
    """Between 4 and 50 MiB are free."""
    testbed.disks[victim].fill(leave_bytes=rng.choice(FREE_MIB) << 20)
    try:
        yield
    finally:
        testbed.disks[victim].repair()


@asynccontextmanager
async def link_slowing(testbed: Testbed, victim: str, rng: random.Random) -> AsyncIterator[None]:
    """Packets take longer and longer, up to 0.7 s each way."""

    def delayed(delay_ms: int) -> AbstractContextManager[None]:
        return impaired_links(testbed, victim, LinkConditions(loss=0, delay_s=delay_ms / 1000))

    async with gradually(DELAY_MS, delayed):
        yield


@asynccontextmanager
async def link_narrow(testbed: Testbed, victim: str, rng: random.Random) -> AsyncIterator[None]:
    """All connections of a node share 1 Mbit/s or less."""
    with impaired_links(testbed, victim, LinkConditions(loss=0, bits_per_s=rng.choice(BITS_PER_S))):
        yield


MINORITY_FAULTS: dict[str, Fault] = {
    "minority frozen": frozen,
    "minority disks slow": disk_slowing,
    "minority disks hung": disk_hung,
    "minority disks low": disk_nearly_full,
    "minority disks full": disk_full,
    "minority links slow": link_slowing,
    "minority links narrow": link_narrow,
}
STORAGE_FAULTS: dict[str, Fault] = {"all disks hung": disk_hung, "all disks slow": disk_slowing}
"""All nodes have these at the same time."""
NEED_DISKS = tuple(name for name in MINORITY_FAULTS | STORAGE_FAULTS if "disks" in name)
