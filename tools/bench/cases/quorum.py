"""The longest commit while one of two PostgreSQL standbys is frozen, compared with Patroni.

One client commits continuously. Each round stops all processes of a standby's host for FROZEN_S,
and measures until SETTLE_S after they have resumed. Only one group runs at a time.
"""

import asyncio
import os
import signal
import time
from collections.abc import Mapping
from contextlib import suppress
from itertools import pairwise
from typing import Any

import psycopg

from coord.agent.databases.postgres.config.settings import newest_programs
from coord.errors import Unavailable
from tools.bench.report import Row, Samples, format_comparison
from tools.bench.systems.patroni.cluster import DEFAULTS, PatroniGroup, install
from tools.harness.group import MEMBERS, until
from tools.harness.postgres import FIRST_SQL, PostgresGroup
from tools.harness.processes import with_descendants
from tools.harness.servers import Tables
from tools.harness.workload import PaymentClient

FROZEN_S, SETTLE_S = 8, 4
SYNCHRONOUS = "SELECT count(*) = 2 FROM pg_stat_replication WHERE sync_priority > 0"
Group = PostgresGroup | PatroniGroup


class QuorumGroup(PostgresGroup):
    def tables(self, name: str) -> Tables:
        tables = super().tables(name)
        tables["postgres"]["synchronous_quorum"] = 1
        return tables


async def longest_commit_ms(group: Group, number: int) -> float:
    primary = await group.wait_until_healthy()
    async with await psycopg.AsyncConnection.connect(group.dsn(), autocommit=True) as server:

        async def both_confirm() -> bool:
            return await (await server.execute(SYNCHRONOUS)).fetchone() == (True,)

        await until(both_confirm)
    standby = [one for one in MEMBERS if one != primary][number % 2]
    agents = group.processes if isinstance(group, PatroniGroup) else group.agents
    pids = with_descendants([agents[standby].pid, group.server_pid(standby)])

    def send(number: signal.Signals) -> None:
        for pid in pids:
            with suppress(ProcessLookupError):
                os.kill(pid, number)

    client = PaymentClient(group.dsn(primary), first=time.monotonic_ns())
    client.start()
    try:
        await client.paid_after(0)
        send(signal.SIGSTOP)
        await asyncio.sleep(FROZEN_S)
        send(signal.SIGCONT)
        await asyncio.sleep(SETTLE_S)
        await client.paid_after(time.monotonic())
    finally:
        send(signal.SIGCONT)
        await client.stop()
    return 1000 * max(later.done_s - one.done_s for one, later in pairwise(client.payments))


async def run(name: str, group: Group, rounds: int) -> dict[str, Any]:
    samples = Samples(name)
    async with group:
        if isinstance(group, PatroniGroup):
            async with await psycopg.AsyncConnection.connect(group.dsn()) as server:
                await server.execute(FIRST_SQL)
        for number in range(rounds):
            samples.add({"longest_commit_ms": await longest_commit_ms(group, number)})
    return {name: samples.summarize()}


async def measure(quick: bool, rounds: int = 0) -> dict[str, object]:
    if (programs := newest_programs()) is None:
        raise Unavailable("PostgreSQL's server is not installed")
    install()
    rounds = rounds or (1 if quick else 4)
    quorum = {**DEFAULTS, "synchronous_mode": "quorum", "synchronous_mode_strict": True}
    return {
        **await run("coord", QuorumGroup(synchronous="strict"), rounds),
        **await run("patroni", PatroniGroup(programs, quorum), rounds),
        **await run("coord_every_standby", PostgresGroup(synchronous="strict"), rounds),
    }


def format_table(measurements: Mapping[str, Any]) -> str:
    return format_comparison("", measurements, [Row("longest commit", "longest_commit_ms", "ms")])
