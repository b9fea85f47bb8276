"""Ends the process if application code blocks the event loop and does not return.

A blocked loop runs no timers, so a thread checks the calls. It counts its own checks instead of
reading a clock, so a pause of the whole process does not count.
"""

import _thread
import os
import sys
import threading
import traceback
from contextlib import suppress
from dataclasses import dataclass, field
from typing import NoReturn

from coord.client.calls import Call
from coord.logqueue import sdk_logger, sdk_queue, stderr

log = sdk_logger("coord.client.callbacks")

CHECK_MS = 500
BLOCKED_MAX_MS = 15_000
"""How long a call may block the event loop beyond the lease."""
EXIT_STATUS = 70
"""EX_SOFTWARE in sysexits.h."""


def end_process(reason: str) -> NoReturn:
    """Exits without cleanup, which would wait for the code that is stuck."""
    try:
        log.critical(
            "%s; ending the process with status %d, because it may still be working as primary "
            "(to wait instead, pass end_stuck_callbacks=False)",
            reason,
            EXIT_STATUS,
        )
        for queue in (sdk_queue, stderr.queue):
            queue.flush()
    finally:
        os._exit(EXIT_STATUS)


@dataclass(slots=True)
class _Probe:
    answered: threading.Event = field(default_factory=threading.Event)
    waited_ms: int = 0
    logged: bool = False


class Watchdog:
    """Use the instance `watchdog`. Its thread starts with the first call."""

    def __init__(self) -> None:
        self._reset()
        if hasattr(os, "register_at_fork"):
            os.register_at_fork(after_in_child=self._reset)

    def _reset(self) -> None:
        self._lease_ms: dict[Call, int] = {}
        self._started = threading.Lock()

    def watch(self, call: Call, lease_ms: int) -> None:
        self._lease_ms[call] = lease_ms
        if self._started.acquire(blocking=False):
            try:
                _thread.start_new_thread(self._run, ())  # Unlike Thread.start(), it never waits.
            except (RuntimeError, MemoryError):  # The next call tries again.
                self._started.release()

    def forget(self, call: Call) -> None:
        self._lease_ms.pop(call, None)

    def _run(self) -> None:
        probes: dict[Call, _Probe] = {}
        never_set = threading.Event()
        while not never_set.wait(CHECK_MS / 1000):
            probes = {
                call: _check(call, lease_ms, probes.get(call))
                for call, lease_ms in self._lease_ms.copy().items()
                if call.executing
            }


def _check(call: Call, lease_ms: int, probe: _Probe | None) -> _Probe:
    if probe is None or probe.answered.is_set():
        probe = _Probe()
        with suppress(RuntimeError):  # The loop has just been closed.
            call.loop.call_soon_threadsafe(probe.answered.set)
        return probe
    probe.waited_ms += CHECK_MS
    blocked = f"{call.name} has blocked the event loop for {probe.waited_ms} ms"
    if probe.waited_ms >= lease_ms + BLOCKED_MAX_MS:
        end_process(blocked)
    if probe.waited_ms >= lease_ms and not probe.logged:
        probe.logged = True
        frame = sys._current_frames().get(call.thread)
        log.error(
            "%s, so the lease has ended; move blocking code to a thread, or use coord.sync:\n%s",
            blocked,
            "".join(traceback.format_stack(frame, limit=8)).rstrip(),
        )
    return probe


watchdog = Watchdog()
