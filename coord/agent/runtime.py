"""Puts an agent together: its folder, its socket, and its members, each with its guardian.

Members share the stream to the coordinator, the witness and the process, and nothing else: each has
its own session, program, guardian and folder.
"""

import asyncio
import logging
import os
import sys
from contextlib import AsyncExitStack
from typing import TYPE_CHECKING

from coord.agent.config.load import AgentConfig, WatchdogMode
from coord.agent.config.member import MemberConfig
from coord.agent.control_socket import ControlSocket
from coord.agent.drivers.registry import create_driver, driver_class
from coord.agent.member import ManagedMember
from coord.agent.process.cgroup import left_empty, name_for
from coord.agent.process.guardian_client import GuardianClient
from coord.agent.process.parent_client import ParentClient
from coord.agent.process.state_lock import lock_state_directory
from coord.agent.witness import registry as wards
from coord.agent.witness.exit_report import build_exit_report
from coord.agent.witness.monitor import Witness
from coord.agent.witness.registry import MonitoredMember
from coord.agent.witness.reporter import Reporter
from coord.client.shared_connection import SharedConnection
from coord.errors import ConfigError, CoordError
from coord.logqueue import stderr
from coord.system import SystemClock, SystemRandomSource, process_start_time

if TYPE_CHECKING:
    from coord.agent.health.http_server import HttpServer

log = logging.getLogger("coord.agent")

LAST_WORD = (sys.executable, "-m", "coord.agent.last_word")
LEFTOVER_MS = 15_000
"""More than a program's stop timeout: the last guardian may still take authority away."""


def load_modules(plan: AgentConfig) -> None:
    """Imports the optional modules that this configuration needs.

    Call it before the spare agent is forked. The spare may take over after an upgrade, when the
    files on disk belong to another version.
    """
    for member in plan.members:
        if member.http:
            import coord.agent.health.http_server  # noqa: F401
        if member.database is not None:
            driver_class(member.database)


class AgentRuntime:
    """An agent's members, from `run` until it returns."""

    def __init__(self, plan: AgentConfig, parent: ParentClient, witness: Witness) -> None:
        self._plan = plan
        self._parent = parent
        self._witness = witness
        self._clock = SystemClock()
        self._company = SharedConnection(
            endpoints=plan.endpoints, tls=plan.tls, token=plan.token or None, clock=self._clock
        )
        self._agents: dict[str, ManagedMember] = {}
        self._http: dict[str, HttpServer] = {}
        self._troubles: dict[str, str] = {}

    async def run(self, stop: asyncio.Event) -> None:
        """Until `stop` is set, or no member can go on. Raises CoordError if none could, ever."""
        members = self._plan.members
        self._parent.only([one.name for one in members])
        ended = await asyncio.gather(
            *(self._keep(one, stop) for one in members), return_exceptions=True
        )
        if failed := [one for one in ended if one is not None]:
            raise failed[0]

    def status(self) -> dict[str, object]:
        """For `coord-agent status`. Of an only member the facts stand at the top, too."""
        members: list[dict[str, object]] = []
        for one in self._plan.members:
            known = self._agents[one.name].status() if one.name in self._agents else {}
            if one.name in self._http:
                known["http"] = self._http[one.name].state
            named = {"group": one.member.group, "member": one.member.id, "role": "none"}
            trouble = self._troubles.get(one.name)
            members.append({**named, **known, **({"trouble": trouble} if trouble else {})})
        top: dict[str, object] = members[0] if len(members) == 1 else {}
        facts = {
            "members": members,
            "watched": len(self._witness),
            "agent": os.getpid(),
            "refused": self._parent.refused,
            "log_dropped": stderr.queue.dropped,
        }
        return {"role": "none", **top, **facts}

    async def _keep(self, settings: MemberConfig, stop: asyncio.Event) -> None:
        """One member. Whatever becomes of it, the others go on."""
        try:
            await self._serve(settings, stop)
        except Exception as error:
            self._troubles[settings.name] = str(error)
            if isinstance(error, CoordError):
                log.error("%s is not kept any more: %s", settings.name, error.message)
            else:
                log.exception("a defect: %s is not kept any more", settings.name)
            raise

    async def _serve(self, settings: MemberConfig, stop: asyncio.Event) -> None:
        identity, clock = settings.member, self._clock
        settings.state.mkdir(mode=0o700, parents=True, exist_ok=True)
        cgroup = name_for(settings.state)

        processes = GuardianClient(
            clock,
            lambda: self._parent.guardian(
                settings.name, cgroup=cgroup, state=settings.state, last_word=LAST_WORD
            ),
        )
        held = await processes.open()
        serving = None
        try:
            # The member's own registration, which comes through the socket, finds this one: it
            # lasts until the guardian says that the program has ended, too.
            holders = {
                pid: process_start_time(pid) or 0 for pid in (os.getpid(), processes.guardian)
            }
            secret = str(held.exit_report["ward"]["secret"]) if held else ""
            own = self._witness.guard(identity.group, identity.id, holders, secret)
            processes.set_exit_report(build_exit_report(own, self._plan))
            role = create_driver(settings, processes)
            agent = self._agents[settings.name] = ManagedMember(
                settings, role, processes, held, company=self._company, clock=clock
            )
            if settings.http:
                from coord.agent.health.http_server import HttpServer

                http = self._http[settings.name] = HttpServer(settings.http, agent)
                serving = asyncio.create_task(http.run())
            await agent.run(stop)
            self._witness.forget(own)
            processes.set_exit_report(None)
        finally:
            if serving is not None:
                serving.cancel()
            processes.set_handoff(None)
            processes.close()


async def keep(
    plan: AgentConfig, stop: asyncio.Event, parent: ParentClient, lock: int | None
) -> None:
    """Runs an agent until `stop` is set. `lock`: of its folder, from the last agent. Raises
    CoordError."""
    ended: set[str] = set()
    if lock is None:
        timeout_ms = max((one.program.stop_timeout_ms for one in plan.members), default=0)
        lock = await lock_state_directory(plan.state, timeout_ms + LEFTOVER_MS, os.getppid())
        parent.keep(lock)
        local = {f"{ward.group}/{ward.member}" for ward in wards.read(plan.state)}
        for one in plan.members:
            if one.name in local and await asyncio.to_thread(left_empty, one.state):
                ended.add(one.name)
    async with AsyncExitStack() as ending:
        ending.callback(os.close, lock)
        reporter = Reporter(plan.endpoints, tls=plan.tls, token=plan.token)
        ending.push_async_callback(reporter.close)
        reporter.warm_up()
        telling = asyncio.create_task(_tell_of_others(parent, reporter))
        ending.callback(telling.cancel)
        witness = Witness(plan.state, SystemRandomSource(), reporter.report)
        ending.callback(witness.close)
        witness.resume(ended)
        keeper = AgentRuntime(plan, parent, witness)
        desk = ControlSocket(plan.socket, witness, keeper.status, parent.reload)
        ending.push_async_callback(desk.close)
        await desk.open()
        if not plan.members:
            log.info("watching over the members that name %s", plan.socket)
            await stop.wait()
            return
        await keeper.run(stop)


async def _tell_of_others(parent: ParentClient, reporter: Reporter) -> None:
    """Of the last agent's programs, which could not be gone on with."""
    while True:
        reporter.report(MonitoredMember(**await parent.ended.get()))


def watchdog_of(plan: AgentConfig) -> str:
    """The device to use, or nothing."""
    if plan.watchdog == WatchdogMode.OFF:
        return ""
    if os.access(plan.watchdog_device, os.W_OK):
        return plan.watchdog_device
    if plan.watchdog == WatchdogMode.REQUIRED:
        raise ConfigError(
            f"a watchdog is required, but {plan.watchdog_device} is not there or not writable; "
            f'load a driver (modprobe softdog), or set [watchdog] mode = "automatic"'
        )
    log.info("there is no watchdog at %s: going on without", plan.watchdog_device)
    return ""
