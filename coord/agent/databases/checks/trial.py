"""The last step of `coord-agent check`: a trial start of the member's server, with its settings, on
a new database in a scratch directory. This module has what the drivers' trials share, including
the checks of what a trial must not use itself: the port, the real directories and the memory."""

import asyncio
import os
import re
import signal
import socket
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from coord.agent.databases.checks.ports import why_cannot_listen
from coord.agent.databases.checks.scratch import Scratch, scratch_directory, server_can
from coord.agent.databases.settings import Database
from coord.agent.drivers.findings import Finding, warning
from coord.agent.process.guardian_client import GuardianClient
from coord.agent.process.own_guardian import OwnGuardian
from coord.errors import StorageError
from coord.system import SystemClock, SystemRandomSource

TIMEOUT_S: Final = 120
INCLUDE: Final = re.compile(rb"\\(?:i|ir|include|include_relative)\s+'?([^\s']+)")
"""psql's commands that run another file."""


async def run_trial(
    settings: Database, trial: Callable[[Scratch], Awaitable[list[Finding]]]
) -> list[Finding]:
    """A guardian ends the trial's processes even if this process is killed."""
    guardian = OwnGuardian(f"coord-check-{SystemRandomSource().token(4).hex()}", os.environ)
    processes = GuardianClient(SystemClock(), guardian.connect)
    try:
        with _cancelled_by_signals(), scratch_directory(settings, processes) as scratch:
            try:
                await processes.open()
                async with asyncio.timeout(TIMEOUT_S):
                    return await trial(scratch)
            except StorageError as error:
                return [Finding(f"in a trial start, {error.message}")]
            except TimeoutError:
                return [warning(f"the trial start was given up after {TIMEOUT_S} s")]
            finally:  # Nothing may write to the directory while it is deleted.
                processes.close()
                await guardian.close()
    except StorageError as error:
        return [Finding(error.message)]


@contextmanager
def _cancelled_by_signals() -> Iterator[None]:
    """SIGTERM or SIGHUP cancels this task, and ends the process only after the block."""
    loop, task = asyncio.get_running_loop(), asyncio.current_task()
    numbers = [n for n in (signal.SIGTERM, signal.SIGHUP) if signal.getsignal(n) == signal.SIG_DFL]
    received: list[int] = []

    def cancel(number: int) -> None:
        if task and not received:
            received.append(number)
            task.cancel()

    for number in numbers:
        loop.add_signal_handler(number, cancel, number)
    try:
        yield
    finally:
        for number in numbers:
            loop.remove_signal_handler(number)
        if received:
            signal.raise_signal(received[0])


def untried_script(script: Path, outside: re.Pattern[bytes]) -> list[Finding]:
    """A warning if `first_sql` must not be tried, because it or a file that it includes matches
    `outside`: it would change something other than the scratch database."""
    files = [script.resolve()]
    for file in files:
        with suppress(OSError):  # The trial reports it.
            text = re.sub(rb"(?m)^\s*--.*", b"", file.read_bytes())
            if found := outside.search(text):
                words = " ".join(found[0].decode(errors="replace").split())
                message = f"first_sql was not tried, because `{words}` can act outside the database"
                return [warning(message)]
            names = map(os.fsdecode, INCLUDE.findall(text))
            included = {(one.parent / n).resolve() for n in names for one in (script, file)}
            files += included - set(files)
    return []


def check_new_directory(settings: Database) -> Iterator[Finding]:
    """For a member without data. An agent that runs as root creates the directory anywhere."""
    data = settings.data.absolute()
    existing = next(one for one in (data, *data.parents) if os.path.lexists(one))
    if not existing.is_dir() or not os.access(existing, os.W_OK):
        yield Finding(f"cannot create the database: {existing} is not a writable directory")
    elif not server_can(settings, "-x", existing.parent if existing == data else existing):
        yield Finding(f"the server's user cannot reach {data}: check the directories above it")


def check_listen(settings: Database, listen: str, *, needs_all: bool) -> Iterator[Finding]:
    """`listen`: the server's addresses. `needs_all`: it does not start if one is unusable."""
    names = [name.strip().strip('"') for name in listen.split(",")]
    bound: set[str] = set()
    for name in names:
        local = {"0.0.0.0", "::"} if name == "*" else _local_addresses(name)
        if not local:
            yield Finding(f"listen: this host has no address {name!r}", fatal=needs_all)
        bound |= local
    if needs_all and "::" in bound:  # MariaDB and MySQL then accept IPv4 too.
        bound.add("0.0.0.0")
    own = _local_addresses(settings.host)
    if not bound:
        yield Finding("the server could not listen on any address: correct listen")
    elif not own:  # It may be forwarded, as into a container.
        yield warning(f"[member] address: this host has no address {settings.host}")
    elif not any(bound & {one, "::" if ":" in one else "0.0.0.0"} for one in own):
        yield Finding(
            f"the agent could not reach its server at {settings.host}, which listens only on "
            f"{listen}: set listen, or change [member] address"
        )
    with suppress(OSError, ValueError):
        if settings.port < int(Path("/proc/sys/net/ipv4/ip_unprivileged_port_start").read_text()):
            yield warning(f"port {settings.port} needs the capability CAP_NET_BIND_SERVICE")


def _local_addresses(name: str) -> set[str]:
    found = set()
    with suppress(OSError, ValueError):
        for family, kind, _, _, address in socket.getaddrinfo(name, 0, type=socket.SOCK_STREAM):
            with suppress(OSError), socket.socket(family, kind) as probe:
                probe.bind(address)
                found.add(str(address[0]))
    return found


def check_port(settings: Database) -> Iterator[Finding]:
    """For a member whose server does not run."""
    if fault := why_cannot_listen(settings):
        yield Finding(fault)


def check_memory(setting: str, size: int) -> Iterator[Finding]:
    """Applies the kernel's rule. A test mapping would compete with the member's running server."""
    policy = Path("/proc/sys/vm/overcommit_memory").read_text().strip()
    names = ("CommitLimit", "Hugetlb") if policy == "2" else ("MemTotal", "SwapTotal")
    if size > sum(map(memory_bytes, names)):
        message = f"{setting} needs {size >> 20} MiB, more than this host can provide"
        yield Finding(message, fatal=policy != "1")


def memory_bytes(name: str) -> int:
    """A line of /proc/meminfo."""
    found = re.search(rf"^{name}: *(\d+) kB", Path("/proc/meminfo").read_text(), re.MULTILINE)
    return int(found[1]) << 10 if found else 0
