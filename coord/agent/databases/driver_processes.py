"""Lets a driver in its own thread run processes under the member's guardian."""

import asyncio
import itertools
import signal
from collections.abc import Callable, Mapping, Sequence

from coord.agent.process.exit_status import ExitStatus
from coord.agent.process.guardian_client import GuardedProcess, GuardianClient


class DriverProcesses:
    """`Processes` for a driver's thread. Create it in the agent's loop, which orders requests."""

    def __init__(self, guardian: GuardianClient) -> None:
        self._guardian = guardian
        self._agent_loop = asyncio.get_running_loop()
        self._names = itertools.count()
        self._running: dict[int, GuardedProcess] = {}
        """The guardian's processes, by the driver's names. Only the agent's loop uses it."""

    def run(
        self,
        argv: Sequence[str],
        env: Mapping[str, str],
        *,
        stop: tuple[int, int] = (signal.SIGKILL, 0),
    ) -> GuardedProcess:
        process, loop = GuardedProcess(next(self._names)), asyncio.get_running_loop()

        def start() -> None:
            self._running[process.name] = self._guardian.run(argv, env, stop=stop)
            self._running[process.name].ended.add_done_callback(ended)

        def ended(status: asyncio.Future[ExitStatus]) -> None:
            del self._running[process.name]
            loop.call_soon_threadsafe(process.ended.set_result, status.result())

        self._agent_loop.call_soon_threadsafe(start)
        return process

    def stop(self, process: GuardedProcess) -> None:
        self._request(process, self._guardian.stop)

    def send_signal(self, process: GuardedProcess, number: int) -> None:
        self._request(process, lambda running: self._guardian.send_signal(running, number))

    def _request(self, process: GuardedProcess, send: Callable[[GuardedProcess], None]) -> None:
        def request() -> None:
            if running := self._running.get(process.name):
                send(running)

        self._agent_loop.call_soon_threadsafe(request)
