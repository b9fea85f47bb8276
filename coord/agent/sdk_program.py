"""Keeps a program running that joins its group itself, with an SDK (`run = "sdk"`).

The agent has no session for it and sets no kill deadline, because the SDK enforces the lease. The
program runs under a guardian, so it outlives a reload or a crash of the agent, and starts again
only when all of its earlier processes have exited, and their session has ended.
"""

import asyncio
import logging
import os
import sys
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, Final

from coord.agent import earlier_session
from coord.agent.config.load import AgentConfig
from coord.agent.config.member import MemberConfig
from coord.agent.parent_client import ParentClient
from coord.agent.process.cgroup import name_for
from coord.agent.process.guardian_client import GuardedProcess, GuardianClient
from coord.agent.settings import StopMode
from coord.client.transport.pool import ChannelPool
from coord.system import SystemClock, SystemRandomSource
from coord.system.file_calls import in_file_thread
from coord.system.files import write_atomically

log = logging.getLogger("coord.agent")

RESTART_DELAYS_S: Final = (0.2, 1, 3, 10)
"""The delays after consecutive early exits. The last repeats."""
STABLE_S: Final = 10
STARTED_FILE: Final = "started"
"""In the program's state directory, from the agent's start until it has stopped the program."""


class SdkProgram:
    def __init__(self, settings: MemberConfig, config: AgentConfig) -> None:
        self._settings = settings
        self._config = config
        self.guardian_name = f"program {settings.member.group} {settings.member.id}"
        """The guardian's name; not the member's, so changing `run` takes over no program."""
        cluster = str(config.discover.cluster.expected)
        self._environment = _environment(settings, cluster, config.host_clock)
        self._process: GuardedProcess | None = None
        self._exits = 0
        """The exits since it last ran for STABLE_S."""
        self._last_exit = ""
        self._delay_reason = ""
        """Why the next start has to wait, if it does."""
        self._was_interrupted = False
        """This agent found STARTED_FILE but no program, and has not started one yet."""

    def status(self) -> dict[str, object]:
        """The fields of `coord-agent status`. `coordctl deploy` reads `exits` and `trouble`."""
        ended = f"the program has ended: {self._last_exit}" if self._exits else ""
        return {
            "role": "unknown",
            "program": "running" if self._process else "stopped",
            "exits": self._exits,
            "trouble": "; ".join(filter(None, (ended, self._delay_reason))),
        }

    async def run(self, parent: ParentClient, stop: asyncio.Event) -> None:
        """Keeps the program running until `stop`, and awaits its end."""
        # After a reload that changes `run`, the former guardian removes the member's own cgroup.
        state = self._settings.state / "sdk"
        started = state / STARTED_FILE
        for folder in (state.parent, state):
            await in_file_thread(partial(folder.mkdir, 0o700, parents=True, exist_ok=True))
        connect_guardian = partial(
            parent.connect_guardian,
            self.guardian_name,
            cgroup=name_for(state),
            state=state,
            exit_report_command=(),
        )
        processes = GuardianClient(SystemClock(), connect_guardian)
        handoff = await processes.open()
        self._process = handoff.main if handoff else None
        self._was_interrupted = not self._process and await in_file_thread(started.exists)
        with suppress(OSError):  # A full disk must not keep the program from starting.
            await in_file_thread(write_atomically, started, b"")
        stopping = asyncio.create_task(stop.wait())
        try:
            processes.set_handoff({})
            while not stopping.done():
                await self._run_once(processes, stopping)
            if self._process:
                log.info("stopping the program")
                processes.stop(self._process)
                await self._process.ended
                with suppress(OSError):
                    await in_file_thread(started.unlink)
        finally:
            stopping.cancel()
            processes.set_handoff(None)
            processes.close()

    async def _run_once(self, processes: GuardianClient, stopping: asyncio.Future[Any]) -> None:
        if self._process is None:
            await self._await_earlier_session(stopping)
            if stopping.done():
                return
            self._was_interrupted = False
        process = self._process = self._process or self._start(processes)
        either: list[asyncio.Future[Any]] = [process.ended, stopping]
        wait = partial(asyncio.wait, either, return_when=asyncio.FIRST_COMPLETED)
        if not (await wait(timeout=STABLE_S))[0]:
            self._exits = 0
            await wait()
        if stopping.done():
            return
        delay_s = RESTART_DELAYS_S[min(self._exits, len(RESTART_DELAYS_S) - 1)]
        self._process, self._last_exit = None, process.ended.result().text
        self._exits += 1
        log.warning("the program has ended (%s), and restarts in %g s", self._last_exit, delay_s)
        await asyncio.wait([stopping], timeout=delay_s)

    async def _await_earlier_session(self, stopping: asyncio.Future[Any]) -> None:
        config, member = self._config, self._settings.member
        pool = ChannelPool(
            config.endpoints,
            tls=config.tls,
            token=config.token or None,
            clock=SystemClock(),
            rng=SystemRandomSource(),
            discover=config.discover,
        )
        waiting = asyncio.create_task(
            earlier_session.wait_until_ended(
                pool,
                member.group,
                member.id,
                member.address,
                self._note_delay,
                was_interrupted=self._was_interrupted,
            )
        )
        try:
            await asyncio.wait([waiting, stopping], return_when=asyncio.FIRST_COMPLETED)
            if waiting.done():
                waiting.result()
        finally:
            waiting.cancel()
            self._delay_reason = ""
            await pool.close()

    def _note_delay(self, reason: str) -> None:
        if reason != self._delay_reason:
            log.warning("%s", reason)
        self._delay_reason = reason

    def _start(self, processes: GuardianClient) -> GuardedProcess:
        program = self._settings.program
        log.info("starting the program, which is to join as %s", self._settings.name)
        return processes.run(
            program.command,
            self._environment,
            main=True,
            stop=(program.stop_signal, program.stop_timeout_ms),
            tree=True,
            ordered=program.stop_mode == StopMode.MAIN,
        )


def _environment(settings: MemberConfig, cluster: str, host_clock: str) -> dict[str, str]:
    """Its variables, without COORD_WITNESS, which is safe only if it registers its children."""
    member, tls = settings.member, settings.member.tls
    optional = {
        "COORD_CLUSTER": cluster,
        "COORD_CA": tls and tls.ca,
        "COORD_CERT": tls and tls.cert,
        "COORD_KEY": tls and tls.key,
        "COORD_TOKEN": member.token,
        "COORD_HOST_CLOCK": host_clock,
    }
    path = os.get_exec_path()
    if not os.environ.get("COORD_OWN_PYTHON"):  # `deploy` sets it for a service's own environment.
        path.insert(0, str(Path(sys.executable).parent))  # So that `python3` has the SDK.
    return {
        "COORD_GROUP": member.group,
        "COORD_MEMBER": member.id,
        "COORD_ADDRESS": member.address,
        "COORD_ENDPOINTS": ",".join(member.endpoints),
        **{name: str(value) for name, value in optional.items() if value},
        "PATH": os.pathsep.join(path),
        "PYTHONUNBUFFERED": os.environ.get("PYTHONUNBUFFERED", "1"),
    }
