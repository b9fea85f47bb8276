"""What nodes keep of lock names, and how the SDK reports their limit."""

import gc

import pytest

import coord
from coord.core.fsm import locks
from coord.errors import TooMuch
from coord.server.member.sessions import SessionCommands
from tests.support.node.loops import running
from tools.polling import eventually

pytestmark = pytest.mark.slow


@pytest.fixture
async def lock():
    async with running() as cluster:
        cluster.clock.resume()
        options = {"endpoints": cluster.leader.endpoint, "discover": False, "create": True}
        yield lambda name, **more: coord.lock(name, **options, **more)


async def test_no_table_of_a_node_keeps_the_names_of_unused_locks(lock):
    names = [f"unused-{number}" for number in range(30)]
    for number, name in enumerate(names):
        async with lock(name, min_hold_ms=number % 2):
            pass

    def is_forgotten():
        # The collector does not track a dictionary of plain values, but it tracks its owner.
        owners = [one for one in gc.get_objects() if "coord." in str(type(one))]
        parts = gc.get_referents(*owners)
        parts += gc.get_referents(*(one for one in parts if type(one) is dict))
        tables = {id(one): one for one in parts if type(one) is dict and len(one) >= 15}
        return all(sum(name in one for name in names) < 15 for one in tables.values())

    await eventually(is_forgotten)


async def test_the_limit_is_an_error_at_once_and_no_held_lock(lock, monkeypatch):
    monkeypatch.setattr(locks, "HOLDS_MAX", 1)
    monkeypatch.setattr(locks, "TEMPORARY_MAX", 1)
    async with lock("first", min_hold_ms=600_000):
        pass
    with pytest.raises(TooMuch, match="hold fewer locks"):
        async with lock("second", timeout_ms=0, min_hold_ms=1):
            pass
    async with lock("second", timeout_ms=0) as grant:
        assert grant.is_held()


async def test_the_nodes_recognize_a_retry_by_the_sdk(lock, monkeypatch):
    real = SessionCommands.open

    async def lose_first_answer(*arguments):
        await real(*arguments)
        return await real(*arguments)

    monkeypatch.setattr(SessionCommands, "open", lose_first_answer)
    async with lock("job", timeout_ms=0) as grant:
        assert grant.term == 1
