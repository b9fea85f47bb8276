"""The guest with the primaries of a program and of PostgreSQL runs out of memory, under the units
that `coordctl deploy` generates."""

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from functools import partial
from itertools import pairwise

import aiohttp

from coord.system.memory import DEFAULT_MEMLOCK, UNIT_MEMLOCK, UNIT_OOM_SCORE
from tools.vm import shortage
from tools.vm.checks import Failure, eventually, require
from tools.vm.databases import ORDERS
from tools.vm.guest import Guest
from tools.vm.layout import SERVICE_PORT
from tools.vm.manual import commands, section
from tools.vm.ssh import grant_access
from tools.vm.steps.deploy import primary_of, run_deploy
from tools.vm.steps.python_service import wait_until_well
from tools.vm.steps.service import PROGRAMS
from tools.vm.testbed import Testbed

LEASE_S = 30
TIMING = f"""
[timing]
lease_default = "{LEASE_S}s"
lease_max = "{LEASE_S}s"
election_min = "3s"
election_max = "4s"
"""
"""On a busy host, `deploy` would propose a lease that outlasts the shortages."""
LASTING_S = 2 * LEASE_S
STALLED_MIN_S = 3
PROTECTED = -900
"""The OOM score of nodes, routers and the postmaster."""
PROGRAM, ROUTER_PORT = "web", 8080
GROUPS = (PROGRAM, ORDERS.name)
CALL_INTERVAL_S = 2
ADD_SERVICES = f"""
install -D {PROGRAMS}/gateway.py services/{PROGRAM}/gateway
coordctl service add {PROGRAM} --port {SERVICE_PORT} --router {ROUTER_PORT} \\
  -- /etc/coord-{PROGRAM}/gateway --port {SERVICE_PORT}
coordctl service add {ORDERS.name} --database postgres --router 6432
"""
HUNGRY_QUERY = "SELECT array_agg(repeat('x', 1000000)) FROM generate_series(1, 100000)"

Fill = Callable[[Testbed, Guest], Awaitable[None]]
"""Makes the guest short of memory, and returns when that is over."""


async def deploy_services(testbed: Testbed) -> None:
    """Deploy PostgreSQL and a program that reports when it runs."""
    workstation = testbed.workstation
    await grant_access(testbed)
    workstation.programs = testbed.checkout / "venv/bin"
    await workstation.run(commands(section("how-to/install.md", "## 1.").block())[0])
    workstation.cluster /= "shop"
    await workstation.run(ADD_SERVICES)
    with (workstation.cluster / "cluster.toml").open("a") as file:
        file.write(TIMING)
    await run_deploy(testbed)
    await ORDERS.create_table(testbed)


async def fill_without_swap(testbed: Testbed) -> None:
    """Fill the memory of their primaries' guest."""
    await _fill_in_all_ways(testbed, swap=False)


async def fill_with_swap(testbed: Testbed) -> None:
    """The same with swap."""
    await _fill_in_all_ways(testbed, swap=True)


async def _fill_in_all_ways(testbed: Testbed, *, swap: bool) -> None:
    guest = testbed.guests[0]
    await shortage.prepare(guest, swap=swap)
    await _wait_until_well(testbed)
    for way, fill in WAYS.items():
        await _move_primaries(testbed, guest)
        await _require_protection(testbed, guest)
        print(f"  {way}:")
        evidence = await _survive(testbed, guest, fill)
        # The kernel may evict and read code for minutes before it kills anything.
        thrashed = evidence.stalled_s >= STALLED_MIN_S and evidence.refaults
        require(evidence.victims or thrashed, "memory was not short")
        require(bool(evidence.swapped_out) == swap, f"{evidence.swapped_out} pages swapped out")
        protected = [name for name, score in evidence.victims if score <= PROTECTED]
        require(not protected, f"the OOM killer chose {protected}")


async def _survive(testbed: Testbed, guest: Guest, fill: Fill) -> shortage.Evidence:
    """Rows are also written through the guest's own router, which could reach a former primary."""
    rows: set[str] = set()

    async def insert(router: Guest) -> None:
        rows.add(await ORDERS.insert(testbed, router))

    other = _others(testbed, guest)[0]
    before, start_s = await shortage.read_counters(guest), time.monotonic()
    async with (
        _calling(partial(_call_program, other)) as answers_s,
        _calling(partial(insert, other)) as commits_s,
        _calling(partial(insert, guest)),
    ):
        await fill(testbed, guest)
        end_s = time.monotonic()
        await _wait_until_well(testbed)
    well_s = time.monotonic()
    evidence = await shortage.read_evidence(guest, before)
    print(f"    lasted {end_s - start_s:.0f} s, and all was well {well_s - end_s:.0f} s later")
    print(f"    {evidence}")
    for group, times_s in zip(GROUPS, (answers_s, commits_s), strict=True):
        pause_s = max(b - a for a, b in pairwise([start_s, *times_s, well_s]))
        member, term = await primary_of(testbed, group)
        print(f"    {group}: answers up to {pause_s:.0f} s apart; now on {member}, term {term}")
    testbed.require_no_overlap()
    await ORDERS.require_rows(testbed, rows)
    return evidence


async def _leak(testbed: Testbed, guest: Guest) -> None:
    pid = (await testbed.running_program()).pid
    await guest.run(f"sudo kill -USR2 {pid}")
    await eventually(lambda: guest.run(f"test ! -e /proc/{pid}"), interval_s=10)


async def _query(testbed: Testbed, guest: Guest) -> None:
    with suppress(Failure):
        await ORDERS.sql(testbed, HUNGRY_QUERY, _others(testbed, guest)[0], timeout_s=600)


async def _hold_without_network(testbed: Testbed, guest: Guest) -> None:
    """The guest must stop its primaries while memory is short. The workstation still reaches it.
    Other primaries must work before this shortage ends."""
    others, old = _others(testbed, guest), await testbed.running_program()

    async def route(action: str) -> None:
        command = f"sudo ip route {action} blackhole {guest.address}"
        await asyncio.gather(*(other.run(command) for other in others))

    filling = asyncio.create_task(shortage.fill(guest, f"hold {2 * LASTING_S}"))
    await asyncio.sleep(LASTING_S / 2)
    await route("add")
    try:
        new = await testbed.running_program(after=old)
        await eventually(lambda: ORDERS.sql(testbed, "DELETE FROM items WHERE false", others[0]))
        require(not filling.done(), "the successors began only after the shortage")
        await asyncio.sleep(5)  # For the old program's reports, if it still runs.
        print(f"    {old} last worked {new.first_s - old.last_s:.1f} s before {new} began")
    finally:
        await route("delete")
    await filling


def _filler(arguments: str) -> Fill:
    return lambda _, guest: shortage.fill(guest, arguments)


WAYS: dict[str, Fill] = {
    "another program grows": _filler("grow"),
    "the program leaks": _leak,
    "a query grows": _query,
    "another program holds all memory": _filler(f"hold {LASTING_S}"),
    "the same without a network": _hold_without_network,
    "many small processes start": _filler(f"swarm {LASTING_S}"),
}


async def _wait_until_well(testbed: Testbed) -> None:
    await testbed.healthy_nodes()
    # A rewind sets the commits aside that no standby has acknowledged.
    await wait_until_well(testbed, GROUPS, harmless="it keeps replaced data")
    for router in testbed.guests:
        await eventually(partial(_call_program, router))
        await eventually(partial(ORDERS.insert, testbed, router))


async def _move_primaries(testbed: Testbed, guest: Guest) -> None:
    for group in GROUPS:
        if (await primary_of(testbed, group))[0] != guest.name:
            await testbed.workstation.run(f"coordctl switchover {group} --to {guest.name}")
            await _wait_until_well(testbed)


async def _require_protection(testbed: Testbed, guest: Guest) -> None:
    """Checks that the kernel applies the units' settings to their processes."""
    processes = await shortage.list_processes(guest)
    for kind in ("coordd@", "coord-router@"):
        own = [one for one in processes if one.unit.startswith(kind)]
        require(any(one.locked_kb for one in own), f"{kind} has locked nothing: {own}")
        for one in own:
            settings = (one.oom_score, one.lock_limit, one.swap_limit, one.swapped_kb)
            require(settings == (PROTECTED, "unlimited", "0", 0), f"not protected: {one}")
    for group in GROUPS:
        own = [one for one in processes if one.unit == f"coord-agent@{group}.service"]
        locked = [one.name for one in own if one.locked_kb and one.oom_score <= PROTECTED]
        require(
            len(locked) >= 3 and "coord-guardian" in locked,
            f"of {group}'s parent, agent and guardian, only {locked} are protected",
        )
    scores = sorted(one.oom_score for one in processes if one.name == "postgres")
    require(scores[0] == PROTECTED and not any(scores[1:]), f"PostgreSQL's OOM scores: {scores}")
    pid = (await testbed.running_program()).pid
    for one in processes:
        if one.unit == f"coord-agent@{PROGRAM}.service":
            wanted = (0, DEFAULT_MEMLOCK) if one.pid == pid else (UNIT_OOM_SCORE, UNIT_MEMLOCK)
            require((one.oom_score, int(one.lock_limit)) == wanted, f"not {wanted}: {one}")


async def _call_program(router: Guest) -> None:
    url, timeout = f"http://{router.address}:{ROUTER_PORT}/", aiohttp.ClientTimeout(total=10)
    try:
        async with aiohttp.request("GET", url, timeout=timeout, raise_for_status=True):
            pass
    except (aiohttp.ClientError, TimeoutError) as error:
        raise Failure(f"{url} does not answer: {error!r}") from None


@asynccontextmanager
async def _calling(call: Callable[[], Awaitable[None]]) -> AsyncIterator[list[float]]:
    """Repeats the call. Yields the times at which it has succeeded."""
    answers_s: list[float] = []
    stop = asyncio.Event()

    async def keep_calling() -> None:
        while not stop.is_set():
            with suppress(Failure):
                await call()
                answers_s.append(time.monotonic())
            await asyncio.sleep(CALL_INTERVAL_S)

    caller = asyncio.create_task(keep_calling())
    try:
        yield answers_s
    finally:
        stop.set()
        await caller


def _others(testbed: Testbed, guest: Guest) -> list[Guest]:
    return [other for other in testbed.guests if other is not guest]
