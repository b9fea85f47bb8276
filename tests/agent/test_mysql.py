"""Two real MySQL servers, a customer who pays all the time, and the end of both hosts."""

import pytest

from maria import NO_MYSQL, MariaPayer, MysqlTrio, mysql_programs
from trio import until

WAITING = (
    "SELECT 1 FROM information_schema.processlist WHERE state LIKE 'Waiting for semi-sync ACK%'"
)


class Pair(MysqlTrio):
    members = ("db-1", "db-2")


@pytest.mark.skipif(not mysql_programs(), reason=NO_MYSQL)
async def test_what_was_acknowledged_is_kept_and_what_nobody_else_has_is_given_up() -> None:
    async with Pair(synchronous="strict", fsync=False, nodes=1) as pair:
        first = await pair.primary()
        (second,) = set(pair.members) - {first}
        payer = MariaPayer(pair)
        await payer.more()

        # The servers outlive their agents, and the next ones know whom they keep.
        servers = {name: pair.server_pid(name) for name in pair.members}
        await pair.kill_agents()
        await payer.more()
        assert await pair.complete() == first
        assert {name: pair.server_pid(name) for name in pair.members} == servers

        # These payments have been received by the standby, and not applied.
        pair.ask(second, "STOP REPLICA SQL_THREAD")
        await payer.more()
        await pair.kill_host(second)

        async def waits() -> bool:
            return bool(pair.ask(first, WAITING))

        await until(waits)
        await pair.kill_host(first)
        await pair.revive(second)
        assert await pair.primary(but=first) == second

        # It comes back with a payment that was never acknowledged. Those to come wait for a
        # standby, and must not hold up that it is made one.
        await pair.revive(first)
        await payer.more()
        assert "it has transactions that the primary never had" in pair.log(first)
        assert await pair.complete() == second
        assert await payer.lost() == set()
