"""Runs each Python example of docs/how-to/fencing.md, now and in the previous release."""

import ast
import inspect
import re
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest
from psycopg.conninfo import conninfo_to_dict
from sqlalchemy import orm

from coord.errors import StaleTerm
from tests.support.releases.programs import read_programs
from tests.support.releases.recordings import PREVIOUS

pytestmark = pytest.mark.slow

PAGE = (Path(__file__).parents[2] / "docs/how-to/fencing.md").read_text()
RECIPES = re.findall(r"^```python\n(.*?)^```", PAGE, re.M | re.S)
RECIPES += [
    source for name, source in read_programs(PREVIOUS).items() if name.startswith("fencing-")
]
SQLITE, POSTGRES, FENCES = (
    sorted({recipe for recipe in RECIPES if name in recipe})
    for name in ("SQLiteGuard", "PostgresGuard", "Fences")
)
assert {*SQLITE, *POSTGRES, *FENCES} == set(RECIPES)


class Base(orm.DeclarativeBase):
    pass


class Payment(Base):
    __tablename__ = "ledger"
    payment: orm.Mapped[str] = orm.mapped_column(primary_key=True)


async def run(recipe, names):
    outcome = eval(compile(recipe, "recipe", "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT), names)
    if inspect.isawaitable(outcome):
        await outcome


@pytest.mark.parametrize("recipe", SQLITE, ids=range(len(SQLITE)))
async def test_sqlite(recipe, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with closing(sqlite3.connect("ledger.db")) as ledger:
        ledger.execute("CREATE TABLE payments (id, amount)")
        await run(recipe, {"term": 7, "payment_id": 1, "amount": 5})
        assert ledger.execute("SELECT * FROM payments").fetchall() == [(1, 5)]


@pytest.mark.parametrize("recipe", POSTGRES, ids=range(len(POSTGRES)))
async def test_postgres(recipe, server, connect):
    url = f"postgresql+psycopg://coord@/postgres?host={conninfo_to_dict(server)['host']}"
    names = {"dsn": server, "url": url, "Payment": Payment, "payment": "paid"}

    async def run_under(term):
        scope = names | {"term": term}
        try:
            await run(recipe, scope)
        finally:
            if "engine" in scope and (disposing := scope["engine"].dispose()):
                await disposing

    await run_under(8)
    with pytest.raises(StaleTerm):
        await run_under(7)
    assert connect().execute("SELECT * FROM ledger").fetchall() == [("paid",)]


@pytest.mark.parametrize("recipe", FENCES, ids=range(len(FENCES)))
async def test_fences(recipe, tmp_path):
    first, second = {}, {}
    for names in (first, second):
        await run(recipe.replace("/var/lib/ledger", str(tmp_path)), names)
    with first["fences"].admitted(0, 8):
        pass
    with pytest.raises(StaleTerm):
        second["fences"].check(0, 7)
