"""coord.fencing.redis, against a real Redis."""

from collections.abc import Iterator

import pytest
import redis

from coord.errors import StaleTerm, TooMuch
from coord.fencing.redis import RedisGuard
from tests.support.fencing.redis import redis_server

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def client(tmp_path_factory: pytest.TempPathFactory) -> Iterator[redis.Redis]:
    with redis_server(tmp_path_factory.mktemp("redis")) as connected:
        yield connected


@pytest.fixture
def guard(client: redis.Redis) -> RedisGuard:
    client.flushall()
    return RedisGuard(client, "payments/0")


def test_commands_run_under_a_term_and_answer(guard: RedisGuard) -> None:
    results = guard.write(7, ("SET", "balance", 250), ("INCRBY", "balance", 5), ("GET", "nothing"))
    assert results == [b"OK", 255, None]


def test_a_write_under_an_older_term_is_refused_and_leaves_nothing(
    guard: RedisGuard, client: redis.Redis
) -> None:
    guard.write(8, ("SET", "balance", 1))
    with pytest.raises(StaleTerm) as refused:
        guard.write(7, ("SET", "balance", 2))
    assert refused.value.facts == {"resource": "payments/0", "term": "7", "newest": "8"}
    assert client.get("balance") == b"1"


def test_terms_above_2_to_the_53_are_compared_exactly(guard: RedisGuard) -> None:
    epoch = 10_000 << 40
    assert float(epoch) == float(epoch + 1)
    guard.advance(epoch + 1)
    with pytest.raises(StaleTerm):
        guard.advance(epoch)


def test_more_digits_make_a_higher_term(guard: RedisGuard) -> None:
    guard.advance(9)
    guard.advance(10)
    with pytest.raises(StaleTerm):
        guard.advance(9)


def test_large_counters_are_exact_and_keep_their_ttl(guard, client):
    client.set("id", 2**60, ex=1000)
    commands = ("GET", "none"), ("incr", "id"), ("HINCRBY", "ids", "a", -(2**60) - 1)
    assert guard.write(7, *commands) == [None, 2**60 + 1, -(2**60) - 1]
    assert client.ttl("id") > 0


def test_an_oversized_command_is_refused_before_anything_runs(guard, client):
    with pytest.raises(TooMuch):
        guard.write(7, ("SET", "a", 1), ("RPUSH", "list", *range(7996)))
    assert client.get("a") is None
    assert guard.write(7, ("RPUSH", "list", *range(7995))) == [7995]


def test_a_guarded_flush_keeps_the_term(guard):
    guard.write(8, ("FLUSHDB",))
    with pytest.raises(StaleTerm):
        guard.advance(7)
