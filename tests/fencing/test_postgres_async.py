"""AsyncPostgresGuard with psycopg, against a real PostgreSQL."""

import asyncio
import itertools
from contextlib import suppress

import psycopg
import pytest
from psycopg_pool import AsyncConnectionPool

from coord.errors import InvalidArgument, OutcomeUnknown, StaleTerm
from coord.fencing.postgres import AsyncPostgresGuard, PostgresGuard

pytestmark = pytest.mark.slow

GUARD = AsyncPostgresGuard("payments/0")


@pytest.fixture(params=[False, True], ids=["transactions", "autocommit"])
async def connection(request, server, connect):
    async with await psycopg.AsyncConnection.connect(server, autocommit=request.param) as opened:
        yield opened


@pytest.fixture
def payments(connect):
    monitor = connect()
    return lambda: [row[0] for row in monitor.execute("SELECT payment FROM ledger")]


async def pay(connection, term, payment):
    async with GUARD.writing(connection, term):
        await connection.execute("INSERT INTO ledger VALUES (%s)", (payment,))


async def test_an_older_term_is_refused(connection, payments):
    await connection.execute("SELECT * FROM ledger")
    await pay(connection, 8, "paid")
    for term in (7, None):
        with pytest.raises(StaleTerm):
            await pay(connection, term, "late")
    assert payments() == ["paid"]


async def test_inside_the_callers_transaction_it_is_a_savepoint(connection, payments):
    async with connection.transaction():
        await pay(connection, 8, "paid")
        with pytest.raises(StaleTerm):
            await pay(connection, 7, "late")
        assert payments() == []
    assert payments() == ["paid"]


@pytest.mark.parametrize(
    ("statement", "error"), [("COMMIT", InvalidArgument), ("ROLLBACK", OutcomeUnknown)]
)
async def test_a_block_that_ends_its_transaction_fails(connection, payments, statement, error):
    with pytest.raises(error):
        async with GUARD.writing(connection, 7):
            await connection.execute(f"INSERT INTO ledger VALUES ('half'); {statement}")
    await pay(connection, 7, "next")
    assert payments() == ["next"]


async def test_pipeline_mode(connection, payments):
    async with connection.pipeline():
        await pay(connection, 8, "paid")
        with pytest.raises(StaleTerm):
            await pay(connection, 7, "late")
    assert payments() == ["paid"]


async def test_cancellation_at_any_step_leaves_the_connection_usable(connection, payments):
    for steps in itertools.count():
        paying = asyncio.create_task(pay(connection, 7, "cancelled"))
        for _ in range(steps * steps):
            await asyncio.sleep(0)
        finished = not paying.cancel()
        with suppress(asyncio.CancelledError):
            await paying
        await pay(connection, 7, str(steps))
        assert str(steps) in payments()
        if finished:
            break


async def test_a_pool_gets_its_connection_back_without_a_transaction(server, payments):
    async with AsyncConnectionPool(server, min_size=1, open=False) as pool:
        async with pool.connection() as connection:
            await GUARD.advance(connection, 8)
        with pytest.raises(StaleTerm):
            async with pool.connection() as connection:
                await pay(connection, 7, "late")
        with pytest.raises(InvalidArgument, match="from a pool"):
            await GUARD.advance(pool, 8)
        assert pool.get_stats()["connections_num"] == 1
    assert payments() == []


async def test_the_wrong_guard_names_the_right_one(connection, connect):
    with pytest.raises(InvalidArgument, match="use AsyncPostgresGuard"):
        PostgresGuard("payments/0").advance(connection, 7)
    with pytest.raises(InvalidArgument, match="use PostgresGuard"):
        await GUARD.advance(connect(), 7)


async def test_repeated_cancellation_loses_no_later_write(server, payments):
    """AnyIO cancels every wait, also those of the rollback. The connection may end up closed."""
    for steps in itertools.count():
        async with await psycopg.AsyncConnection.connect(server) as connection:
            paying = asyncio.create_task(pay(connection, 7, "cancelled"))
            for _ in range(steps * steps):
                await asyncio.sleep(0)
            if paying.done():
                break
            while paying.cancel():  # noqa: ASYNC110
                await asyncio.sleep(0)
            if not connection.closed:
                await pay(connection, 7, str(steps))
                assert str(steps) in payments()
