"""Connects the real client and agent to the simulated kernel while events run.

`bind_to_simulator` lists every name that is replaced. All other code of these modules runs
unchanged.
"""

import asyncio
import logging
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import asdict
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from coord.agent.member import handoff, managed, polling, program, tasks
from coord.agent.member import session as agent_session
from coord.agent.process import deadline, guardian_client, jobs, procfs
from coord.agent.witness import monitor, registry
from coord.client.callbacks import calls, exit_time, overdue, sequencer
from coord.client.interruptions import pauses as client_pauses
from coord.client.interruptions import stalls
from coord.client.member import failsafe_runner, joining, releases, runner, session, work
from coord.client.member.registration import Registration
from coord.client.runtime import timers
from coord.client.transport import endpoints, hedging, pool, survey
from coord.core import pauses
from coord.engine.storage import journal
from coord.errors import CoordError
from coord.node.leader import rollback_check
from coord.system import host_clock
from tools.sim.cluster.watchdog import SimWatchdog, end_process
from tools.sim.env.kernel import START_TIME, TOKEN, current
from tools.sim.patches import Patches

INTERVALS = (
    (joining, "OPEN_TIMEOUT_MS"),
    (joining, "RESUME_TIMEOUT_MS"),
    (joining, "REOPEN_MS"),
    *((overdue, f"{name}_MS") for name in ("CHECK", "IDLE", "CANCEL_TIMEOUT")),
    *((exit_time, f"{name}_MS") for name in ("LEAD", "REACTION_MAX", "GAP_USUAL", "GAP_MAX")),
    (releases, "CLOSE_TIMEOUT_MS"),
    (failsafe_runner, "REOPEN_S"),
    (failsafe_runner, "CLAIM_S"),
    (endpoints, "PREFERRED_RETRY_MS"),
    (hedging, "EXPIRED_PAUSE_MS"),
    (rollback_check, "RECONNECT_MS"),
    (pool, "SURVEY_PAUSE_MS"),
    (survey, "STRAGGLERS_S"),
    (hedging, "SPARE_IDLE_MS"),
    (agent_session, "JOIN_RETRY_S"),
    (guardian_client, "POLL_S"),
    (deadline, "POLL_MAX_MS"),
    (timers, "POLL_MS"),
    (jobs, "INTERRUPTED_MS"),
    *((host_clock, f"{name}_NS") for name in ("FAST", "SLOW", "FAILING", "LATE_TICK", "RENEW")),
    (host_clock, "UNKNOWN_LEFT_MS"),
    *((pauses, f"{name}_NS") for name in ("READ_EVERY", "JUMP", "LONG_PAUSE", "TOLERANCE")),
)
"""Multiplied by `Options.time_scale`, like leases and election timeouts."""


class SimLog:
    """Replaces a module's logger. A blocked log stalls the caller, except with `sdk_logger`.

    That is worse than in the real agent, whose handler queues lines. Safety must not depend on it.
    """

    def __init__(self, real: logging.Logger) -> None:
        self._queued = bool(real.filters)

    def __getattr__(self, level: str) -> Callable[..., None]:
        return lambda *args, **kwargs: None if self._queued else current().kernel.write_log()

    def exception(self, message: str, *args: object) -> None:
        """The product logs a callback's exception and continues. Here it is a violation."""
        raise


class SimRegistration(Registration):
    """Keeps the state file on the simulated disk."""

    def _read(self, path: Path) -> str:
        if not (text := current().kernel.read(TOKEN)):
            raise FileNotFoundError(path)
        return str(text)

    def _write(self, path: Path, text: str) -> None:
        with suppress(OSError):
            current().kernel.write(TOKEN, text)


def _agent_session(request: Any, host: Any, options: Any) -> session.MemberSession:
    """A `SimAgent` passes itself in place of the agent's connector."""
    built: session.MemberSession = host.session(request, options)
    return built


async def _register(socket: str, group: str, member: str) -> str:
    caller = current()
    if caller.kernel.witness is None:
        return ""
    process, real = caller.kernel.witness

    def serve() -> None:
        with suppress(CoordError):
            caller.witness_id = real.register(group, member, {caller.pid: START_TIME})

    process.call_soon(serve)
    await asyncio.sleep(0.001)
    return caller.witness_id


async def _observe(nodes: pool.ChannelPool, group: str, member: str) -> None:
    """Simulated nodes serve only session streams."""


def _read_registry(folder: Path) -> list[registry.MonitoredMember]:
    kernel = current().kernel
    stored = kernel.read(registry.FILE)
    return registry.trusted(stored, kernel.boot_identity) if stored else []


def _write_registry(folder: Path, members: list[registry.MonitoredMember]) -> None:
    kernel = current().kernel
    # "wards" is the file's key for the monitored members.
    kernel.write(
        registry.FILE, {**kernel.boot_identity, "wards": [asdict(member) for member in members]}
    )


async def _open_connection(sock: Any, limit: int) -> tuple[asyncio.StreamReader, Any]:
    return sock.reader, sock


_OS = SimpleNamespace(getpid=lambda: current().pid, close=lambda _: None, strerror=str)
_ASYNCIO = SimpleNamespace(**vars(asyncio) | {"open_connection": _open_connection})


@contextmanager
def bind_to_simulator(time_scale: float) -> Iterator[None]:
    patches = Patches()
    try:
        patches.replace(session, "Registration", SimRegistration)
        patches.replace(session, "register", _register)
        patches.replace(agent_session, "MemberSession", _agent_session)
        patches.replace(overdue, "watchdog", SimWatchdog())
        patches.replace(overdue, "end_process", end_process)
        patches.replace(overdue, "hurry", lambda: None)
        patches.replace(joining, "observe", _observe)
        patches.replace(guardian_client, "asyncio", _ASYNCIO)
        patches.replace(guardian_client, "steady_ns", lambda: current().clock.steady_ns())
        patches.replace(registry, "read", _read_registry)
        patches.replace(registry, "write", _write_registry)
        patches.replace(procfs, "pidfd_open", lambda pid: current().kernel.pidfd_open(pid))
        patches.replace(
            procfs, "process_start_time", lambda pid: current().kernel.start_time_of(pid)
        )
        patches.replace(procfs, "_exited", lambda pid: pid not in current().kernel.processes)
        patches.replace(procfs, "_check_namespace", lambda: None)
        for module in (handoff, procfs, monitor):
            patches.replace(module, "os", _OS)
        for module in (
            runner,
            joining,
            overdue,
            work,
            failsafe_runner,
            sequencer,
            calls,
            managed,
            agent_session,
            polling,
            program,
            tasks,
            guardian_client,
            monitor,
            timers,
            stalls,
            client_pauses,
        ):
            patches.replace(module, "log", SimLog(module.log))
        patches.replace(
            endpoints, "BACKOFF_MS", tuple(ms * time_scale for ms in endpoints.BACKOFF_MS)
        )
        patches.replace(journal.log, "disabled", True)
        patches.replace(pool, "log", SimLog(pool.log))
        for module, name in INTERVALS:
            interval = getattr(module, name)
            patches.replace(module, name, type(interval)(interval * time_scale))
        yield
    finally:
        patches.undo()
