"""Clocks that advance only when a test sets them, or waits."""

import asyncio
import selectors
from functools import wraps


class Clock:
    now_s = 0.0

    def engine_s(self):
        return self.now_s


class SharedClock:
    def __init__(self) -> None:
        self.ms = 0.0

    def node_ms(self) -> int:
        return int(self.ms)

    member_ms = node_ms

    def engine_s(self) -> float:
        return self.ms / 1000

    def wall_ms(self) -> int:
        return 1_700_000_000_000 + int(self.ms)


class SkippingLoop(asyncio.SelectorEventLoop):
    """Skips to its next timer, and makes blocking calls itself."""

    def __init__(self):
        self.now_s, selector = 0.0, selectors.SelectSelector()
        selector.select = self.skip
        super().__init__(selector)

    def skip(self, seconds):
        self.now_s += seconds
        return []

    def time(self):
        return self.now_s

    async def run_in_executor(self, _, function, *arguments):
        return function(*arguments)


def simulated(test):
    """Runs an async test in a `SkippingLoop`."""

    @wraps(test)
    def run(**arguments):
        with asyncio.Runner(loop_factory=SkippingLoop) as runner:
            runner.run(test(**arguments))

    return run
