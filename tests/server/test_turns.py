"""coord.server.member.outbox: thousands are written to, and the loop is never deaf for long."""

import asyncio
from functools import partial

from coord.server.member.outbox import AT_ONCE, WriteQueue


async def test_all_are_served_once_and_in_order_with_others_in_between() -> None:
    turns, served = WriteQueue(), list[int]()
    writes = [partial(served.append, number) for number in range(3 * AT_ONCE)]
    for write in writes * 2:
        turns.add(write)
    for turn in (1, 2, 3, 3):
        await asyncio.sleep(0)
        assert served == list(range(turn * AT_ONCE))


async def test_one_that_fails_keeps_nobody_waiting() -> None:
    asyncio.get_running_loop().set_exception_handler(lambda loop, context: None)
    turns, served = WriteQueue(), asyncio.Event()
    turns.add([].pop)
    turns.add(served.set)
    await asyncio.wait_for(served.wait(), 10)
