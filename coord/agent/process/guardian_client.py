"""The agent's end of a guardian: programs started, stopped and seen to end."""

import asyncio
import itertools
import json
import logging
import signal
import socket
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from coord.agent.process.deadline import KillDeadline
from coord.agent.process.procfs import kill_tree
from coord.ports import Clock
from coord.system import steady_ns

log = logging.getLogger("coord.agent")

LOST = "its guardian was killed"
POLL_S = 0.02
READ_S = 0.005
"""For reading what the guardian sent while this process was stalled."""
LINE_MAX = 1 << 16


class GuardedProcess:
    """A process under the guardian."""

    def __init__(self, name: int, *, spared: bool = False) -> None:
        loop = asyncio.get_running_loop()
        self.name = name
        self.spared = spared
        self.pid: asyncio.Future[int] = loop.create_future()
        """Cancelled if it was never started."""
        self.ended: asyncio.Future[str] = loop.create_future()
        """How it ended: "exit code 0"."""


@dataclass(frozen=True, slots=True)
class Handoff:
    """What the last agent has left with the guardian."""

    state: dict[str, Any]
    until_ms: int
    """The end of the lease on this agent's clock; 0 if there was no kill deadline."""
    main: GuardedProcess | None
    """Its program, if that still runs."""
    result: str
    """How the last one ended."""
    exit_report: dict[str, Any]


class GuardianClient:
    """Everything that the agent starts for one member."""

    def __init__(
        self,
        clock: Clock,
        connect: Callable[[], Awaitable[socket.socket]],
        kill_guardian: Callable[[int], None] = kill_tree,
    ) -> None:
        """`connect`: to the guardian. If the last one was killed, nothing is left of what ran under
        it when this returns."""
        self._clock = clock
        self._connect = connect
        self._kill_guardian = kill_guardian
        self._backstop: asyncio.Task[None] | None = None
        self._deadline: KillDeadline | None = None
        self._connected = False
        self._version = 1
        self._names = itertools.count(1)
        self._running: dict[int, GuardedProcess] = {}
        self._writer: asyncio.StreamWriter | None = None
        self._listening: asyncio.Task[None] | None = None
        self._standing: dict[str, dict[str, object]] = {}
        """What holds until it is said otherwise: another guardian must be told it, too."""
        self.guardian = 0
        """Its pid."""

    async def open(self) -> Handoff | None:
        """What there is to go on with, if anything."""
        reader, held = await self._open()
        self._listening = asyncio.create_task(self._listen(reader))
        if held["bequest"] is None:
            return None
        main = None
        if held["main"] is not None:
            name, pid = held["main"]
            main = self._running[name] = GuardedProcess(name)
            main.pid.set_result(pid)
        until_ms = 0
        if deadline := KillDeadline.from_message(held):
            until_ms = deadline.lease_end_ms(member_ms=self._clock.member_ms(), now=steady_ns())
            self._watch(deadline)
        return Handoff(held["bequest"], until_ms, main, held["how"], held["epitaph"])

    def run(
        self,
        argv: Sequence[str],
        env: Mapping[str, str],
        *,
        main: bool = False,
        spared: bool = False,
        stop: tuple[int, int] = (signal.SIGKILL, 0),
    ) -> GuardedProcess:
        """Starts a program. `main`: it has ended when all that it left running has, too. `spared`:
        the fuse does not hold for it. `stop`: which signal ends it, and after how many ms SIGKILL.
        """
        running = GuardedProcess(next(self._names), spared=spared)
        self._running[running.name] = running
        self._send(
            run=running.name, argv=list(argv), env=dict(env), main=main, spared=spared, stop=stop
        )
        return running

    def stop(self, running: GuardedProcess) -> None:
        self._send(stop=running.name)

    async def call(
        self, argv: Sequence[str], env: Mapping[str, str], *, spared: bool = False
    ) -> str:
        """Runs a program to its end, and says how that was. Cancelled, it is killed."""
        running = self.run(argv, env, spared=spared)
        try:
            if await asyncio.shield(running.ended) == LOST and spared:
                running = self.run(argv, env, spared=True)  # A demotion hook must not be skipped.
            return await asyncio.shield(running.ended)
        except asyncio.CancelledError:
            self.stop(running)
            raise

    def set_kill_deadline(self, at_ms: int | None, margin_ms: int = 0, grace_ms: int = 0) -> None:
        """Everything shall be dead at this time of the member's clock; None: no longer. The lease
        ends `margin_ms` later; without an agent the program is told to stop `grace_ms` earlier."""
        if at_ms is None:
            self._hold("fuse", fuse=None)
            self._watch(None)
        else:
            deadline = KillDeadline.from_member_clock(
                at_ms, margin_ms, grace_ms, now=steady_ns(), member_ms=self._clock.member_ms()
            )
            self._hold("fuse", **deadline.to_message())
            self._watch(deadline)

    def set_cleanup_command(
        self, argv: Sequence[str], env: Mapping[str, str], timeout_ms: int
    ) -> None:
        """What takes authority away where the agent no longer can; no words: nothing."""
        will = {"argv": list(argv), "env": dict(env), "patience_ms": timeout_ms}
        self._hold("will", will=will if argv else None)

    def set_handoff(self, bequest: dict[str, Any] | None) -> None:
        """What the next agent must know to go on; None: nobody may, the program ends with this one.
        It is in the guardian's hands when this returns."""
        if bequest is not None and self._version == 1:
            # Given the pid, such a guardian kills a hung agent and then blocks on a stalled log.
            bequest = {key: value for key, value in bequest.items() if key != "agent"}
        self._hold("bequest", bequest=bequest)

    def set_exit_report(self, exit_report: dict[str, Any] | None) -> None:
        """What the coordinator is told when all has ended and no agent is there to say so."""
        self._hold("epitaph", epitaph=exit_report)

    def close(self) -> None:
        """The guardian ends whatever runs, then itself. It is not waited for."""
        self._watch(None)
        if self._listening is not None:
            self._listening.cancel()
        if self._writer is not None:
            self._writer.close()

    def _watch(self, deadline: KillDeadline | None) -> None:
        """Enforces the deadline if the guardian does not."""
        now = steady_ns()
        if deadline is not None and self._deadline is not None and deadline.passed(now):
            return  # Repeating that the lease is over must not postpone anything.
        if self._backstop is not None:
            self._backstop.cancel()
        self._deadline = deadline
        if deadline is not None:
            self._backstop = asyncio.create_task(self._enforce(deadline.backstop(now)))

    async def _enforce(self, backstop: KillDeadline) -> None:
        while (timeout_ms := backstop.timeout_ms(steady_ns())) is not None:  # noqa: ASYNC110
            await asyncio.sleep(timeout_ms / 1000)
        await asyncio.sleep(READ_S)
        if self._connected and not all(one.spared for one in self._running.values()):
            self._kill_guardian(self.guardian)
            log.error("the guardian missed its deadline, and was killed with its program")

    def _hold(self, name: str, **told: object) -> None:
        self._standing[name] = told
        self._send(**told)

    def _send(self, **told: object) -> None:
        assert self._writer is not None
        if not self._connected or self._writer.is_closing():
            return  # The next guardian hears what still holds; programs have ended.
        self._writer.write(json.dumps(told).encode() + b"\n")
        if self._writer.transport.get_write_buffer_size():
            # It has not listened for a thousand messages: it guards nothing. The next one will.
            self._kill_guardian(self.guardian)

    async def _open(self) -> tuple[asyncio.StreamReader, dict[str, Any]]:
        while True:
            link = await self._connect()
            reader, self._writer = await asyncio.open_connection(sock=link, limit=LINE_MAX)
            line = b""
            with suppress(ConnectionError):
                line = await reader.readline()
            if line:
                held: dict[str, Any] = json.loads(line)["held"]
                self.guardian = held["guardian"]
                self._connected, self._version = True, held.get("version", 1)
                self._names = itertools.count(max(next(self._names), held["last"] + 1))
                return reader, held
            # It was about to end. There will be another one.
            self._writer.close()
            await asyncio.sleep(POLL_S)

    async def _listen(self, reader: asyncio.StreamReader) -> None:
        while True:
            with suppress(ConnectionError):
                while line := await reader.readline():
                    self._heed(json.loads(line))
            assert self._writer is not None
            self._writer.close()
            self._connected = False
            reader, _ = await self._open()
            lost, self._running = self._running, {}
            for told in self._standing.values():
                self._send(**told)
            for running in lost.values():
                _end(running, LOST)

    def _heed(self, event: dict[str, object]) -> None:
        match event:
            case {"enforced": at} if at == self._standing.get("fuse", {"fuse": at})["fuse"]:
                self._watch(None)
            case {"ran": int(name), "pid": int(pid)} if name in self._running:
                self._running[name].pid.set_result(pid)
            case {"ended": int(name), "how": str(result)} if name in self._running:
                _end(self._running.pop(name), result)


def _end(running: GuardedProcess, result: str) -> None:
    if not running.pid.done():
        running.pid.cancel()
    running.ended.set_result(result)
