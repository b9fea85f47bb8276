"""Assembles a running agent: state directory, control socket, witness and members.

Members share only the agent process, the witness and the connection to the coordinator. Each has
its own session, program, guardian and state directory.
"""

import asyncio
import logging
import os
import ssl
import sys
from contextlib import AsyncExitStack
from functools import partial
from typing import TYPE_CHECKING

from coord.agent import known_nodes
from coord.agent.config.load import AgentConfig, WatchdogMode
from coord.agent.config.member import MemberConfig
from coord.agent.config.missing_files import missing_file_error
from coord.agent.control_socket import ControlSocket
from coord.agent.databases.storage.disk_probe import wait_for_disks
from coord.agent.driver_registry import driver_class, open_driver
from coord.agent.member.managed import ManagedMember
from coord.agent.parent_client import ParentClient
from coord.agent.process import procfs
from coord.agent.process.cgroup import kill_leftovers, name_for
from coord.agent.process.guardian_client import GuardianClient
from coord.agent.process.state_lock import lock_state_directory
from coord.agent.role_port import answer_routers
from coord.agent.router import ManagedRouter
from coord.agent.sdk_program import SdkProgram
from coord.agent.settings import CheckKind, Run
from coord.agent.witness import registry
from coord.agent.witness.exit_report import build_exit_report
from coord.agent.witness.monitor import Witness
from coord.agent.witness.registry import MonitoredMember
from coord.agent.witness.reporter import Reporter
from coord.client.shared_connection import Multiplexer
from coord.errors import ConfigError, CoordError
from coord.system import SystemRandomSource, process_start_time, sleep
from coord.system.fatal_errors import escalate
from coord.system.file_calls import in_file_thread
from coord.system.host_clock import member_clock
from coord.system.logqueue import stderr
from coord.system.shortage import shortage_in
from coord.tls.openssl import https_context

if TYPE_CHECKING:
    from coord.agent.http.server import HttpServer

log = logging.getLogger("coord.agent")

EXIT_REPORT_COMMAND = (sys.executable, "-m", "coord.agent.last_word")
CLEANUP_ALLOWANCE_MS = 15_000
"""Added to the stop timeout when waiting for the previous guardian, which may still have to run its
cleanup command."""
REJOIN_DELAY_S = 10


def load_modules(config: AgentConfig) -> None:
    """Imports the optional modules that this configuration needs.

    Call it before the spare agent is forked. The spare may take over after an upgrade, when the
    files on disk belong to another version.
    """
    for member in config.members:
        if member.http:
            import coord.agent.http.server
        hooks = (member.hooks.on_promote, member.hooks.on_demote, member.hooks.on_standby)
        urls = [hook[0] for hook in hooks if hook and "://" in hook[0]]
        urls += [check.target[0] for check in member.checks if check.kind == CheckKind.HTTP]
        if urls:
            import aiohttp  # noqa: F401  Or the first start of the program would wait for it.

            # Reads the system's CAs. Any URL can redirect to HTTPS.
            https_context().wrap_bio(ssl.MemoryBIO(), ssl.MemoryBIO(), server_hostname="unused")
        if member.database is not None:
            driver_class(member.database)
        if member.backup is not None:
            import coord.agent.backups.scheduler  # noqa: F401


def wait_until_writable(config: AgentConfig) -> None:
    """Delays a reload until a stall is over, so that the running agent keeps the leases. It could
    not exit while a thread of it waits for a disk, and this one could not open its files."""
    databases = (member.database.data for member in config.members if member.database)
    wait_for_disks([config.state, *databases])
    # Only the running agent, which has the same parent, knows the databases' other volumes.
    for pid in procfs.children(os.getppid()):
        blocked = procfs.blocked_threads(pid)
        while blocked := blocked & procfs.blocked_threads(pid):
            sleep(0.02)


class AgentRuntime:
    """Runs all members of an agent."""

    def __init__(self, config: AgentConfig, parent: ParentClient, witness: Witness) -> None:
        self._config = config
        self._parent = parent
        self._witness = witness
        self._clock = member_clock(config.host_clock)
        self._connection = Multiplexer(
            endpoints=config.endpoints,
            tls=config.tls,
            token=config.token or None,
            discover=config.discover,
            clock=self._clock,
        )
        self._sdk_programs = {
            member.name: SdkProgram(member, config)
            for member in config.members
            if member.program.run == Run.SDK
        }
        self._members: dict[str, ManagedMember | SdkProgram] = {**self._sdk_programs}
        self._http: dict[str, HttpServer] = {}
        self._errors: dict[str, str] = {}
        self._routers = [ManagedRouter(settings, config) for settings in config.routers]

    async def run(self, stop: asyncio.Event) -> None:
        """Runs until `stop` is set or, without a router, all members have failed. Then raises the
        first failure, if any."""
        members = self._config.members
        names = [member.name for member in members if member.name not in self._sdk_programs]
        names += [program.guardian_name for program in self._sdk_programs.values()]
        names += [router.name for router in self._routers]
        self._parent.retain_guardians(names)
        routers = [asyncio.create_task(router.run(self._parent)) for router in self._routers]
        try:
            ended = await asyncio.gather(
                *(self._run_member(member, stop) for member in members), return_exceptions=True
            )
            failed = [member for member in ended if member is not None]
            if not members:
                await stop.wait()
            # An exit would end the routers too. A new agent tries the members again.
            while failed and routers and not stop.is_set():
                try:
                    await asyncio.wait_for(stop.wait(), REJOIN_DELAY_S)
                except TimeoutError:
                    self._parent.reload()
        finally:
            for router in routers:
                router.cancel()
        if failed:
            raise failed[0]

    def status(self) -> dict[str, object]:
        """The response to `coord-agent status`. A single member's fields are repeated at the top
        level."""
        members: list[dict[str, object]] = []
        for member in self._config.members:
            status = self._members[member.name].status() if member.name in self._members else {}
            if member.name in self._http:
                status["http"] = self._http[member.name].state
            identity = {"group": member.member.group, "member": member.member.id, "role": "none"}
            error = self._errors.get(member.name)
            # "trouble" is the released JSON key for a member's current problem.
            members.append({**identity, **status, **({"trouble": error} if error else {})})
        top: dict[str, object] = members[0] if len(members) == 1 else {}
        agent_fields = {
            "members": members,
            "cluster": str(self._config.discover.cluster.identity),
            "watched": len(self._witness),
            "agent": os.getpid(),
            "host_clock": self._clock.working_host_clock(),
            "refused": self._parent.refused,
            "log_dropped": stderr.queue.dropped,
        }
        if self._config.ambiguities:
            agent_fields["config_warning"] = self._config.ambiguities
        if self._routers:
            agent_fields["routers"] = "; ".join(router.status for router in self._routers)
        return {"role": "none", **top, **agent_fields}

    async def _run_member(self, settings: MemberConfig, stop: asyncio.Event) -> None:
        """Runs one member. Its failure does not affect the others."""
        try:
            if program := self._sdk_programs.get(settings.name):
                await program.run(self._parent, stop)
            else:
                await self._serve(settings, stop)
        except Exception as error:
            _exit_after_shortage(error)
            self._errors[settings.name] = str(error)
            if isinstance(error, CoordError):
                log.error("%s is no longer supervised: %s", settings.name, error.message)
            else:
                log.exception("unexpected exception: %s is no longer supervised", settings.name)
            raise

    async def _serve(self, settings: MemberConfig, stop: asyncio.Event) -> None:
        identity, clock = settings.member, self._clock
        await in_file_thread(partial(settings.state.mkdir, 0o700, parents=True, exist_ok=True))
        cgroup = name_for(settings.state)

        processes = GuardianClient(
            clock,
            lambda: self._parent.connect_guardian(
                settings.name,
                cgroup=cgroup,
                state=settings.state,
                exit_report_command=EXIT_REPORT_COMMAND,
            ),
            pauses=clock.pauses,
        )
        handoff = await processes.open()
        processes.warn_unless_memory_locked(settings.name)
        ports: list[asyncio.Task[None]] = []
        try:
            # The member also registers through the control socket and is given this registration,
            # which lasts until the guardian has reported the program's exit.
            holders = {
                pid: process_start_time(pid) or 0 for pid in (os.getpid(), processes.guardian)
            }
            secret = str(handoff.exit_report["ward"]["secret"]) if handoff else ""
            registration = self._witness.guard(identity.group, identity.id, holders, secret)
            processes.set_exit_report(build_exit_report(registration, self._config))
            async with open_driver(settings, processes, clock) as driver:
                managed = self._members[settings.name] = ManagedMember(
                    settings, driver, processes, handoff, connection=self._connection, clock=clock
                )
                answering = answer_routers(settings.name, identity.address, managed.condition)
                ports.append(asyncio.create_task(answering))
                if settings.http:
                    from coord.agent.http.server import HttpServer

                    http = self._http[settings.name] = HttpServer(settings.http, managed)
                    ports.append(asyncio.create_task(http.run()))
                await managed.run(stop)
            self._witness.forget(registration)
            processes.set_exit_report(None)
        except Exception as error:
            _exit_after_shortage(error)  # Before the guardian is told to stop the program.
            raise
        finally:
            for port in ports:
                port.cancel()
            processes.set_handoff(None)
            processes.close()


def _exit_after_shortage(error: Exception) -> None:
    """Such a failure is not the member's, and the next agent can take over its program."""
    if shortage_in(error):
        escalate(error)


async def run_agent(
    config: AgentConfig, stop: asyncio.Event, parent: ParentClient, lock: int | None
) -> None:
    """Runs an agent until `stop` is set. Raises CoordError.

    `lock` is the state directory's lock, if a previous agent has acquired it.
    """
    ended: set[str] = set()
    is_first = lock is None
    if lock is None:
        timeout_ms = max((member.program.stop_timeout_ms for member in config.members), default=0)
        lock = await lock_state_directory(
            config.state, timeout_ms + CLEANUP_ALLOWANCE_MS, os.getppid()
        )
        parent.hold_lock(lock)
        local = {f"{entry.group}/{entry.member}" for entry in registry.read(config.state)}
        for member in config.members:
            if member.name in local and await asyncio.to_thread(kill_leftovers, member.state):
                ended.add(member.name)
    async with AsyncExitStack() as stack:
        stack.callback(os.close, lock)
        known_nodes.restore(config.state, config.discover)
        saving = asyncio.create_task(known_nodes.keep_saved(config.state, config.discover))
        stack.callback(saving.cancel)
        reporter = Reporter(
            config.endpoints,
            tls=config.tls,
            token=config.token,
            discover=config.discover,
            state=config.state,
        )
        stack.push_async_callback(reporter.close)
        reporter.warm_up()
        reporting = asyncio.create_task(_report_exits(parent, reporter))
        stack.callback(reporting.cancel)
        witness = Witness(config.state, SystemRandomSource(), reporter.report)
        stack.callback(witness.close)
        witness.resume(ended)
        runtime = AgentRuntime(config, parent, witness)
        control_socket = ControlSocket(config.socket, witness, runtime.status, parent.reload)
        stack.push_async_callback(control_socket.close)
        await control_socket.open(required=is_first)  # A later agent has programs to take over.
        if not config.members and not config.routers:
            log.info("running as a witness only, on %s", config.socket)
        await runtime.run(stop)


async def _report_exits(parent: ParentClient, reporter: Reporter) -> None:
    """Sends the reports that earlier agents have kept, and reports programs of the previous agent
    that exited before they could be handed off."""
    await reporter.resume()
    while True:
        reporter.report(MonitoredMember(**await parent.exited_members.get()))


def select_watchdog(config: AgentConfig) -> str:
    """The watchdog device to use, or an empty string. Raises ConfigError."""
    if config.watchdog == WatchdogMode.OFF:
        return ""
    if os.access(config.watchdog_device, os.W_OK):
        return config.watchdog_device
    if config.watchdog == WatchdogMode.REQUIRED:
        error = ConfigError(
            f"a watchdog is required, but {config.watchdog_device} is missing or not writable; "
            f'load a driver (modprobe softdog), or set [watchdog] mode = "automatic"'
        )
        raise missing_file_error(config.state, error)
    log.info("no watchdog at %s: continuing without one", config.watchdog_device)
    return ""
