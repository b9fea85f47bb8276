"""The operator's workstation: a directory on the host, which reaches the guests over the bridge."""

import asyncio
import json
import os
import shlex
import subprocess
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from tools.vm.checks import require
from tools.vm.shell import BASH, TIMEOUT_S, Shell, log


class Workstation(Shell):
    name = "workstation"

    def __init__(self, directory: Path) -> None:
        directory.mkdir(exist_ok=True)
        self.directory = directory
        self.cluster = next(directory.glob("shop"), directory)
        """Where scripts run: the directory with cluster.toml."""
        self.programs = Path(sys.executable).parent
        """The directory with coordctl."""

    async def query(self, arguments: str) -> Any:
        """Runs coordctl and parses its output."""
        return json.loads(await self.run(f"coordctl -o json {arguments}"))

    async def run_in_terminal(self, command: str, answers: dict[str, str]) -> str:
        """Types the answer to each of these prompts."""
        process = await self._start_in_terminal(command)
        assert process.stdin is not None
        assert process.stdout is not None
        output = ""
        while part := (await process.stdout.read(4096)).decode(errors="replace"):
            log.info("%s", part.strip())
            output += part
            for prompt in filter(output.endswith, answers):
                process.stdin.write(f"{answers[prompt]}\n".encode())
        require(await process.wait() == 0, f"{command} failed:\n{output}")
        return output

    @asynccontextmanager
    async def interrupted(self, command: str) -> AsyncIterator[None]:
        """Runs the command in a terminal, and types Ctrl-C at the end of the block."""
        process = await self._start_in_terminal(f"exec {command}")
        try:
            yield
        finally:
            output, _ = await process.communicate(b"\x03")
        log.info("%s", output.decode())
        require(process.returncode, f"{command} succeeded in spite of Ctrl-C")

    async def _start_in_terminal(self, command: str) -> asyncio.subprocess.Process:
        log.info("%s$ %s", self.name, command)
        return await self._start(f"script -qec {shlex.quote(command)} /dev/null", subprocess.PIPE)

    async def _execute(self, script: str) -> tuple[int, str, str]:
        process = await self._start(script, subprocess.DEVNULL)
        output, errors = await process.communicate()
        return await process.wait(), output.decode(), errors.decode()

    async def _start(self, script: str, stdin: int) -> asyncio.subprocess.Process:
        return await asyncio.create_subprocess_exec(
            *("timeout", str(TIMEOUT_S), *BASH, script),
            cwd=self.cluster,
            env={
                "PATH": f"{self.directory / 'bin'}:{self.programs}:{os.environ['PATH']}",
                "HOME": str(self.directory),
                "LANG": "C.UTF-8",
            },
            stdin=stdin,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
        )
