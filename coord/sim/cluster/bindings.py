"""Connects the real client and agent to the simulated kernel while the world runs.

`bound` lists every name that is replaced. All other code of these modules runs unchanged.
"""

import asyncio
import logging
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import asdict
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from coord.agent import member as agent
from coord.agent.process import deadline, procfs
from coord.agent.process import guardian_client as processes
from coord.agent.witness import monitor as witness
from coord.agent.witness import registry as wards
from coord.client import aio, callbacks, driver, endpoints, stream
from coord.client.registration import Registration
from coord.errors import CoordError
from coord.sim.env.kernel import BIRTH, TOKEN
from coord.sim.env.loop import current
from coord.sim.mutants.patches import Patches

INTERVALS = (
    (driver, "OPEN_TIMEOUT_MS"),
    (driver, "RESUME_TIMEOUT_MS"),
    (driver, "REOPEN_MS"),
    (driver, "CLOSE_TIMEOUT_MS"),
    (endpoints, "PREFERRED_RETRY_MS"),
    (stream, "SPARE_IDLE_MS"),
    (agent, "JOIN_RETRY_S"),
    (processes, "POLL_S"),
    (deadline, "POLL_MAX_MS"),
)
"""Stretched by the run's pace, like leases and elections."""


class SimLog:
    """Replaces a module's logger. A blocked log stalls the caller, except with `sdk_logger`.

    That is worse than in the real agent, whose handler queues lines. Safety must not depend on it.
    """

    def __init__(self, real: logging.Logger) -> None:
        self._queued = bool(real.filters)

    def __getattr__(self, level: str) -> Callable[..., None]:
        return lambda *args, **named: None if self._queued else current().kernel.write_log()

    def exception(self, message: str, *args: object) -> None:
        """The product logs a callback's exception and continues. Here it is a finding."""
        raise


class SimRegistration(Registration):
    """Keeps the resume token on the simulated disk."""

    def _read_token(self) -> bytes:
        return (self._file and current().kernel.read(TOKEN)) or b""

    def _write_token(self, resume_token: bytes) -> None:
        with suppress(OSError):
            current().kernel.write(TOKEN, resume_token)


async def _register(socket: str, group: str, member: str) -> str:
    caller = current()
    if caller.kernel.witness is None:
        return ""
    process, real = caller.kernel.witness

    def serve() -> None:
        with suppress(CoordError):
            caller.witness_id = real.register(group, member, {caller.pid: BIRTH})

    process.call_soon(serve)
    await asyncio.sleep(0.001)
    return caller.witness_id


def _read_wards(folder: Path) -> list[wards.MonitoredMember]:
    kernel = current().kernel
    stored = kernel.read(wards.FILE)
    return wards.trusted(stored, kernel.place, procfs.alive) if stored else []


def _write_wards(folder: Path, watched: list[wards.MonitoredMember]) -> None:
    kernel = current().kernel
    kernel.write(wards.FILE, {**kernel.place, "wards": [asdict(ward) for ward in watched]})


async def _open_connection(sock: Any, limit: int) -> tuple[asyncio.StreamReader, Any]:
    return sock.reader, sock


_OS = SimpleNamespace(getpid=lambda: current().pid, close=lambda _: None, strerror=str)
_ASYNCIO = SimpleNamespace(**vars(asyncio) | {"open_connection": _open_connection})


@contextmanager
def bound(pace: float) -> Iterator[None]:
    patches = Patches()
    try:
        patches.put(aio, "Registration", SimRegistration)
        patches.put(aio, "register", _register)
        patches.put(processes, "asyncio", _ASYNCIO)
        patches.put(processes, "steady_ns", lambda: current().clock.steady_ns())
        patches.put(wards, "read", _read_wards)
        patches.put(wards, "write", _write_wards)
        patches.put(procfs, "_pidfd_open", lambda pid: current().kernel.pidfd_open(pid))
        patches.put(procfs, "process_start_time", lambda pid: current().kernel.birth_of(pid))
        patches.put(procfs, "_exited", lambda pid: pid not in current().kernel.processes)
        patches.put(procfs, "_check_namespace", lambda: None)
        for module in (agent, procfs, witness):
            patches.put(module, "os", _OS)
        for module in (driver, callbacks, agent, processes, witness):
            patches.put(module, "log", SimLog(module.log))
        patches.put(endpoints, "BACKOFF_MS", tuple(ms * pace for ms in endpoints.BACKOFF_MS))
        for module, name in INTERVALS:
            interval = getattr(module, name)
            patches.put(module, name, type(interval)(interval * pace))
        yield
    finally:
        patches.undo()
