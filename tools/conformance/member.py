"""One process of the executable under test."""

import asyncio
import math
import os
import re
import signal
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from coord.daemon.local import spawn
from tools.conformance.clients import FEATURES
from tools.conformance.record import Record, Work, now
from tools.conformance.relay import Relay

LINE = re.compile(r"(start|job|stop) (-?\d+(?:\.\d+)?(?:[eE]\+?\d\d?)?) (\d+)")
"""It admits a term in floating-point notation, so that the report can name rule 8."""


class Member:
    def __init__(self, name: str, folder: Path, nodes: Sequence[str]) -> None:
        self.name = name
        self.record = Record(name)
        self._errors = folder / f"{name}.stderr"
        self._log = (folder / f"{name}.log").open("w")
        self.relay = Relay(nodes, self.record, self._log)
        self.features: set[str] = set()
        self.may_exit = False
        self.exited = False
        self.ended_by_force = False
        """Whether stdout closed while work ran."""
        self.bad_output = ""
        """How the first line that breaks the contract does so."""
        self._created = now()
        self._killed = math.inf
        self._process: asyncio.subprocess.Process | None = None
        self._reading: asyncio.Task[None] | None = None

    @property
    def work(self) -> Work | None:
        """The running work, once it has done a job."""
        return next((w for w in reversed(self.record.works) if w.jobs and w.end == math.inf), None)

    async def start(self, command: Sequence[str], variables: Mapping[str, str]) -> None:
        self._process = await spawn(
            *command,
            log=self._errors,
            pipe=True,
            endpoints=self.relay.endpoints,
            variables=variables,
        )
        self._reading = asyncio.create_task(self._read(self._process))

    def send_signal(self, number: signal.Signals) -> None:
        """Signals its children too, since the executable may be a script around the client."""
        self.may_exit = True
        if self._process and not self.exited:
            with suppress(ProcessLookupError):
                os.killpg(self._process.pid, number)
            print(f"{now():.0f} {number.name}", file=self._log)
        if number == signal.SIGKILL:
            self._killed = min(self._killed, now())
        elif number == signal.SIGSTOP and self.work:
            self.work.frozen = True

    def describe_exit(self) -> str:
        assert self._process
        errors = self._errors.read_text(errors="replace").strip()[-500:]
        return f"exited with status {self._process.returncode}" + (errors and f": {errors}")

    async def close(self) -> None:
        self.send_signal(signal.SIGKILL)
        if self._reading:
            with suppress(TimeoutError):  # A detached child can keep stdout open.
                await asyncio.wait_for(self._reading, 10)
        await self.relay.close()
        self._log.close()

    async def _read(self, process: asyncio.subprocess.Process) -> None:
        assert process.stdout
        try:
            async for raw in process.stdout:
                line = raw.decode(errors="replace").strip()
                if not raw.endswith(b"\n") or self.bad_output:
                    continue
                print(f"{now():.0f} {line}", file=self._log)
                if problem := self._parse(line):
                    self.bad_output = f"printed {line[:100]!r}, {problem}"
        except ValueError:
            self.bad_output = "printed a line of more than 64 KiB"
        for work in self.record.works:
            self.ended_by_force |= work.end == math.inf
            work.end = min(work.end, self._killed, now())
        await process.wait()
        self.exited = True

    def _parse(self, line: str) -> str:
        """Records the line, or returns what is wrong with it."""
        if line.split()[:1] == ["supports"]:
            self.features.update(line.split()[1:])
            known = self.features.issubset(FEATURES)
            return "" if known else f"but the features are {', '.join(FEATURES)}"
        if not (match := LINE.fullmatch(line)):
            return "but a line on stdout must be 'start', 'job' or 'stop' with a term and a time"
        kind, at = match[1], int(match[3])
        term = int(match[2]) if match[2].isdigit() else int(float(match[2]))
        if not self._created <= at <= now() + 1:
            return f"but the time in milliseconds since 1970 is {now():.0f}"
        running = [w for w in self.record.works if w.term == term and w.end == math.inf]
        if kind == "start":
            self.record.works.append(Work(term, at))
        elif not running:
            return "but no work has started under that term"
        elif kind == "job":
            running[-1].jobs.append(at)
        else:
            running[0].end = at
        return ""
