"""The thread that works on the proxies' files, so that a stalled disk delays no route.

It is not one of the loop's own, which must stay free to connect to members by name.
"""

import asyncio
from collections.abc import Callable
from typing import Final, TypeVar, TypeVarTuple

from coord.system.thread_pool import ThreadPool

Result = TypeVar("Result")
Arguments = TypeVarTuple("Arguments")

_thread: Final = ThreadPool(1, "files")


async def in_file_thread(work: Callable[[*Arguments], Result], *arguments: *Arguments) -> Result:
    """Runs `work`, in order. A cancelled call never runs, or ends before the next."""
    return await asyncio.get_running_loop().run_in_executor(_thread, work, *arguments)
