"""Ends a node's process soon after SIGTERM or SIGINT, whatever its threads are waiting for.

A hung disk can block the event loop, which then handles no signal. So a thread receives them.
Exiting at any moment is safe, because nothing is acknowledged before it is on disk.
"""

import asyncio
import logging
import os
import signal
import sys
import threading
from functools import partial

from coord.system.clock import sleep
from coord.system.threads import describe_stack, start_thread

log = logging.getLogger("coord.daemon")

SIGNALS = (signal.SIGTERM, signal.SIGINT)
TIMEOUT_S = 8.0
"""Less than systemd's unit and Docker wait before they send SIGKILL."""


def reserve_signals() -> None:
    """Call this before the process starts any thread, since threads inherit the mask."""
    signal.pthread_sigmask(signal.SIG_BLOCK, SIGNALS)


class StopDeadline:
    def __init__(self, stop: asyncio.Event, exit_code: int) -> None:
        """A signal sets `stop`. Raises NoThread."""
        self._exit_code = exit_code
        loop = asyncio.get_running_loop()
        self._thread = start_thread(partial(self._watch, loop, stop), "stop").ident or 0
        for number in SIGNALS:  # A library may have started a thread before `reserve_signals`.
            loop.add_signal_handler(number, self.begin, exit_code)

    def begin(self, exit_code: int) -> None:
        """Acts like a signal. `exit_code` applies if the time runs out."""
        self._exit_code = exit_code
        signal.pthread_kill(self._thread, signal.SIGTERM)

    def _watch(self, loop: asyncio.AbstractEventLoop, stop: asyncio.Event) -> None:
        signal.sigwait(SIGNALS)
        try:
            loop.call_soon_threadsafe(stop.set)
            sleep(TIMEOUT_S)
            log.critical(
                "the node did not stop in time, and exits now; does its disk hang?",
                extra={"threads": _describe_threads()},
            )
            logging.shutdown()
        finally:
            os._exit(self._exit_code)


def _describe_threads() -> str:
    stacks = (
        describe_stack(innermost)
        for thread, innermost in sys._current_frames().items()
        if thread != threading.get_ident()
    )
    return "; ".join(dict.fromkeys(stacks))
