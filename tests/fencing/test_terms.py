"""coord.fencing.terms: term checks in a service that is itself the resource."""

import asyncio
import doctest
import threading

import pytest

from coord.errors import InvalidArgument, StaleTerm, Unavailable
from coord.fencing import terms
from coord.fencing.files import FileGuard, ObjectGuard
from coord.fencing.postgres import PostgresGuard
from coord.fencing.redis import RedisGuard
from coord.fencing.sqlite import SQLiteGuard
from coord.fencing.terms import Fences, parse_headers

TIMEOUT_S = 60


async def test_an_older_term_is_refused_from_the_first_newer_request_on() -> None:
    fences = Fences("payments")
    async with fences.admitted_task(0, 7):
        pass
    async with fences.admitted_task(0, 8):
        pass
    with pytest.raises(StaleTerm, match="refuses term 7: it has seen term 8") as refused:
        await fences.admitted_task(0, 7).__aenter__()
    assert refused.value.facts == {"resource": "payments/0", "term": "7", "newest": "8"}


async def test_each_slot_has_terms_of_its_own() -> None:
    fences = Fences("payments", slots=2)
    async with fences.admitted_task(1, 8), fences.admitted_task(0, 7):
        pass
    with pytest.raises(InvalidArgument, match="no slot 2"):
        await fences.admitted_task(2, 9).__aenter__()


async def test_a_newer_term_waits_for_running_requests_of_older_terms() -> None:
    """Otherwise they could write after it."""
    fences, events = Fences("payments"), []
    older = fences.admitted_task(0, 7)
    await older.__aenter__()

    async def newer() -> None:
        async with fences.admitted_task(0, 8):
            events.append("newer writes")

    waiting = asyncio.create_task(newer())
    await asyncio.sleep(0)  # `newer` runs until it must wait
    assert fences._fences[0].newest == 8
    with pytest.raises(StaleTerm):  # but no more of them begin
        await fences.admitted_task(0, 7).__aenter__()
    events.append("older writes")
    await older.__aexit__(None, None, None)
    await waiting
    assert events == ["older writes", "newer writes"]


def test_a_newer_term_waits_for_another_thread() -> None:
    fences, events = Fences("payments"), []

    def newer() -> None:
        with fences.admitted(0, 8):
            events.append("newer writes")

    with fences.admitted(0, 7):
        waiting = threading.Thread(target=newer)
        waiting.start()
        while fences._fences[0].newest != 8:
            pass
        events.append("older writes")
    waiting.join(TIMEOUT_S)
    assert events == ["older writes", "newer writes"]


async def test_waiting_for_a_hung_request_times_out() -> None:
    fences = Fences("payments", timeout_ms=30)
    async with fences.admitted_task(0, 7):
        with pytest.raises(Unavailable, match="older primary is still running"):
            await fences.admitted_task(0, 8).__aenter__()
    async with fences.admitted_task(0, 8):
        pass


@pytest.mark.parametrize("term", ["", "seven", "-1", "7.0", "٧", "1" * 21])
def test_a_term_is_a_number(term: str) -> None:
    with pytest.raises(InvalidArgument, match="x-coord-term"):
        parse_headers({"x-coord-term": term})


def test_headers_round_trip() -> None:
    assert parse_headers(terms.headers(17, slot=3)) == (3, 17)


def test_docstring_examples() -> None:
    assert doctest.testmod(terms).failed == 0


@pytest.mark.parametrize("term", [None, True, 7.0, -1, 2**64])
def test_every_guard_refuses_a_missing_or_invalid_term(term, tmp_path):
    for use in (
        terms.headers,
        terms.Fence("payments").enter,
        SQLiteGuard(":memory:").advance,
        RedisGuard(None, "payments").advance,
        FileGuard(tmp_path / "state").advance,
        lambda term: FileGuard(tmp_path / "state").write(term, b""),
        lambda term: ObjectGuard(None, "state").write(term, b""),
        lambda term: PostgresGuard("payments").advance(None, term),
        lambda term: Fences("payments").admitted(0, term).__enter__(),
    ):
        with pytest.raises(StaleTerm if term is None else InvalidArgument):
            use(term)
