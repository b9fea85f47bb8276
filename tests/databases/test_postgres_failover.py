"""Failover among three real PostgreSQL servers while clients write to all of them."""

import struct
import time

import pytest

from tools.harness.group import MEMBERS, until
from tools.harness.haproxy import haproxy
from tools.harness.postgres import PostgresGroup
from tools.harness.workload import PaymentClient, overlaps

pytestmark = pytest.mark.slow


class QuietGroup(PostgresGroup):
    """Standbys send no status updates while they receive no new WAL."""

    def tables(self, name):
        tables = super().tables(name)
        quiet = ("wal_sender_timeout", "wal_receiver_timeout", "wal_receiver_status_interval")
        tables["postgres"]["options"] += [f"{option}=1min" for option in quiet]
        return tables


@pytest.mark.needs("postgres", "haproxy")
async def test_no_acknowledged_commit_is_lost_and_two_servers_never_accept_writes_at_once() -> None:
    async with (
        QuietGroup(synchronous="on", fsync=False, nodes=1) as group,
        haproxy(group) as anywhere,
    ):
        clients = [
            PaymentClient(group.dsn(name), 10**9 * index) for index, name in enumerate(MEMBERS, 1)
        ]
        proxied = PaymentClient(anywhere)
        clients.append(proxied)
        for client in clients:
            client.start()
        first = await group.primary()
        first_client = clients[MEMBERS.index(first)]
        await first_client.paid_after(0)

        # Kill only the server: it restarts in place.
        await group.kill_server(first)
        await first_client.paid_after(time.monotonic())
        assert await group.primary() == first
        await group.wait_until_healthy()

        # Kill all processes of its host: a standby is promoted when the lease expires.
        await group.kill_host(first)
        second = await group.primary(other_than=first)
        await clients[MEMBERS.index(second)].paid_after(time.monotonic())
        await proxied.paid_after(time.monotonic())

        # It returns with another database's data, and logs that.
        await group.agents[first].wait()
        control = group.folder / first / "data/global/pg_control"
        stored = control.read_bytes()
        control.write_bytes(struct.pack("=Q", 42) + stored[8:])
        await group.start(first)
        await until(
            lambda: _logged(group, first, "holds another database: its system identifier is 42")
        )

        # With its own data, it is rewound to the new primary and becomes promotable again.
        group.agents[first].terminate()
        await group.agents[first].wait()
        control.write_bytes(stored)
        await group.start(first)
        assert await group.wait_until_healthy() == second
        await group.switchover()
        third = await group.primary(other_than=second)
        await clients[MEMBERS.index(third)].paid_after(time.monotonic())
        await proxied.paid_after(time.monotonic())

        for client in clients:
            await client.stop()
        assert [await client.lost(group.dsn(third)) for client in clients] == [set()] * 4
        payments = [payment for client in clients for payment in client.payments]
        assert len({payment.timeline for payment in payments}) == 3
        assert overlaps(payments) == 0

        # A commit that waits for a lost standby is released even if no other client writes.
        # PostgreSQL itself rechecks only when the other standby reports, which takes 15 s here.
        assert await group.wait_until_healthy() == third
        assert "rewinding" not in group.log(second)  # It had handed over cleanly.
        await group.kill_host(second)
        started_s = time.monotonic()
        async with await group.connect(third) as connection:
            await connection.execute("INSERT INTO payments VALUES (0)")
        assert time.monotonic() - started_s < 8


async def _logged(group: PostgresGroup, name: str, message: str) -> bool:
    return message in group.log(name)
