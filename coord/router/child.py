"""Finds and runs a proxy's program."""

import asyncio
import ctypes
import os
import pwd
import resource
import shutil
import signal
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, Self

from coord.core.warnings import RouterCode, StatusWarning
from coord.errors import ConfigError
from coord.system.file_calls import in_serial_thread

SYSTEM_PATH: Final = ("/usr/local/sbin", "/usr/sbin")
"""Where distributions put the proxies. An ordinary user's PATH lacks these."""
PR_SET_PDEATHSIG: Final = 1
LINES_KEPT: Final = 5
NOTIFY_VARIABLES: Final = {"NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID"}
"""With these, a proxy would report its own readiness and shutdown to systemd as the router's."""


def find_program(name: str) -> str:
    """The path of a program whose Debian package has the same name. Raises ConfigError."""
    path = os.pathsep.join((*os.get_exec_path(), *SYSTEM_PATH))
    if found := shutil.which(name, path=path):
        return os.path.abspath(found)
    raise ConfigError(
        f"the router needs {name}, which is not installed: install the Debian package {name}",
        next=f"sudo apt install {name}",
    )


def _inode(path: str) -> int | None:
    with suppress(OSError):
        return os.stat(path).st_ino
    return None


class Child:
    """A process that the kernel kills when the router ends, so that no proxy runs unsteered."""

    def __init__(
        self,
        process: asyncio.subprocess.Process,
        program: str,
        inode: int | None,
        on_line: Callable[[str], None],
    ) -> None:
        self._process = process
        self._program = program
        self._started_from = self._installed = inode
        self._lines: deque[str] = deque(maxlen=LINES_KEPT)
        self._ended = asyncio.create_task(self._read_output(on_line))

    @classmethod
    async def start(
        cls,
        command: Sequence[str],
        directory: Path,
        *,
        files: Sequence[int] = (),
        account: pwd.struct_passwd | None = None,
        on_line: Callable[[str], None] = lambda line: None,
    ) -> Self:
        """The process inherits the descriptors in `files`. `on_line` gets its output, which is
        dropped while the router is too slow to read it. A program that changes its user is no
        longer killed with the router, so root passes `account` instead. Raises OSError."""
        router, prctl = os.getpid(), ctypes.CDLL(None).prctl
        inode, groups = await in_serial_thread(_inode, command[0]), []
        if account:
            groups = await in_serial_thread(os.getgrouplist, account.pw_name, account.pw_gid)

        def prepare() -> None:
            _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
            resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
            os.set_blocking(1, False)
            os.set_blocking(2, False)
            if account:  # Only now, because the account may be unable to reach `directory`.
                os.setgroups(groups)
                os.setgid(account.pw_gid)
                os.setuid(account.pw_uid)
            prctl(PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0)
            if os.getppid() != router:
                os._exit(1)

        process = await asyncio.create_subprocess_exec(
            *command,
            cwd=directory,
            env={name: os.environ[name] for name in os.environ.keys() - NOTIFY_VARIABLES},
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.STDOUT,
            pass_fds=files,
            process_group=0,  # Ctrl-C reaches only the router, which stops the proxy in order.
            preexec_fn=prepare,
        )
        return cls(process, command[0], inode, on_line)

    @property
    def pid(self) -> int:
        return self._process.pid

    @property
    def running(self) -> bool:
        return self._process.returncode is None

    async def check_program(self) -> None:
        self._installed = await in_serial_thread(_inode, self._program)

    def warnings(self) -> list[StatusWarning]:
        if self._installed == self._started_from:
            return []
        summary = f"{self._program} was replaced, but the old version still runs"
        return [RouterCode.PROXY_REPLACED(summary, "; restart the routers, one at a time")]

    def send_signal(self, number: int) -> None:
        with suppress(ProcessLookupError):
            self._process.send_signal(number)

    async def wait(self) -> str:
        """Returns when the process has ended, with its exit status and its last output."""
        return await asyncio.shield(self._ended)

    async def stop(self, number: int, timeout_s: float) -> None:
        """Sends the signal, and kills the process if it has not ended in time."""
        self.send_signal(number)
        try:
            await asyncio.wait({self._ended}, timeout=timeout_s)
        finally:
            self.send_signal(signal.SIGKILL)
        await self.wait()

    async def _read_output(self, on_line: Callable[[str], None]) -> str:
        assert self._process.stdout is not None
        while not self._process.stdout.at_eof():
            with suppress(ValueError):  # An overlong line is dropped.
                if line := (await self._process.stdout.readline()).decode(errors="replace").strip():
                    self._lines.append(line)
                    on_line(line)
        code = await self._process.wait()
        cause = f"killed by signal {-code}" if code < 0 else f"exit code {code}"
        return cause if code == -signal.SIGKILL else "; ".join((cause, *self._lines))
