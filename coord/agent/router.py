"""Keeps a router of agent.toml running.

The router is a process under a guardian of its own. So it outlives a reload or a crash of the
agent, ends with the parent, and shares nothing with a member.
"""

import asyncio
import logging
import signal
import sys
from functools import partial
from pathlib import Path
from typing import Final

from coord.agent.config.load import AgentConfig
from coord.agent.parent_client import ParentClient
from coord.agent.process.cgroup import name_for
from coord.agent.process.exit_status import ExitStatus
from coord.agent.process.guardian import PROTECTED_VARIABLE
from coord.agent.process.guardian_client import GuardedProcess, GuardianClient
from coord.net.addresses import join_address
from coord.router.launch import Launch
from coord.router.settings import RouterSettings
from coord.system import SystemClock, hangs
from coord.system.file_calls import in_file_thread

log = logging.getLogger("coord.agent")

STOP_TIMEOUT_MS: Final = 14_000
"""Less than a new agent waits for the state directory's lock, which the guardian holds."""
RESTART_DELAYS_S: Final = (0, 1, 3, 10)
"""After consecutive early exits. The last value repeats."""
STABLE_S: Final = 10
HUNG_FACTOR: Final = 2
"""The router itself notices most hangs, and logs where it is. So it gets to act first."""


class ManagedRouter:
    def __init__(self, settings: RouterSettings, config: AgentConfig) -> None:
        self._settings = settings
        self.name = f"router on {join_address(settings.host, settings.port)}"
        """Also names its guardian. Unlike a member's name, it has no slash."""
        self._state = "starting"
        expected = config.discover.cluster.expected
        self._launch = Launch(
            settings=settings,
            endpoints=config.endpoints,
            tls=config.tls,
            token=config.token if isinstance(config.token, str) else "",
            token_file=config.token if isinstance(config.token, Path) else None,
            discover=config.discover.enabled,
            cluster=str(expected) if expected else "",
        )

    @property
    def status(self) -> str:
        """For `coord-agent status`."""
        return f"{self.name} for {self._settings.group}: {self._state}"

    async def run(self, parent: ParentClient) -> None:
        """Runs until it is cancelled. The guardian stops the router when the parent exits."""
        state = self._settings.state
        connect_guardian = partial(
            parent.connect_guardian,
            self.name,
            cgroup=name_for(state),
            state=state,
            exit_report_command=(),
        )
        while True:
            processes = GuardianClient(SystemClock(), connect_guardian)
            try:
                await self._supervise(processes)
            except Exception as error:  # It must not reach the members.
                self._state = f"not started: {error}"
                log.error("the %s is %s", self.name, self._state)
            finally:
                processes.close()
            await asyncio.sleep(RESTART_DELAYS_S[-1])

    async def _supervise(self, processes: GuardianClient) -> None:
        await in_file_thread(partial(self._settings.state.mkdir, mode=0o700, exist_ok=True))
        await in_file_thread(self._launch.write)
        handoff = await processes.open()
        processes.set_handoff({})
        process = handoff.main if handoff else None
        if process is not None:
            processes.send_signal(process, signal.SIGHUP)
        loop, exits = asyncio.get_running_loop(), 0
        while True:
            started_s, self._state = loop.time(), "running"
            result = await self._watch(process or self._start(processes), processes)
            process, self._state = None, f"restarting ({result}); see the log"
            log.warning("the %s has ended (%s), and is started again", self.name, result)
            exits = 0 if loop.time() - started_s > STABLE_S else exits
            await asyncio.sleep(RESTART_DELAYS_S[min(exits, len(RESTART_DELAYS_S) - 1)])
            exits += 1

    async def _watch(self, process: GuardedProcess, processes: GuardianClient) -> ExitStatus:
        """Waits for the router's end, and kills it if its main thread does not run any more. That
        of a healthy router wakes every second or so."""
        rule = None
        while not (await asyncio.wait([process.ended], timeout=hangs.SAMPLE_S))[0]:
            if rule is None and process.pid.done():
                rule = hangs.HangRule(process.pid.result(), process.pid.result())
            if rule and rule.sample(running_is_progress=True) >= HUNG_FACTOR:
                log.error("the %s hangs, and is killed", self.name)
                processes.send_signal(process, signal.SIGKILL)
                break
        return await asyncio.shield(process.ended)

    def _start(self, processes: GuardianClient) -> GuardedProcess:
        command = (sys.executable, "-m", "coord.router.main", str(self._settings.state))
        env = {PROTECTED_VARIABLE: "1"}
        return processes.run(command, env, main=True, stop=(signal.SIGTERM, STOP_TIMEOUT_MS))
