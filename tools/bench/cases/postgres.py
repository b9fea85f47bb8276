"""PostgreSQL write downtime, compared with default and tuned Patroni.

Downtime runs from the kill to the first commit on the next primary. Each round kills the server
alone, all processes of its host, and the host and the cluster leader. Every second round also kills
the cluster leader alone. The trials mostly wait, so all groups run at once. Each starts no further
trial after --seconds. Replication is asynchronous. After a failed attempt, the client waits for 2 %
of the downtime so far, so a downtime is measured at most that much too long.
"""

import asyncio
import random
import time
from collections.abc import Callable, Mapping
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path
from typing import Any

import psycopg

from coord.agent.databases.postgres.config.settings import newest_programs
from coord.errors import CoordError, Unavailable
from tools.bench.process_stats import wait_for_spare_cpu
from tools.bench.report import Samples, format_postgres_table, print_progress
from tools.bench.systems.patroni.cluster import DEFAULTS, TUNED, PatroniGroup, install
from tools.harness.postgres import FIRST_SQL, PostgresGroup
from tools.harness.workload import TIMEOUT_S, PaymentClient

LEASE_S = 3
KILLS = ("host_s", "server_s", "host_leader_s")
LEADER = "leader"
SPARE_CPU_S = 45.0
"""The longest wait for the other groups to start."""
BACKOFF = 0.02
"""The client pauses for this share of the downtime so far, which is also the largest error. Without
a pause, its logins to the standbys would use a whole core."""


class CoordGroup(PostgresGroup):
    async def primary(self, *, other_than: str = "") -> str:
        """Slows down `wait_until_healthy`, whose logins would take CPU from the other groups."""
        await asyncio.sleep(0.5)
        return await super().primary(other_than=other_than)


Group = CoordGroup | PatroniGroup
format_table = format_postgres_table


class Database:
    """A group of three servers and its measurements."""

    def __init__(
        self, name: str, make: Callable[[], Group], settings: str, lease_s: int, interval_s: float
    ) -> None:
        """`interval_s`: how often the primary renews its lease."""
        self.name, self._make, self._settings = name, make, settings
        self._lease_s, self._interval_s = lease_s, interval_s
        self._samples = Samples(name)
        self._lost = 0
        self._replaced: list[bool] = []
        self._errors: list[str] = []

    async def run(self, rounds: int, end_s: float, *, quick: bool) -> None:
        """Spread the trials until `end_s`. A group that does not recover is replaced."""
        trials = [one for n in range(rounds) for one in (KILLS if n % 2 else (*KILLS, LEADER))]
        group = None
        async with AsyncExitStack() as stack:
            for done, trial in enumerate(trials):
                now_s = time.monotonic()
                if now_s > end_s and not quick:
                    return
                next_s = now_s + (end_s - now_s) / (len(trials) - done) * random.uniform(0.7, 1)
                try:
                    if group is None:
                        group = await self._start(stack)
                        await wait_for_spare_cpu(0 if quick else SPARE_CPU_S)
                    if trial == LEADER:
                        await self._kill_leader(group)
                    else:
                        await self._kill_primary(group, trial)
                except (CoordError, OSError, psycopg.Error) as error:
                    print_progress(f"{self.name}: {trial}: {error!r}")
                    self._errors.append(f"{trial}: {error!r}")
                    group = None
                    await stack.aclose()
                await asyncio.sleep(next_s - time.monotonic())

    def summarize(self) -> dict[str, Any]:
        return self._samples.summarize() | {
            "settings": self._settings,
            "lost_transactions": self._lost,
            "lost_of": f"{sum(self._replaced)} of {len(self._replaced)}",
            "stuck": len(self._errors),
            "errors": self._errors,
        }

    async def _start(self, stack: AsyncExitStack) -> Group:
        group = self._make()
        await stack.enter_async_context(group)
        if isinstance(group, PatroniGroup):
            async with await psycopg.AsyncConnection.connect(group.dsn()) as server:
                await server.execute(FIRST_SQL)
        return group

    async def _kill_primary(self, group: Group, metric: str) -> None:
        """Kill the primary while a client writes, and wait until the group has recovered."""
        client = PaymentClient(group.dsn(), first=time.monotonic_ns(), backoff=BACKOFF)
        victim, leader = await group.wait_until_healthy(), await group.cluster.ready()
        # Vary the point in the heartbeat interval at which the kill happens.
        await asyncio.sleep(random.uniform(0, self._interval_s))
        await wait_for_spare_cpu(3)  # Restarting a server is limited by CPU.
        client.start()
        try:
            await client.paid_after(0)
            await asyncio.sleep(1)
            at_s = time.monotonic()
            await (group.kill_server if metric == "server_s" else group.kill_host)(victim)
            if metric == "host_leader_s":
                await group.cluster.kill(leader)
            async with asyncio.timeout(TIMEOUT_S):
                self._samples.add({metric: await client.recovered_after(at_s) - at_s})
        finally:
            await client.stop()
        await group.cluster.start(leader)
        if metric != "server_s":
            await group.restart_host(victim)
        await group.wait_until_healthy()
        self._lost += len(await client.lost())

    async def _kill_leader(self, group: Group) -> None:
        primary, leader = await group.wait_until_healthy(), await group.cluster.ready()
        before = group.server_pid(primary)  # A primary that steps down stops its server.
        await group.cluster.kill(leader)
        await asyncio.sleep(self._lease_s + 1)
        await group.cluster.start(leader)
        self._replaced.append(group.server_pid(await group.wait_until_healthy()) != before)


def under_coord(name: str, lease_s: int) -> Database:
    make = partial(CoordGroup, lease=f"{lease_s}s")
    return Database(name, make, f"lease {lease_s} s", lease_s, lease_s / 3)


def under_patroni(name: str, programs: Path, settings: Mapping[str, int]) -> Database:
    make = partial(PatroniGroup, programs, settings)
    text = "ttl {ttl} s, loop_wait {loop_wait} s".format(**settings)
    return Database(name, make, text, settings["ttl"], settings["loop_wait"])


async def measure(quick: bool, seconds: float = 0, rounds: int = 0) -> dict[str, object]:
    programs = newest_programs()
    if programs is None:
        raise Unavailable("PostgreSQL's server is not installed")
    install()
    databases = (
        under_coord("coord_same_lease", TUNED["ttl"]),
        under_patroni("patroni_tuned", programs, TUNED),
        under_coord("coord", LEASE_S),
        under_patroni("patroni", programs, DEFAULTS),
    )
    end_s = time.monotonic() + (seconds or (0 if quick else 400))
    async with asyncio.TaskGroup() as tasks:
        for one in databases:
            tasks.create_task(one.run(rounds or (1 if quick else 5), end_s, quick=quick))
    found = {one.name: one.summarize() for one in databases}

    def ratio(patroni: str, coord: str, metric: str) -> float | None:
        theirs, ours = found[patroni].get(metric), found[coord].get(metric)
        return round(theirs / ours, 1) if theirs and ours else None

    return {
        "coord_s": found["coord"].get("host_s"),
        "patroni_s": found["patroni"].get("host_s"),
        "ratio": ratio("patroni", "coord", "host_s"),
        "same_lease_ratio": ratio("patroni_tuned", "coord_same_lease", "host_s"),
        "lost_transactions": found["coord"]["lost_transactions"],
        "patroni_lost_transactions": found["patroni"]["lost_transactions"],
        "coord_restart_s": found["coord"].get("server_s"),
        "patroni_restart_s": found["patroni"].get("server_s"),
        "restart_ratio": ratio("patroni", "coord", "server_s"),
        "tuned_restart_ratio": ratio("patroni_tuned", "coord", "server_s"),
        **found,
    }
