"""What happens to hosts. Each fault is a context: entered it strikes, left it is over, but for what
it left behind: the service managers see to that."""

import asyncio
import os
import random
import resource
import signal
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import (
    AbstractAsyncContextManager,
    AsyncExitStack,
    asynccontextmanager,
    contextmanager,
    suppress,
)

from coord.sim.env.rng import SimRandomSource
from tools.chaos.network import Weather
from tools.chaos.testbed import Town, signalled

Fault = Callable[[Town, str, random.Random], AbstractAsyncContextManager[None]]
CROWD = 300
"""Strangers that connect at once, and again and again."""
CROWD_PAUSE_S = 0.1
BAD_WEATHER = Weather(loss=0.05, delay_s=0.04, jitter_s=0.03)
"""As between continents, on a bad day."""
SYNC_MS = (20, 100, 500, 2000)
"""How long a slow disk takes: an old one, a busy one, a dying one."""
STEPS_S = (-86_400, -30, 30, 86_400)


# ---- processes ----


@asynccontextmanager
async def killed(town: Town, victim: str, rng: random.Random) -> AsyncIterator[None]:
    await town.stop(victim)
    yield
    town.let_start(victim)


@asynccontextmanager
async def frozen(town: Town, victim: str, rng: random.Random) -> AsyncIterator[None]:
    process = town.process(victim)
    if process:
        signalled(process, signal.SIGSTOP)
    try:
        yield
    finally:
        if process:
            signalled(process, signal.SIGCONT)


@contextmanager
def limited(town: Town, victim: str, what: int, most: int) -> Iterator[None]:
    pid = town.pid(victim)
    try:
        usual = resource.prlimit(pid, what) if pid else (0, 0)
        if pid:
            resource.prlimit(pid, what, (min(most, usual[1]) if usual[1] >= 0 else most, usual[1]))
        yield
    finally:
        if pid:
            with suppress(ProcessLookupError):
                resource.prlimit(pid, what, usual)


@asynccontextmanager
async def without_descriptors(town: Town, victim: str, rng: random.Random) -> AsyncIterator[None]:
    """It can open no file and accept no connection."""
    pid = town.pid(victim)
    with limited(town, victim, resource.RLIMIT_NOFILE, len(os.listdir(f"/proc/{pid}/fd"))):
        yield


@asynccontextmanager
async def without_memory(town: Town, victim: str, rng: random.Random) -> AsyncIterator[None]:
    """It gets hardly more than it has, and is refused then, wherever it asks. So that a node does
    ask, a crowd comes to it."""
    most = data_bytes(town.pid(victim)) + rng.randrange(1 << 20)
    async with AsyncExitStack() as ending:
        ending.enter_context(limited(town, victim, resource.RLIMIT_DATA, most))
        if victim in town.nodes:
            await ending.enter_async_context(flooded(town, victim, rng))
        yield
    if victim not in town.nodes:
        # The gateway's web server is Python's own. It hangs for ever after a thread that could not
        # begin, and nobody would notice: the gateway has no health check.
        await town.stop(victim)
        town.let_start(victim)


def data_bytes(pid: int) -> int:
    """What RLIMIT_DATA limits."""
    with open(f"/proc/{pid}/status") as status:
        return next(int(line.split()[1]) * 1024 for line in status if line.startswith("VmData"))


@asynccontextmanager
async def clock_stepped(town: Town, victim: str, rng: random.Random) -> AsyncIterator[None]:
    """Its wall clock; back again in the end."""
    town.step_clock(victim, rng.choice(STEPS_S))
    yield
    town.step_clock(victim, 0)


# ---- the network ----


@asynccontextmanager
async def cut_off(town: Town, victim: str, rng: random.Random) -> AsyncIterator[None]:
    others = town.others(victim)
    with town.unheard([victim], others), town.unheard(others, [victim]):
        yield


@asynccontextmanager
async def deaf(town: Town, victim: str, rng: random.Random) -> AsyncIterator[None]:
    """It is heard, and hears nobody."""
    with town.unheard(town.others(victim), [victim]):
        yield


@asynccontextmanager
async def mute(town: Town, victim: str, rng: random.Random) -> AsyncIterator[None]:
    """It hears everybody, and is not heard."""
    with town.unheard([victim], town.others(victim)):
        yield


@asynccontextmanager
async def estranged(town: Town, victim: str, rng: random.Random) -> AsyncIterator[None]:
    """It and one node do not reach each other; both reach everybody else."""
    other = rng.choice([name for name in town.nodes if name != victim])
    with town.unheard([victim], [other]), town.unheard([other], [victim]):
        yield


@asynccontextmanager
async def badly_connected(town: Town, victim: str, rng: random.Random) -> AsyncIterator[None]:
    """Packets to and from it are late, and some are lost."""
    others = town.others(victim)
    with (
        town.weather([victim], others, BAD_WEATHER),
        town.weather(others, [victim], BAD_WEATHER),
    ):
        yield


@asynccontextmanager
async def flooded(town: Town, victim: str, rng: random.Random) -> AsyncIterator[None]:
    """A crowd connects to all its ports, says nothing, leaves, and comes again."""
    node, host = town.cluster.nodes[victim], town.hosts[victim].address
    ports = [int(address.rpartition(":")[2]) for address in (node.peer, node.api, node.http)]

    async def come_and_go() -> None:
        while True:
            async with asyncio.TaskGroup() as group:
                for number in range(CROWD):
                    group.create_task(call(host, ports[number % 3]))

    crowd = asyncio.create_task(come_and_go())
    try:
        yield
    finally:
        crowd.cancel()
        await asyncio.wait({crowd})


async def call(host: str, port: int) -> None:
    with suppress(OSError):
        _, writer = await asyncio.open_connection(host, port)
        await asyncio.sleep(CROWD_PAUSE_S)
        writer.close()


# ---- logs ----


@asynccontextmanager
async def log_blocked(town: Town, victim: str, rng: random.Random) -> AsyncIterator[None]:
    """Nothing reads its stdout and stderr. It has to take part all the same."""
    with town.logs[victim].blocked():
        yield
        await town.back(victim)


@asynccontextmanager
async def log_blocked_and_cut_off(
    town: Town, victim: str, rng: random.Random
) -> AsyncIterator[None]:
    async with log_blocked(town, victim, rng), cut_off(town, victim, rng):
        yield


# ---- disks ----


@asynccontextmanager
async def without_power(town: Town, victim: str, rng: random.Random) -> AsyncIterator[None]:
    """All that runs there ends, and what was not synced is lost, whole or in part."""
    await cut_power(town, rng, victim)
    yield
    town.let_start(victim)


async def cut_power(town: Town, rng: random.Random, *victims: str) -> None:
    await town.stop(*victims)
    for victim in victims:
        town.drives[victim].lose_power(SimRandomSource(str(rng.random())))


@asynccontextmanager
async def disk_full(town: Town, victim: str, rng: random.Random) -> AsyncIterator[None]:
    town.drives[victim].fill()
    try:
        yield
    finally:
        town.drives[victim].mend()


@asynccontextmanager
async def disk_slow(town: Town, victim: str, rng: random.Random) -> AsyncIterator[None]:
    town.drives[victim].disk.sync_ms = rng.choice(SYNC_MS)
    yield
    town.drives[victim].mend()


@asynccontextmanager
async def disk_broken(town: Town, victim: str, rng: random.Random) -> AsyncIterator[None]:
    """It reads, and writes no more."""
    town.drives[victim].disk.failing |= {"append", "sync"}
    yield
    town.drives[victim].mend()


# ---- everybody ----


@asynccontextmanager
async def nodes_killed(town: Town, victim: str, rng: random.Random) -> AsyncIterator[None]:
    await town.stop(*town.nodes)
    yield
    town.let_start(*town.nodes)


@asynccontextmanager
async def nodes_without_power(town: Town, victim: str, rng: random.Random) -> AsyncIterator[None]:
    await cut_power(town, rng, *town.nodes)
    yield
    town.let_start(*town.nodes)


@asynccontextmanager
async def bad_weather(town: Town, victim: str, rng: random.Random) -> AsyncIterator[None]:
    everybody = [*town.hosts, "here"]
    with town.weather(everybody, everybody, BAD_WEATHER):
        yield


@asynccontextmanager
async def names_gone(town: Town, victim: str, rng: random.Random) -> AsyncIterator[None]:
    """The name server does not answer. Whoever is connected needs none."""
    town.phone_book.silent = True
    yield
    town.phone_book.silent = False


OF_DISKS: Sequence[Fault] = (without_power, disk_full, disk_slow, disk_broken, nodes_without_power)
OF_CLOCKS: Sequence[Fault] = (clock_stepped,)
EXCUSES: Sequence[Fault] = (nodes_killed, nodes_without_power, bad_weather)
"""These leave too little for the bound to count."""
EVERYWHERE: Sequence[Fault] = (*EXCUSES, names_gone)
ANYONES: Sequence[Fault] = (
    killed, frozen, without_descriptors, without_memory, clock_stepped,
    cut_off, deaf, mute, estranged, badly_connected,
)  # fmt: skip
OF_NODES: Sequence[Fault] = (
    *ANYONES, flooded, without_power, disk_full, disk_slow, disk_broken, *EVERYWHERE,
    log_blocked, log_blocked_and_cut_off,
)  # fmt: skip
OF_MEMBERS: Sequence[Fault] = ANYONES


def title(fault: Fault) -> str:
    return getattr(fault, "__name__", "").replace("_", " ")
