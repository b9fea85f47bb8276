"""Faults of a host that runs `coord-agent`, alone and combined with a network cut."""

import asyncio
import random
import resource
import shutil
import signal
import time
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager, suppress
from functools import partial
from pathlib import Path

from tools.chaos.agents import CLONE, LEASE_S, send_signal
from tools.chaos.faults import Fault, cut_off, descriptors, disk_full, log_blocked
from tools.chaos.testbed import Testbed

PROCESSES = ("agent", "parent", "guardian")
SLOW_MS = LEASE_S * 1000 // 4
"""Longer than the margin between the kill deadline and the end of the lease, yet short enough for
a new agent to take over the session."""
STALLED_MS = LEASE_S * 1500
BROKEN_MAX_S = 35
TASKS_MAX = 100


@asynccontextmanager
async def killed(
    process: str, testbed: Testbed, victim: str, rng: random.Random
) -> AsyncIterator[None]:
    """The service manager does not restart anything meanwhile: the other processes have to cope."""
    pids = await testbed.agents[victim].processes()
    with testbed.no_restart(victim):
        send_signal([pids[process]], signal.SIGKILL)
        yield


@asynccontextmanager
async def frozen(
    process: str, testbed: Testbed, victim: str, rng: random.Random
) -> AsyncIterator[None]:
    pids = await testbed.agents[victim].processes()
    send_signal([pids[process]], signal.SIGSTOP)
    try:
        yield
    finally:
        send_signal([pids[process]], signal.SIGCONT)


@asynccontextmanager
async def rebooted(testbed: Testbed, victim: str, rng: random.Random) -> AsyncIterator[None]:
    with testbed.no_restart(victim):
        await testbed.agents[victim].kill()
        testbed.agents[victim].change_boot_id()
        yield


@asynccontextmanager
async def reloaded(testbed: Testbed, victim: str, rng: random.Random) -> AsyncIterator[None]:
    await testbed.agents[victim].reload()
    yield


@asynccontextmanager
async def cloned(testbed: Testbed, victim: str, rng: random.Random) -> AsyncIterator[None]:
    """A new standby starts from a copy of the victim's state directory."""
    original, clone = testbed.agents[victim], testbed.agents[CLONE]
    await asyncio.to_thread(_copy_state, original.state, clone.state)
    clone.change_boot_id()
    await clone.start(clone_of=original)
    try:
        await clone.joined()
        yield
    finally:
        await clone.kill()


def _copy_state(source: Path, target: Path) -> None:
    shutil.rmtree(target)
    target.mkdir()
    for file in source.iterdir():
        with suppress(FileNotFoundError):  # A temporary file that was renamed meanwhile.
            (target / file.name).write_bytes(file.read_bytes())


@asynccontextmanager
async def disk_delayed(
    delay_ms: int, testbed: Testbed, victim: str, rng: random.Random
) -> AsyncIterator[None]:
    disk = testbed.disks[victim]
    disk.rename_ms = disk.memory.sync_ms = delay_ms
    try:
        yield
    finally:
        disk.repair()


@contextmanager
def exhausted(
    limit: int, pids: Sequence[int], all_pids: Callable[[], Sequence[int]]
) -> Iterator[None]:
    """`all_pids` includes the children of `pids`."""
    usual = resource.getrlimit(limit)
    for pid in pids:
        with suppress(ProcessLookupError, FileNotFoundError):
            soft = _first_free_descriptor(pid) if limit == resource.RLIMIT_NOFILE else 1
            resource.prlimit(pid, limit, (soft, usual[1]))
    try:
        yield
    finally:
        # Children inherit the limit. The second pass finds those forked during the first.
        for _ in range(2):
            for pid in all_pids():
                with suppress(ProcessLookupError, PermissionError):  # A server has its own user.
                    resource.prlimit(pid, limit, usual)


def _first_free_descriptor(pid: int) -> int:
    used = descriptors(pid)
    return min(set(range(len(used) + 1)) - used)


@asynccontextmanager
async def limited(
    limit: int, testbed: Testbed, victim: str, rng: random.Random
) -> AsyncIterator[None]:
    """Parent, agent and guardian get no more of a resource. The program is not affected."""
    host = testbed.agents[victim]
    with exhausted(limit, list((await host.processes()).values()), host.pids):
        yield


@asynccontextmanager
async def without_processes(
    testbed: Testbed, victim: str, rng: random.Random
) -> AsyncIterator[None]:
    """No fork and no new thread. Uses a cgroup because RLIMIT_NPROC does not apply to root."""
    limit = testbed.agents[victim].process_limit
    assert limit is not None
    limit.write_text("0")
    try:
        yield
    finally:
        limit.write_text("max")


@asynccontextmanager
async def program_broken(
    testbed: Testbed, victim: str, rng: random.Random, number: signal.Signals = signal.SIGUSR2
) -> AsyncIterator[None]:
    """It answers no caller until it is restarted.

    If the agent does not do that, the check of "ok" fails the run, and this fault ends it."""
    host, until_s = testbed.agents[victim], time.monotonic() + BROKEN_MAX_S
    if pid := (await host.joined())["pid"]:
        send_signal([pid], number)
        while pid in host.pids():
            if time.monotonic() > until_s:
                send_signal([pid], signal.SIGKILL)
            await asyncio.sleep(0.5)
    yield


@asynccontextmanager
async def program_leaks(testbed: Testbed, victim: str, rng: random.Random) -> AsyncIterator[None]:
    """It uses up the threads of its host, so that its check cannot begin either."""
    limit = testbed.agents[victim].process_limit
    assert limit is not None
    limit.write_text(str(TASKS_MAX))
    try:
        async with program_broken(testbed, victim, rng, signal.SIGUSR1):
            yield
    finally:
        limit.write_text("max")


@asynccontextmanager
async def cut_until_failover(
    testbed: Testbed, victim: str, rng: random.Random
) -> AsyncIterator[None]:
    """The cut lasts until another host's program runs, which is when an overlap would show.

    The service manager waits too, because its cleanup would hide a failure to fence."""
    with testbed.no_restart(victim):
        async with cut_off(testbed, victim, rng):
            await testbed.programs.primary(other_than=victim)
            await asyncio.sleep(LEASE_S / 6)
    yield


@asynccontextmanager
async def combined(
    first: Fault, second: Fault, testbed: Testbed, victim: str, rng: random.Random
) -> AsyncIterator[None]:
    async with first(testbed, victim, rng), second(testbed, victim, rng):
        yield


def _with_cuts(faults: dict[str, Fault]) -> dict[str, Fault]:
    return faults | {
        f"{name} and cut off": partial(combined, fault, cut_until_failover)
        for name, fault in faults.items()
    }


_disk_slow = partial(disk_delayed, SLOW_MS)
_disk_stalled = partial(disk_delayed, STALLED_MS)
NEED_DISKS = _with_cuts(
    {
        "agent disk slow": _disk_stalled,
        "agent disk full": disk_full,
        "agent disk slow during reload": partial(combined, _disk_slow, reloaded),
        "agent disk stalled during reload": partial(combined, _disk_stalled, reloaded),
        "agent disk full during reload": partial(combined, disk_full, reloaded),
    }
)
NEED_CGROUPS = _with_cuts({"agent without processes": without_processes})
PROGRAM_FAULTS: dict[str, Fault] = {
    "program broken": program_broken,
    "program leaks threads": program_leaks,
}
AGENT_FAULTS: dict[str, Fault] = {
    "agent cut off": cut_until_failover,
    "agent host rebooted": rebooted,
    **_with_cuts(
        {
            "agent host cloned": cloned,
            "agent log blocked": log_blocked,
            "agent reloaded": reloaded,
            "agent without descriptors": partial(limited, resource.RLIMIT_NOFILE),
            "agent without memory": partial(limited, resource.RLIMIT_DATA),
            **{f"{process} killed": partial(killed, process) for process in PROCESSES},
            **{f"{process} frozen": partial(frozen, process) for process in PROCESSES},
        }
    ),
    **NEED_DISKS,
    **NEED_CGROUPS,
}
