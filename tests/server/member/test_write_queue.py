"""The write queue wakes thousands of streams without blocking the event loop for long."""

import asyncio
from functools import partial

from coord.server.member.outbox import WRITE_BATCH, WriteQueue


async def test_callbacks_run_once_in_order_and_in_batches() -> None:
    queue, served = WriteQueue(), list[int]()
    writes = [partial(served.append, number) for number in range(3 * WRITE_BATCH)]
    for write in writes * 2:
        queue.add(write)
    for batch in (1, 2, 3, 3):
        await asyncio.sleep(0)
        assert served == list(range(batch * WRITE_BATCH))


async def test_a_failing_callback_does_not_block_the_others() -> None:
    asyncio.get_running_loop().set_exception_handler(lambda loop, context: None)
    queue, served = WriteQueue(), asyncio.Event()
    queue.add([].pop)
    queue.add(served.set)
    await asyncio.wait_for(served.wait(), 10)
