"""Controls one running guest: its power through QMP, its shell through qemu-guest-agent."""

import asyncio
import base64
import os
import select
import shlex
import signal
import socket
import struct
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any

from qemu.qmp import QMPClient, QMPError, Runstate

from tools.vm.checks import PATIENCE_S, Failure, eventually
from tools.vm.layout import USER, WORKSTATION
from tools.vm.shell import BASH, COORDCTL_TIMEOUT, TIMEOUT_S, Shell

PING_TIMEOUT_S = 5
POLL_MAX_S = 2


class Guest(Shell):
    def __init__(self, number: int, directory: Path) -> None:
        self.number = number
        self.name = f"n{number}"
        self.address = f"10.0.0.{number}"
        self.pid = 0
        """Of the QEMU process."""
        self._directory = directory
        self._monitor = QMPClient()
        self._agent = QMPClient()
        self._agent.await_greeting = self._agent.negotiate = False

    async def connect(self) -> None:
        connection = socket.socket(socket.AF_UNIX)
        connection.connect(str(self._directory / f"{self.name}.qmp"))
        credentials = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12)
        self.pid = struct.unpack("3i", credentials)[0]
        await self._monitor.connect(connection)
        await self.resume()  # An interrupted run may have left it stopped.
        await self.booted()

    async def disconnect(self) -> None:
        for client in (self._monitor, self._agent):
            with suppress(QMPError, OSError, EOFError):
                await client.disconnect()

    async def pause(self) -> None:
        await self._monitor.execute("stop")

    async def resume(self) -> None:
        await self._monitor.execute("cont")

    async def power_off(self) -> None:
        """The guest loses its memory, with everything that it has not written to its disk."""
        await self.pause()
        async with self.expecting_reset():
            await self._monitor.execute("system_reset")

    async def destroy(self) -> None:
        """The guest loses its disk too."""
        await self.disconnect()
        process = os.pidfd_open(self.pid)
        signal.pidfd_send_signal(process, signal.SIGKILL)
        select.select([process], [], [])
        os.close(process)

    async def power_on(self) -> None:
        await self.resume()
        await self.booted()

    async def reboot(self) -> None:
        async with self.expecting_reset():
            await self.start("sleep 1; sudo systemctl reboot")
        await self.booted()

    @asynccontextmanager
    async def expecting_reset(self) -> AsyncIterator[None]:
        """Waits at its end until the machine has been reset."""
        with self._monitor.listener("RESET") as resets:
            yield
            try:
                await asyncio.wait_for(resets.get(), PATIENCE_S)
            except TimeoutError:
                raise Failure(f"{self.name} was not reset within {PATIENCE_S} s") from None

    async def booted(self) -> None:
        await eventually(lambda: self._ask_agent("guest-ping", {}, PING_TIMEOUT_S))
        await self.run("sudo systemctl start network-online.target")

    async def write(self, path: str, text: str) -> None:
        await self.run(f"printf %s {shlex.quote(text)} >{path}")

    async def receive(self, source: Path, *names: str, into: str = ".") -> None:
        """Copies files from a directory of the host, with their modes, as scp does."""
        with socket.create_server((WORKSTATION, 0)) as server:
            server.setblocking(False)
            stream = f"/dev/tcp/{WORKSTATION}/{server.getsockname()[1]}"
            await asyncio.gather(
                self.run(f"mkdir -p {into}; tar -xm -C {into} <{stream}"),
                _send_archive(server, source, names),
            )

    async def start(self, script: str) -> int:
        """Starts a script as the operator, in the home directory. Returns its PID."""
        user = (f"--reuid={USER}", f"--regid={USER}", "--init-groups", "--reset-env")
        variables = ("LANG=C.UTF-8", f"COORD_TIMEOUT={COORDCTL_TIMEOUT}")
        arguments = [*user, "env", *variables, *BASH, f"cd\n{script}"]
        request = {"path": "setpriv", "arg": arguments, "capture-output": True}
        return int((await self._ask_agent("guest-exec", request))["pid"])

    async def _execute(self, script: str) -> tuple[int, str, str]:
        pid = await self.start(script)
        waited_s = 0.0
        while not (status := await self._ask_agent("guest-exec-status", {"pid": pid}))["exited"]:
            if waited_s > TIMEOUT_S:
                raise Failure(f"still running on {self.name} after {TIMEOUT_S} s:\n{script}")
            interval_s = min(0.1 + waited_s / 10, POLL_MAX_S)
            await asyncio.sleep(interval_s)
            waited_s += interval_s
        output, errors = (
            base64.b64decode(status.get(key, "")).decode(errors="replace")
            for key in ("out-data", "err-data")
        )
        return status.get("exitcode", -1), output, errors

    async def _ask_agent(
        self, command: str, arguments: dict[str, Any], timeout_s: float = PATIENCE_S
    ) -> Any:
        try:
            # A reset in the middle of a message ends the connection.
            if self._agent.runstate != Runstate.RUNNING:
                with suppress(QMPError, OSError, EOFError):
                    await self._agent.disconnect()
                await self._agent.connect(str(self._directory / f"{self.name}.agent"))
            return await asyncio.wait_for(self._agent.execute(command, arguments), timeout_s)
        except (TimeoutError, QMPError) as error:
            raise Failure(f"{command} failed on {self.name}: {error!r}") from None


async def _send_archive(server: socket.socket, source: Path, names: tuple[str, ...]) -> None:
    connection, _ = await asyncio.get_running_loop().sock_accept(server)
    with connection:
        connection.setblocking(True)
        tar = await asyncio.create_subprocess_exec(
            "tar", "-c", *names, cwd=source, stdout=connection.fileno()
        )
        if await tar.wait():
            raise Failure(f"cannot read {names} in {source}")
