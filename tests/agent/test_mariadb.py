"""Real MariaDB servers, a customer who pays all the time, and the end of one host."""

import shutil

from tools.harness.mysql import MariaDbGroup, MysqlPaymentClient
from tools.harness.postgres import until


class Pair(MariaDbGroup):
    members = ("db-1", "db-2")


async def test_the_other_server_has_every_acknowledged_payment_and_takes_more() -> None:
    async with Pair(synchronous="strict", fsync=False, nodes=1) as pair:
        first = await pair.primary()
        payer = MysqlPaymentClient(pair)
        await payer.wait_for_payment()

        # The servers outlive their agents, and the next ones know whom they keep.
        servers = {name: pair.server_pid(name) for name in pair.members}
        await pair.kill_agents()
        await payer.wait_for_payment()
        assert await pair.wait_until_healthy() == first
        assert {name: pair.server_pid(name) for name in pair.members} == servers

        await pair.kill_host(first)
        second = await pair.primary(other_than=first)
        # Commits wait for a standby: the old primary, which comes back as one.
        await pair.restart_host(first)
        await payer.wait_for_payment()
        assert await pair.wait_until_healthy() == second
        assert await payer.lost() == set()


async def test_a_copy_that_broke_off_is_made_again() -> None:
    async with Pair(synchronous="on", fsync=False, nodes=1) as pair:
        first = await pair.primary()
        (second,) = set(pair.members) - {first}
        # No dump can be made of a view without its table.
        pair.query(first, "CREATE VIEW shop.broken AS SELECT * FROM shop.payments")
        pair.query(first, "RENAME TABLE shop.payments TO shop.paid")
        await pair.kill_host(second)
        shutil.rmtree(pair.folder / second / "data")
        await pair.restart_host(second)

        async def broke_off() -> bool:
            return "cloning failed" in pair.log(second)

        await until(broke_off)
        pair.query(first, "DROP VIEW shop.broken")
        assert await pair.wait_until_healthy() == first


async def test_what_a_standby_received_and_never_applied_outlives_both_hosts() -> None:
    async with Pair(synchronous="strict", fsync=False, nodes=1) as pair:
        first = await pair.primary()
        (second,) = set(pair.members) - {first}
        payer = MysqlPaymentClient(pair)
        await payer.wait_for_payment()

        pair.query(second, "STOP SLAVE SQL_THREAD")
        await payer.wait_for_payment()
        await payer.wait_for_payment()
        await pair.kill_host(second)
        await pair.kill_host(first)
        # Its power went while it wrote the beginning of something more.
        newest = max((pair.folder / second / "data").glob("coord-relay.0*"))
        with newest.open("ab") as relay_log:
            relay_log.write(newest.read_bytes()[4:30])

        await pair.restart_host(second)
        assert await pair.primary(other_than=first) == second
        await pair.restart_host(first)
        await payer.wait_for_payment()
        assert await pair.wait_until_healthy() == second
        assert await payer.lost() == set()


async def test_a_standby_that_cannot_apply_what_it_received_is_not_promoted() -> None:
    async with Pair(synchronous="strict", fsync=False, nodes=1) as pair:
        first = await pair.primary()
        (second,) = set(pair.members) - {first}
        payer = MysqlPaymentClient(pair)
        await payer.wait_for_payment()
        pair.query(second, "STOP SLAVE SQL_THREAD")
        await payer.wait_for_payment()
        await payer.wait_for_payment()
        pair.query(second, "DROP TABLE shop.payments")
        await pair.kill_host(second)
        await pair.kill_host(first)
        await pair.restart_host(second)

        async def tells_why() -> bool:
            return "it cannot apply what it had received" in pair.log(second)

        await until(tells_why)
        await pair.restart_host(first)
        assert await pair.primary() == first
        assert await payer.lost() == set()


class Uneven(MariaDbGroup):
    """db-3 may not be primary."""

    async def start(self, name: str) -> None:
        never = "true" if name == "db-3" else "false"
        self.agent = MariaDbGroup.agent.replace("[member]", f"[member]\nnofailover = {never}")
        await super().start(name)


async def test_a_standby_that_is_ahead_of_the_new_primary_shares_what_it_has_and_stays() -> None:
    async with Uneven(synchronous="strict", fsync=False, nodes=1) as group:
        first = await group.primary()
        (second,) = {"db-1", "db-2"} - {first}
        payer = MysqlPaymentClient(group)

        async def paid_there() -> bool:
            return bool(group.query(second, "SELECT id FROM shop.payments LIMIT 1"))

        # A copy can share only what came after it was made.
        await until(paid_there)
        group.query(second, "STOP SLAVE IO_THREAD")
        await payer.wait_for_payment()
        await payer.wait_for_payment()
        await group.kill_host(first)
        assert await group.primary(other_than=first) == second
        await payer.wait_for_payment()
        assert await payer.lost() == set()
        assert "re-cloning" not in group.log("db-3")


async def test_what_another_standby_received_and_never_applied_outlives_all_hosts() -> None:
    async with Uneven(synchronous="strict", fsync=False, nodes=1) as group:
        first = await group.primary()
        (second,) = {"db-1", "db-2"} - {first}
        payer = MysqlPaymentClient(group)

        async def paid_there() -> bool:
            return bool(group.query(second, "SELECT id FROM shop.payments LIMIT 1"))

        await until(paid_there)
        group.query(second, "STOP SLAVE IO_THREAD")
        group.query("db-3", "STOP SLAVE SQL_THREAD")
        await payer.wait_for_payment()
        await payer.wait_for_payment()
        for name in ("db-3", second, first):
            await group.kill_host(name)
        for name in (second, "db-3"):
            await group.restart_host(name)
        assert await group.primary(other_than=first) == second
        await payer.wait_for_payment()
        assert await payer.lost() == set()
