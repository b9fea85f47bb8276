"""PostgreSQL: from the end of a primary to the first payment on the next one, beside Patroni with
etcd, in turns. Killed are: the server alone; all processes of its host in one stroke; those and the
coordinators' leader; that leader alone."""

import asyncio
import random
import time

import psycopg

from coord.agent.drivers.postgres.settings import newest_programs
from coord.errors import Unavailable
from tools.bench.report import Samples, postgres_table
from tools.bench.systems.patroni.cluster import SETTINGS, PatroniGroup, install
from tools.harness.postgres import FIRST_SQL, PostgresGroup
from tools.harness.workload import PaymentClient

LEASE_S = 3

table = postgres_table


async def measure(quick: bool) -> dict[str, object]:
    programs = newest_programs()
    if programs is None:
        raise Unavailable("PostgreSQL's server is not installed")
    install()
    rounds = 1 if quick else 3
    async with PostgresGroup(lease=f"{LEASE_S}s") as group, PatroniGroup(programs) as patroni:
        async with await psycopg.AsyncConnection.connect(patroni.dsn()) as server:
            await server.execute(FIRST_SQL)
        both = Database("coord", group, LEASE_S), Database("patroni", patroni, SETTINGS["ttl"])
        for _ in range(rounds):
            for figure in ("server_s", "host_s", "host_leader_s"):
                for database in both:
                    await database.kill_primary(figure)
            for database in both:
                await database.kill_leader()
    ours, theirs = (
        one.samples.figures()
        | {"lost_transactions": one.lost, "lost_of": f"{one.replaced} of {rounds}"}
        for one in both
    )
    return {
        "coord_s": ours["host_s"],
        "patroni_s": theirs["host_s"],
        "ratio": round(theirs["host_s"] / ours["host_s"], 1),
        "lost_transactions": ours["lost_transactions"],
        "patroni_lost_transactions": theirs["lost_transactions"],
        "coord_restart_s": ours["server_s"],
        "patroni_restart_s": theirs["server_s"],
        "restart_ratio": round(theirs["server_s"] / ours["server_s"], 1),
        "coord": ours | {"settings": f"lease {LEASE_S} s"},
        "patroni": theirs | {"settings": "ttl {ttl} s, loop_wait {loop_wait} s".format(**SETTINGS)},
    }


class Database:
    """Three servers, and what became of them."""

    def __init__(self, name: str, group: PostgresGroup | PatroniGroup, lease_s: int) -> None:
        self.samples = Samples(name)
        self.lost = self.replaced = 0
        self._group, self._lease_s = group, lease_s

    async def kill_primary(self, figure: str) -> None:
        """While a customer pays. Returns when all is whole again."""
        group, payer = self._group, PaymentClient(self._group.dsn(), first=time.monotonic_ns())
        victim, leader = await group.wait_until_healthy(), await group.cluster.ready()
        payer.start()
        await payer.paid_after(0)
        # Not always in the same phase of its rhythm.
        await asyncio.sleep(random.uniform(0, self._lease_s / 2))
        at_s = time.monotonic()
        await (group.kill_server if figure == "server_s" else group.kill_host)(victim)
        if figure == "host_leader_s":
            await group.cluster.kill(leader)
        self.samples.add({figure: await payer.back_after(at_s) - at_s})
        await payer.stop()
        await group.cluster.start(leader)
        if figure != "server_s":
            await group.restart_host(victim)
        await group.wait_until_healthy()
        self.lost += len(await payer.lost())

    async def kill_leader(self) -> None:
        group = self._group
        primary, leader = await group.wait_until_healthy(), await group.cluster.ready()
        before = group.server_pid(primary)  # A primary that steps down ends its server.
        await group.cluster.kill(leader)
        await asyncio.sleep(self._lease_s + 1)
        await group.cluster.start(leader)
        self.replaced += group.server_pid(await group.wait_until_healthy()) != before
