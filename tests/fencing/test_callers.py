"""Which waits for a caller are interrupted. test_frozen_callers.py has real servers."""

import asyncio
import threading

import pytest

from coord.errors import StaleTerm
from coord.fencing import callers
from coord.fencing.callers import Caller


class Fences:
    """Term 7 of slot 1 is stale from the third check on."""

    _timeout_s = 0.02
    checks = 0

    def check(self, slot, term):
        assert (slot, term) == (1, 7)
        self.checks += 1
        if self.checks >= 3:
            raise StaleTerm("there is a newer term")


@pytest.fixture
def caller(monkeypatch):
    monkeypatch.setattr(callers, "CHECK_S", 0.001)
    return Caller(Fences(), 1, 7)


async def test_a_wait_lasts_until_the_term_is_stale_and_no_other_begins(caller):
    assert await caller.wait(asyncio.sleep, 0, "item") == "item"
    with pytest.raises(StaleTerm):
        await caller.wait(asyncio.sleep, 20)
    with pytest.raises(StaleTerm):
        await caller.wait(pytest.fail, "it was called")


def test_a_wait_works_without_asyncio(caller):
    async def echo(item):
        return item

    with pytest.raises(StopIteration, match="item"):
        caller.wait(echo, "item").send(None)


def test_a_disconnection_does_not_look_like_the_end_of_the_response(caller):
    disconnected = threading.Event()
    items = caller.sending(["last"], disconnected.set)
    assert next(items) == "last"
    assert disconnected.wait(20)
    with pytest.raises(StaleTerm):
        next(items)
