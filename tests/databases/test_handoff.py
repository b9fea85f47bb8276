"""A database server outlives its agent, and never its lease."""

import asyncio
import sys
import time

import pytest

from tests.support.processes import is_alive, kill_with_spare
from tools.harness.postgres import PostgresGroup
from tools.harness.workload import PaymentClient, overlaps

pytestmark = pytest.mark.slow


class Pair(PostgresGroup):
    members = ("db-1", "db-2")


@pytest.mark.needs("postgres")
async def test_a_server_survives_agent_restarts_and_stops_with_its_lease_without_an_agent() -> None:
    async with Pair(synchronous="on", fsync=False, nodes=1) as pair:
        primary = await pair.primary()
        (standby,) = set(pair.members) - {primary}
        clients = [
            PaymentClient(pair.dsn(name), 10**9 * index) for index, name in enumerate(pair.members)
        ]
        for client in clients:
            client.start()
        primary_client = clients[pair.members.index(primary)]
        await primary_client.paid_after(0)

        # Both agents crash. Their successors keep the same servers, session and term.
        servers = {name: pair.server_pid(name) for name in pair.members}
        before = await pair.status(primary)
        await pair.kill_agents()
        after = await pair.status(primary)
        assert after["term"] == before["term"]

        # An upgrade does the same.
        reload = ("-m", "coord.agent.main", "--config", pair.folder / primary / "agent.toml")
        reloading = await asyncio.create_subprocess_exec(sys.executable, *reload, "reload")
        assert await reloading.wait() == 0
        last = await pair.replaced(primary, after)
        assert last["term"] == before["term"]
        await primary_client.paid_after(time.monotonic())
        assert {name: pair.server_pid(name) for name in pair.members} == servers
        assert primary_client.failures == []

        # The new agent knows the promotable standbys: commits continue without a lost standby, but
        # only after it has been removed from that list.
        await pair.kill_host(standby)
        await primary_client.paid_after(time.monotonic())
        await pair.restart_host(standby)
        assert await pair.wait_until_healthy() == primary

        # No agent comes back: the server is dead before another one accepts writes.
        (pair.folder / primary / "agent.toml").write_text("nonsense")
        kill_with_spare(pair.agents[primary].pid, last["agent"])
        assert await pair.primary(other_than=primary) == standby
        assert not is_alive(servers[primary])
        await clients[pair.members.index(standby)].paid_after(time.monotonic())
        for client in clients:
            await client.stop()
        assert [await client.lost(pair.dsn(standby)) for client in clients] == [set()] * 2
        assert overlaps(payment for client in clients for payment in client.payments) == 0
