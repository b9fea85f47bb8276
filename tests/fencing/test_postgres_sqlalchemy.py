"""The PostgreSQL guards with SQLAlchemy's connections and sessions, against a real server."""

import asyncio
import inspect
import itertools
from contextlib import asynccontextmanager, suppress

import pytest
import sqlalchemy
from psycopg.conninfo import conninfo_to_dict
from sqlalchemy import orm, text
from sqlalchemy.ext.asyncio import AsyncEngine, AsyncSession, create_async_engine

from coord.errors import InvalidArgument, OutcomeUnknown, StaleTerm
from coord.fencing.postgres import AsyncPostgresGuard, PostgresGuard

pytestmark = pytest.mark.slow

ENGINES = {
    "psycopg": sqlalchemy.create_engine,
    "psycopg2": sqlalchemy.create_engine,
    "psycopg_async": create_async_engine,
    "asyncpg": create_async_engine,
}


class Base(orm.DeclarativeBase):
    pass


class Payment(Base):
    __tablename__ = "ledger"
    payment: orm.Mapped[str] = orm.mapped_column(primary_key=True)


async def result(value):
    return await value if inspect.isawaitable(value) else value


@asynccontextmanager
async def entered(block):
    """Lets one test serve the blocking and the asyncio interface."""
    if hasattr(block, "__aenter__"):
        async with block as value:
            yield value
    else:
        with block as value:
            yield value


class Database:
    def __init__(self, engine, kind, monitor):
        self.engine, self.kind, self.monitor = engine, kind, monitor
        self.is_async = isinstance(engine, AsyncEngine)
        self.guard = (AsyncPostgresGuard if self.is_async else PostgresGuard)("payments/0")

    def open(self):
        if self.kind == "connection":
            return entered(self.engine.connect())
        return entered((AsyncSession if self.is_async else orm.Session)(self.engine))

    def writing(self, target, term):
        return entered(self.guard.writing(target, term))

    async def insert(self, target, payment):
        if self.kind == "session":
            target.add(Payment(payment=payment))
        else:
            await result(target.execute(sqlalchemy.insert(Payment).values(payment=payment)))

    async def pay(self, target, term, payment):
        async with self.writing(target, term):
            await self.insert(target, payment)

    def payments(self):
        return [row[0] for row in self.monitor.execute("SELECT payment FROM ledger")]


@pytest.fixture(params=ENGINES)
def driver(request):
    return request.param


@pytest.fixture(params=["REPEATABLE READ", "AUTOCOMMIT"])
def isolation(request):
    return request.param


@pytest.fixture(params=["connection", "session"])
def kind(request):
    return request.param


@pytest.fixture
async def database(server, connect, driver, isolation, kind):
    """Has a pool of one connection, so that whatever a block leaves behind affects the next."""
    url = f"postgresql+{driver}://coord@/postgres?host={conninfo_to_dict(server)['host']}"
    engine = ENGINES[driver](url, isolation_level=isolation, pool_size=1, max_overflow=0)
    yield Database(engine, kind, connect())
    await result(engine.dispose())


async def test_an_older_term_is_refused(database):
    database.monitor.execute("DROP TABLE coord_fence")
    async with database.open() as target:
        await result(database.guard.install(target))
        await database.pay(target, 2**60 + 1, "first")
        await result(target.execute(text("SELECT * FROM ledger")))
        await database.pay(target, 2**60 + 1, "after a read")
        with pytest.raises(StaleTerm) as refused:
            await database.pay(target, 2**60, "late")
        assert refused.value.facts["newest"] == str(2**60 + 1)
        assert not target.in_transaction()
        assert database.payments() == ["first", "after a read"]


async def test_the_block_holds_the_lock_and_an_exception_rolls_it_back(database):
    async with database.open() as target:
        with suppress(KeyError):
            async with database.writing(target, 7):
                await database.pay(target, 7, "nested")
                locks = "SELECT 1 FROM pg_locks WHERE locktype = 'advisory'"
                assert database.monitor.execute(locks).rowcount
                raise KeyError
        async with database.writing(target, 7):
            with suppress(KeyError):
                async with entered(target.begin_nested()):
                    await database.pay(target, 7, "in a savepoint")
                    raise KeyError
            await database.insert(target, "paid")
    assert database.payments() == ["paid"]


async def test_the_callers_own_block_commits(database, isolation):
    async with database.open() as target, entered(target.begin()):
        await database.pay(target, 8, "paid")
        with pytest.raises(StaleTerm):
            await database.pay(target, 7, "late")
        assert database.payments() == (["paid"] if isolation == "AUTOCOMMIT" else [])
    assert database.payments() == ["paid"]


@pytest.mark.parametrize("isolation", ["READ COMMITTED"])
async def test_earlier_writes_are_left_to_the_caller(database):
    async with database.open() as target:
        await database.insert(target, "earlier")
        with pytest.raises(InvalidArgument, match="uncommitted"):
            await database.pay(target, 7, "paid")
        await result(target.commit())
    assert database.payments() == ["earlier"]


# Not every warning: the garbage collector may warn here about the objects of earlier tests.
@pytest.mark.filterwarnings("error::sqlalchemy.exc.SAWarning")
async def test_a_block_that_ends_its_transaction_fails(database):
    endings = [
        (lambda target: target.commit(), InvalidArgument),
        (lambda target: target.execute(text("COMMIT")), InvalidArgument),
        (lambda target: target.rollback(), OutcomeUnknown),
        (lambda target: target.execute(text("ROLLBACK")), OutcomeUnknown),
    ]
    expected = []
    for (end, error), read_first in itertools.product(endings, (False, True)):
        async with database.open() as target:
            if read_first:
                await result(target.execute(text("SELECT 1")))
            with pytest.raises(error):  # noqa: PT012
                async with database.writing(target, 7):
                    await result(target.execute(text("INSERT INTO ledger VALUES ('half')")))
                    await result(end(target))
            expected.append(str(len(expected)))
            await database.pay(target, 7, expected[-1])
            assert database.payments() == expected


async def test_nothing_is_written_after_a_failed_commit_that_was_ignored(database):
    async with database.open() as target:
        with pytest.raises((OutcomeUnknown, sqlalchemy.exc.InvalidRequestError)):  # noqa: PT012
            async with database.writing(target, 7):
                with suppress(Exception):
                    await result(target.commit())
                await database.insert(target, "unfenced")
    assert database.payments() == []


@pytest.mark.parametrize("driver", ["psycopg_async", "asyncpg"])
@pytest.mark.parametrize("isolation", ["REPEATABLE READ"])
async def test_a_term_that_rises_during_the_wait_for_the_lock_is_stale(database, connect):
    new, guard = connect(), PostgresGuard("payments/0")
    guard.advance(new, 7)
    async with database.open() as target, asyncio.timeout(60):
        with guard.writing(new, 8):
            late = asyncio.create_task(database.pay(target, 7, "late"))
            while not database.monitor.execute("SELECT 1 FROM pg_locks WHERE NOT granted").rowcount:
                assert not late.done()
                await asyncio.sleep(0.005)
        with pytest.raises(StaleTerm):
            await late


@pytest.mark.parametrize("driver", ["psycopg_async", "asyncpg"])
async def test_cancellation_at_any_step_leaves_the_pool_usable(database):
    async with database.open() as target:
        await database.pay(target, 7, "first")
    for steps in itertools.count():
        async with database.open() as target:
            paying = asyncio.create_task(database.pay(target, 7, "cancelled"))
            for _ in range(steps**3):
                await asyncio.sleep(0)
            finished = not paying.cancel()
            with suppress(asyncio.CancelledError):
                await paying
        async with database.open() as target:
            await database.pay(target, 7, str(steps))
        assert str(steps) in database.payments()
        if finished:
            break


@pytest.mark.parametrize(
    ("driver", "isolation", "kind"), [("psycopg", "READ COMMITTED", "session")]
)
def test_scoped_sessions_work_and_engines_are_refused(database):
    session = orm.scoped_session(orm.sessionmaker(database.engine))
    with database.guard.writing(session, 7):
        session.add(Payment(payment="paid"))
    assert database.payments() == ["paid"]
    with pytest.raises(InvalidArgument, match="pool or engine"):
        database.guard.advance(database.engine, 7)
    with pytest.raises(InvalidArgument, match="does not support sqlite"):
        database.guard.advance(orm.Session(sqlalchemy.create_engine("sqlite://")), 7)


@pytest.mark.parametrize(
    ("driver", "isolation", "kind"), [("psycopg", "READ COMMITTED", "session")]
)
def test_a_session_that_has_joined_an_outer_transaction(database):
    with database.engine.connect() as connection:
        outer = connection.begin()
        with orm.Session(connection, join_transaction_mode="create_savepoint") as session:
            for count, payment in enumerate(("first", "second")):
                assert session.query(Payment).count() == count
                with database.guard.writing(session, 7):
                    session.add(Payment(payment=payment))
        assert database.payments() == []
        outer.commit()
    assert database.payments() == ["first", "second"]
