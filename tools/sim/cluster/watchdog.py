"""The SDK's watchdog thread, as timers of the simulated process. The rules are the real ones."""

from collections.abc import Callable
from typing import NoReturn

from coord.client.callbacks.watchdog import Watched
from tools.sim.env.kernel import Handle, Killed, current


class SimWatchdog:
    """Replaces `watchdog.watchdog` for all processes of a run."""

    def __init__(self) -> None:
        self._timers: dict[Watched, Handle] = {}

    def watch(self, watched: Watched) -> None:
        self._check_after(0, watched)

    def forget(self, watched: Watched) -> None:
        if (timer := self._timers.pop(watched, None)) is not None:
            timer.cancel()

    def _check_after(self, wait_ms: int, watched: Watched) -> None:
        self.forget(watched)
        self._timers[watched] = current().call_later(wait_ms / 1000, self._check, watched, wait_ms)

    def _check(self, watched: Watched, waited_ms: int) -> None:
        if (wait_ms := watched.check(waited_ms)) is not None:
            self._check_after(wait_ms, watched)


def end_process(reason: str, log_ms: int, report: Callable[[], object]) -> NoReturn:
    """Replaces `watchdog.end_process`."""
    current().on_forced_exit(reason)
    current().kill()
    raise Killed
