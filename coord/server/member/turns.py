"""Connections take turns at being written to, and the other nodes are heard in between.

After a moment without a leader, one entry acknowledges the heartbeats of thousands of connections.
Writing to all of them in one go takes longer than an election timeout: the next leader would fall
over it, and leave even more to the one after him.
"""

import asyncio
from collections import OrderedDict
from collections.abc import Callable
from typing import Final

AT_ONCE: Final = 100
"""Connections in one turn of the loop: about 10 ms."""


class Turns:
    """First come, first served. Nobody stands in line twice: it is as long as there are streams."""

    def __init__(self) -> None:
        self._line: OrderedDict[Callable[[], None], None] = OrderedDict()
        self._due = False

    def add(self, write: Callable[[], None]) -> None:
        self._line[write] = None
        self._go_on()

    def _go_on(self) -> None:
        if self._line and not self._due:
            self._due = True
            asyncio.get_running_loop().call_soon(self._serve)

    def _serve(self) -> None:
        try:
            for _ in range(min(AT_ONCE, len(self._line))):
                write = self._line.popitem(last=False)[0]
                write()
        finally:  # One that fails keeps nobody waiting.
            self._due = False
            self._go_on()
