"""Two real MySQL servers, a customer who pays all the time, and the end of both hosts."""

import pytest

from tools.harness.mysql import NO_MYSQL, MysqlGroup, MysqlPaymentClient, find_mysql_bin_dir
from tools.harness.postgres import until

WAITING = (
    "SELECT 1 FROM information_schema.processlist WHERE state LIKE 'Waiting for semi-sync ACK%'"
)


class Pair(MysqlGroup):
    members = ("db-1", "db-2")


@pytest.mark.skipif(not find_mysql_bin_dir(), reason=NO_MYSQL)
async def test_what_was_acknowledged_is_kept_and_what_nobody_else_has_is_given_up() -> None:
    async with Pair(synchronous="strict", fsync=False, nodes=1) as pair:
        first = await pair.primary()
        (second,) = set(pair.members) - {first}
        payer = MysqlPaymentClient(pair)
        await payer.wait_for_payment()

        # The servers outlive their agents, and the next ones know whom they keep.
        servers = {name: pair.server_pid(name) for name in pair.members}
        await pair.kill_agents()
        await payer.wait_for_payment()
        assert await pair.wait_until_healthy() == first
        assert {name: pair.server_pid(name) for name in pair.members} == servers

        # These payments have been received by the standby, and not applied.
        pair.query(second, "STOP REPLICA SQL_THREAD")
        await payer.wait_for_payment()
        await pair.kill_host(second)

        async def waits() -> bool:
            return bool(pair.query(first, WAITING))

        await until(waits)
        await pair.kill_host(first)
        await pair.restart_host(second)
        assert await pair.primary(other_than=first) == second

        # It comes back with a payment that was never acknowledged. Those to come wait for a
        # standby, and must not hold up that it is made one.
        await pair.restart_host(first)
        await payer.wait_for_payment()
        assert "it has transactions that the primary never had" in pair.log(first)
        assert await pair.wait_until_healthy() == second
        assert await payer.lost() == set()
