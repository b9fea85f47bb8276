"""Failover between real MySQL servers while a client writes continuously."""

import pytest

from tools.harness.group import until
from tools.harness.mysql import NO_MYSQL, MysqlGroup, MysqlPaymentClient
from tools.harness.servers import bin_dir

pytestmark = pytest.mark.slow

WAITING = (
    "SELECT 1 FROM information_schema.processlist WHERE state LIKE 'Waiting for semi-sync ACK%'"
)


class Pair(MysqlGroup):
    members = ("db-1", "db-2")


@pytest.mark.skipif(not bin_dir("mysql"), reason=NO_MYSQL)
async def test_acknowledged_commits_are_kept_and_unreplicated_ones_are_discarded() -> None:
    async with Pair(synchronous="strict", fsync=False, nodes=1) as pair:
        first = await pair.primary()
        (second,) = set(pair.members) - {first}
        client = MysqlPaymentClient(pair)
        await client.wait_for_payment()

        # The servers survive their agents, and the new agents take them over.
        servers = {name: pair.server_pid(name) for name in pair.members}
        await pair.kill_agents()
        await client.wait_for_payment()
        assert await pair.wait_until_healthy() == first
        assert {name: pair.server_pid(name) for name in pair.members} == servers

        # These payments have been received by the standby, and not applied.
        pair.query(second, "STOP REPLICA SQL_THREAD")
        await client.wait_for_payment()
        await pair.kill_host(second)

        async def waits() -> bool:
            return bool(pair.query(first, WAITING))

        await until(waits)
        await pair.kill_host(first)
        await pair.restart_host(second)
        assert await pair.primary(other_than=first) == second

        # It returns with a commit that was never acknowledged. New commits wait for a standby, and
        # must not block it from being cloned as one.
        await pair.restart_host(first)
        await client.wait_for_payment()
        assert "it has transactions that the primary never had" in pair.log(first)
        assert await pair.wait_until_healthy() == second
        assert await client.lost() == set()
