"""Hosts that run agent_program.py under the real `coord-agent`, in a group of their own."""

import asyncio
import json
import os
import shlex
import signal
import sys
import time
import uuid
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, closing, suppress
from pathlib import Path
from typing import Any

from coord.client.witness import ask
from coord.daemon.local import spawn
from coord.errors import CoordError
from tools.chaos import cgroups
from tools.chaos.checker import ProgramRun
from tools.chaos.log_pipe import LogPipe
from tools.chaos.network import Host
from tools.harness.ownership import read_claims

AGENTS = ("agent-1", "agent-2")
CLONE = "agent-clone"
GROUP = "workers"
LEASE_S = 3
GROUP_CONFIG = f'[[group]]\nname = "{GROUP}"\nlease = "{LEASE_S}s"\n'
TIMEOUT_S = 45
"""For a failover or a restart, while the nodes have faults too and the machine is busy."""
POLL_S = 0.1
CALL_S = 2
PROGRAM = Path(__file__).with_name("agent_program.py")


@asynccontextmanager
async def deadline(failure: str) -> AsyncIterator[None]:
    """A timeout whose error says what did not happen."""
    try:
        async with asyncio.timeout(TIMEOUT_S):
            yield
    except TimeoutError:
        raise TimeoutError(f"{failure} within {TIMEOUT_S} s") from None


class Programs:
    """What the programs have recorded about themselves."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        directory.mkdir()

    def runs(self) -> list[ProgramRun]:
        """In the order in which they started."""
        runs = [
            ProgramRun(file.stem, *max(claims))
            for file in self.directory.iterdir()
            if (claims := read_claims(file))
        ]
        return sorted(runs, key=lambda run: run.from_ns)

    async def primary(self, other_than: str = "") -> str:
        """Wait for new output from a program, and return its host."""
        since_ns = time.monotonic_ns()
        failure = f"no program took over from {other_than}" if other_than else "no program ran"
        async with deadline(failure):
            while True:
                await asyncio.sleep(POLL_S)
                for run in reversed(self.runs()):
                    if run.to_ns > since_ns and run.member != other_than:
                        return run.member


class AgentHost:
    """A host with its own network, boot ID, state directory, log and control groups."""

    def __init__(
        self, folder: Path, host: Host, executable: Path, endpoints: Sequence[str], output: Path
    ) -> None:
        self.name = host.name
        self.folder = folder / "agents" / host.name
        self.state = self.folder / "state"
        self.state.mkdir(parents=True, exist_ok=True)
        self.parent: asyncio.subprocess.Process | None = None
        self._log_file = folder / f"{host.name}.log"
        self.log = LogPipe(self._log_file)
        self._host = host
        self._executable = executable
        self._endpoints = endpoints
        self._output = output
        self.service = folder / f"{host.name}.service"
        """The socket on which the program answers its callers."""
        self._socket = folder / f"{host.name}.sock"
        self._cgroups = cgroups.create(folder.name, host.name)
        self.process_limit = cgroups.process_limit(self._cgroups)
        self.change_boot_id()

    def change_boot_id(self) -> None:
        (self.folder / "boot_id").write_text(f"{uuid.uuid4()}\n")

    async def start(self, clone_of: "AgentHost | None" = None) -> None:
        """Start `coord-agent` after killing what the last one left, as systemd does.

        A clone sees its state directory at the original's path and has the same machine ID, as
        after booting a disk image. It sees neither the original's processes nor its cgroups.
        """
        await self.kill()
        config, program = self.folder / "agent.toml", (sys.executable, "-IS", str(PROGRAM))
        check = shlex.join([*program, str(self.service)])
        config.write_text(
            f'[member]\ngroup = "{GROUP}"\nid = "{self.name}"\n'
            f"endpoints = {json.dumps(self._endpoints)}\n"
            f'[agent]\nstate = "{(clone_of or self).state}"\n'
            f'[witness]\nsocket = "{self._socket}"\n'
            '[process]\nrun = "primary"\nstop_timeout = "1s"\nwithin = "5s"\n'
            f'[[check]]\nkind = "command"\ncommand = {json.dumps(check)}\n'
        )
        unshare = ["unshare", "--mount"]
        setup = [
            f"cd {shlex.quote(str(self.folder))}",
            "mount --bind boot_id /proc/sys/kernel/random/boot_id",
            *(f"echo 0 >{shlex.quote(str(group))}/cgroup.procs" for group in self._cgroups),
        ]
        if clone_of:
            unshare += ["--pid", "--fork", "--mount-proc"]
            setup.append(f"mount --bind state {shlex.quote(str(clone_of.state))}")
        if self.name != AGENTS[0]:
            # Only one host offers cgroups, so both ways of killing a program are covered.
            setup.append("mount -t tmpfs -o ro none /sys/fs/cgroup")
        self.parent = await spawn(
            *(*self.log.redirect, *self._host.enter, *unshare),
            *("sh", "-ec", "\n".join([*setup, 'exec "$@"']), "sh"),
            *(str(self._executable), "--config", str(config), "--"),
            *(*program, str(self._output), str(self.service)),
            log=self._log_file,
        )

    def pids(self) -> list[int]:
        """The live processes in this host's network namespace."""
        assert self._host.namespace is not None
        namespace, found = self._host.namespace.stat(), []
        for name in filter(str.isdigit, os.listdir("/proc")):
            with suppress(OSError):
                if os.path.samestat(os.stat(f"/proc/{name}/ns/net"), namespace):
                    found.append(int(name))
        return found

    async def kill(self) -> None:
        """Kill every process of this host."""
        while pids := self.pids():
            send_signal(pids, signal.SIGKILL)
            await asyncio.sleep(POLL_S)

    async def joined(self) -> dict[str, Any]:
        """Wait until the agent is a primary or a standby with a lease, and return its status."""
        async with deadline(f"{self.name} did not join its group"):
            while True:
                with suppress(CoordError):
                    status: dict[str, Any] = await ask(str(self._socket), "status")
                    if status["role"] != "none" and status["lease_left_ms"]:
                        return status
                await asyncio.sleep(POLL_S)

    async def processes(self) -> dict[str, int]:
        """The PIDs of "parent", "agent" and "guardian"."""
        status = await self.joined()
        assert self.parent is not None
        return {"parent": self.parent.pid, "agent": status["agent"], "guardian": status["guardian"]}

    async def reload(self) -> None:
        """Request a reload, and wait until the old agent has exited."""
        old = await self.processes()
        send_signal([old["parent"]], signal.SIGHUP)
        async with deadline(f"{self.name} did not reload"):
            while old["agent"] in self.pids():  # noqa: ASYNC110 -- not a child of this process
                await asyncio.sleep(POLL_S)


async def is_answering(service: Path) -> bool:
    """Calls the program on this socket."""
    with suppress(OSError):
        async with asyncio.timeout(CALL_S):
            reader, writer = await asyncio.open_unix_connection(service)
            with closing(writer):
                return bool(await reader.read())
    return False


def send_signal(pids: Sequence[int], number: signal.Signals) -> None:
    for pid in pids:
        assert pid > 0, "this would signal a whole process group"
        with suppress(ProcessLookupError):
            os.kill(pid, number)
