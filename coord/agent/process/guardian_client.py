"""The agent's client for a guardian: starts and stops processes, and learns of their exit.

`guardian.py` describes the protocol. Its keys "fuse", "will", "bequest" and "epitaph" are the kill
deadline, the cleanup command, the handoff state and the exit report.
"""

import asyncio
import itertools
import json
import logging
import signal
import socket
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Protocol

from coord.agent.process.deadline import KillDeadline, Reading
from coord.agent.process.exit_status import GUARDIAN_KILLED, ExitStatus
from coord.agent.process.procfs import kill_tree
from coord.client.runtime.timers import DeadlineTimer
from coord.core.pauses import HostOffset
from coord.interfaces import Clock, MemberMs
from coord.system import steady_ns
from coord.system.fatal_errors import mark_essential
from coord.system.host_clock import PauseMeter, read_host_clock

log = logging.getLogger("coord.agent")

POLL_S = 0.02
READ_S = 0.005
"""Time allowed for reading what the guardian sent while this process was stalled."""
LINE_MAX = 1 << 20
"""As in the guardian. In failsafe mode, the handoff state has every successor's certificate."""


class GuardedProcess:
    """A process under the guardian."""

    def __init__(self, name: int, *, spared: bool = False) -> None:
        loop = asyncio.get_running_loop()
        self.name = name
        self.spared = spared
        self.pid: asyncio.Future[int] = loop.create_future()
        """Cancelled if it was never started."""
        self.ended: asyncio.Future[ExitStatus] = loop.create_future()


class Processes(Protocol):
    """The part of `GuardianClient` with which a database's driver runs its tools."""

    def run(
        self, argv: Sequence[str], env: Mapping[str, str], *, stop: tuple[int, int] = ...
    ) -> GuardedProcess:
        """Starts a tool. Use only the result's `ended`."""

    def stop(self, process: GuardedProcess) -> None: ...

    def send_signal(self, process: GuardedProcess, number: int) -> None: ...


@dataclass(frozen=True, slots=True)
class Handoff:
    """The state that the previous agent stored in the guardian."""

    state: dict[str, Any]
    """See `member.handoff.AgentHandoff`."""
    until_ms: MemberMs
    """The end of the lease on this agent's clock; 0 if there was no kill deadline."""
    main: GuardedProcess | None
    """The program, if it is still running."""
    result: str
    """How the last program exited, for messages."""
    exit_report: dict[str, Any]


class GuardianClient:
    """Runs all of one member's processes through its guardian, and replaces a killed guardian."""

    def __init__(
        self,
        clock: Clock,
        connect: Callable[[], Awaitable[socket.socket]],
        kill_guardian: Callable[[int], None] = kill_tree,
        *,
        pauses: PauseMeter | None = None,
    ) -> None:
        """`connect` returns a socket to the guardian. If the previous guardian was killed, all of
        its processes have exited by then. `pauses` are those that `clock` counts."""
        self._clock = clock
        self._pauses = pauses
        self._connect = connect
        self._kill_guardian = kill_guardian
        self._backstop: DeadlineTimer | asyncio.TimerHandle | None = None
        self._deadline: KillDeadline | None = None
        self._connected = False
        self._ids = itertools.count(1)
        self._running: dict[int, GuardedProcess] = {}
        self._writer: asyncio.StreamWriter | None = None
        self._listening: asyncio.Task[None] | None = None
        self._state_messages: dict[str, dict[str, object]] = {}
        """The latest message of each kind that sets state. They are replayed to a new guardian."""
        self.guardian = 0
        """The guardian's pid."""
        self._memory_locked: bool | None = None
        """None for a guardian from before 0.6.0, which no reload has replaced."""

    def warn_unless_memory_locked(self, member: str) -> None:
        if self._memory_locked:
            return
        cause, remedy = "is of an earlier release, and does not lock", "Restart the service"
        if self._memory_locked is not None:
            cause = "may not lock all of"
            remedy = (
                "Use coord's systemd unit or `ulimit -l unlimited`. A container must permit the "
                "locking too, such as with the capability CAP_IPC_LOCK"
            )
        log.warning(
            "the guardian of %s %s its memory. If this host runs short of memory, it can kill the "
            "program too late, so that two primaries work at once. %s",
            *(member, cause, remedy),
        )

    async def open(self) -> Handoff | None:
        """Connects. Returns the previous agent's state, if there is a session to take over."""
        reader, stored = await self._open()
        self._listening = asyncio.create_task(self._listen(reader))
        mark_essential(self._listening)
        if stored["bequest"] is None:
            return None
        main = None
        if stored["main"] is not None:
            name, pid = stored["main"]
            main = self._running[name] = GuardedProcess(name)
            main.pid.set_result(pid)
        until_ms = MemberMs(0)
        if deadline := KillDeadline.from_message(stored):
            member_ms, now = self._clock.member_ms(), steady_ns()
            deadline = deadline.after_pauses(lambda name: self._read_host_clock(name, now[0]), now)
            until_ms = deadline.lease_end_ms(member_ms=member_ms, now=steady_ns())
            self._set_backstop(deadline, member_ms, now)
        return Handoff(stored["bequest"], until_ms, main, stored["how"], stored["epitaph"])

    def _read_host_clock(self, name: str, since_ns: int) -> HostOffset | None:
        if self._pauses is None or self._pauses.clock.name != name:
            return read_host_clock(name, since_ns)
        return self._pauses.clock.latest()  # The member's clock counts any later pause.

    def _read_clocks(self) -> tuple[tuple[str, HostOffset] | None, MemberMs]:
        """The member's clock, and the offset up to which it has counted pauses."""
        while (pauses := self._pauses) is not None:
            counted, member_ms = pauses.counted, self._clock.member_ms()
            if counted[1] == pauses.counted[1]:
                return counted[0] and (pauses.clock.name, counted[0]), member_ms
        return None, self._clock.member_ms()

    def run(
        self,
        argv: Sequence[str],
        env: Mapping[str, str],
        *,
        main: bool = False,
        spared: bool = False,
        stop: tuple[int, int] = (signal.SIGKILL, 0),
        tree: bool = False,
        ordered: bool = False,
    ) -> GuardedProcess:
        """Starts a process.

        `main`: it counts as ended only when all of its descendants have exited. `spared`: it is
        exempt from the kill deadline. `stop`: the stop signal, and the ms until SIGKILL. `tree`:
        `stop` also applies to the descendants that outlive the first process. `ordered`: they get
        the signal as `stop_order` says, and not with their process group.
        """
        process = GuardedProcess(next(self._ids), spared=spared)
        self._running[process.name] = process
        self._send(
            run=process.name,
            argv=list(argv),
            env=dict(env),
            main=main,
            spared=spared,
            stop=stop,
            tree=tree,
            ordered=ordered,
        )
        return process

    def stop(self, process: GuardedProcess) -> None:
        self._send(stop=process.name)

    def send_signal(self, process: GuardedProcess, number: int) -> None:
        """Signals its process group. Unlike after `stop`, it may keep running."""
        self._send(signal=process.name, number=number)

    async def call(
        self, argv: Sequence[str], env: Mapping[str, str], *, spared: bool = False
    ) -> ExitStatus:
        """Runs a process to completion and returns its exit status. Cancellation kills it."""
        process = self.run(argv, env, spared=spared)
        try:
            if await asyncio.shield(process.ended) is GUARDIAN_KILLED and spared:
                process = self.run(argv, env, spared=True)  # A demotion hook must not be skipped.
            return await asyncio.shield(process.ended)
        except asyncio.CancelledError:
            self.stop(process)
            raise

    def set_kill_deadline(
        self, at_ms: MemberMs | None, margin_ms: int = 0, grace_ms: int = 0
    ) -> None:
        """Has all processes killed at `at_ms` on the member's clock. None clears the deadline.

        The lease expires `margin_ms` later. Without an agent, the program gets the stop signal
        `grace_ms` earlier.
        """
        if at_ms is None:
            self._set("fuse", {"fuse": None})
            self._clear_backstop()
        else:
            now, (host, member_ms) = steady_ns(), self._read_clocks()
            deadline = KillDeadline.from_member_clock(
                at_ms, margin_ms, grace_ms, now=now, host=host, member_ms=member_ms
            )
            self._set("fuse", deadline.to_message())
            self._set_backstop(deadline, member_ms, now)

    def set_cleanup_command(
        self, argv: Sequence[str], env: Mapping[str, str], timeout_ms: int
    ) -> None:
        """Sets the command that demotes the host if the agent cannot. An empty `argv` clears it."""
        cleanup = {"argv": list(argv), "env": dict(env), "patience_ms": timeout_ms}
        self._set("will", {"will": cleanup if argv else None})

    def set_handoff(self, state: dict[str, Any] | None) -> None:
        """Stores the state for the next agent. With None, the program stops when this agent exits.

        The message has been written to the guardian's socket when this returns.
        """
        self._set("bequest", {"bequest": state})

    def set_exit_report(self, exit_report: dict[str, Any] | None) -> None:
        """Sets the report that is sent if all processes exit while no agent is running."""
        self._set("epitaph", {"epitaph": exit_report})

    def close(self) -> None:
        """Has the guardian stop all processes and exit. Does not wait for it."""
        self._clear_backstop()
        if self._listening is not None:
            self._listening.cancel()
        if self._writer is not None:
            self._writer.close()

    def _set_backstop(self, deadline: KillDeadline, member_ms: MemberMs, now: Reading) -> None:
        """Enforces the deadline if the guardian does not. It takes the readings that the deadline
        was computed from: a newer `member_ms` could include a pause that the deadline does not."""
        if self._deadline is not None and deadline.passed(now):
            return  # Repeating that the lease is over must not postpone anything.
        self._clear_backstop()
        self._deadline = deadline
        at_ms = member_ms + deadline.backstop(now).left_ms(now)
        self._backstop = DeadlineTimer(self._clock, at_ms, self._enforce_soon)

    def _clear_backstop(self) -> None:
        if self._backstop is not None:
            self._backstop.cancel()
        self._deadline = None

    def _enforce_soon(self) -> None:
        self._backstop = asyncio.get_running_loop().call_later(READ_S, self._enforce)

    def _enforce(self) -> None:
        if self._connected and not all(process.spared for process in self._running.values()):
            self._kill_guardian(self.guardian)
            log.error("the guardian missed its deadline and was killed with its program")

    def _set(self, name: str, message: dict[str, object]) -> None:
        self._state_messages[name] = message
        self._send(**message)

    def _send(self, **message: object) -> None:
        assert self._writer is not None
        if not self._connected or self._writer.is_closing():
            return  # The state is replayed to the next guardian, and processes count as ended.
        self._writer.write(json.dumps(message).encode() + b"\n")
        if self._writer.transport.get_write_buffer_size():
            # The guardian has left about a thousand messages unread, so it is stuck. Have it
            # replaced.
            self._kill_guardian(self.guardian)

    async def _open(self) -> tuple[asyncio.StreamReader, dict[str, Any]]:
        while True:
            connection = await self._connect()
            reader, self._writer = await asyncio.open_connection(sock=connection, limit=LINE_MAX)
            line = b""
            with suppress(ConnectionError):
                line = await reader.readline()
            if line:
                stored: dict[str, Any] = json.loads(line)["held"]
                self.guardian = stored["guardian"]
                self._connected = True
                self._memory_locked = stored.get("memory_locked")
                self._ids = itertools.count(max(next(self._ids), stored["last"] + 1))
                return reader, stored
            # The guardian was exiting. The parent will start another.
            self._writer.close()
            await asyncio.sleep(POLL_S)

    async def _listen(self, reader: asyncio.StreamReader) -> None:
        while True:
            with suppress(ConnectionError):
                while line := await reader.readline():
                    self._handle_event(json.loads(line))
            assert self._writer is not None
            self._writer.close()
            self._connected = False
            reader, _ = await self._open()
            lost, self._running = self._running, {}
            for message in self._state_messages.values():
                self._send(**message)
            for process in lost.values():
                _mark_ended(process, GUARDIAN_KILLED)

    def _handle_event(self, event: dict[str, object]) -> None:
        match event:
            case {"enforced": at} if at == self._state_messages.get("fuse", {"fuse": at})["fuse"]:
                self._clear_backstop()
            case {"ran": int(name), "pid": int(pid)} if name in self._running:
                self._running[name].pid.set_result(pid)
            case {"ended": int(name), "how": str(result)} if name in self._running:
                status = ExitStatus.parse(result, left_processes=bool(event.get("left")))
                _mark_ended(self._running.pop(name), status)


def _mark_ended(process: GuardedProcess, result: ExitStatus) -> None:
    if not process.pid.done():
        process.pid.cancel()
    process.ended.set_result(result)
