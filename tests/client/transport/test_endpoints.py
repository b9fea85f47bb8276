"""coord.client.transport.endpoints: which node to try next."""

import pytest

from coord.client.transport.endpoints import (
    BACKOFF_MS,
    LEAVING_MS,
    PREFERRED_RETRY_MS,
    Endpoints,
)
from coord.system import SystemRandomSource
from tests.support.randomness import FixedRandom


def test_a_node_that_works_is_kept() -> None:
    nodes = Endpoints(["a", "b", "c"], FixedRandom())
    for now in range(3):
        assert nodes.pick(now) == ("a", 0)
        nodes.mark_healthy("a")


def test_clients_start_at_different_nodes() -> None:
    firsts = {Endpoints(["a", "b", "c"], FixedRandom(part)).pick(0)[0] for part in (0.1, 0.5, 0.9)}
    assert firsts == {"a", "b", "c"}


def test_when_a_node_fails_its_clients_are_spread_over_all_others() -> None:
    found = set()
    for _ in range(200):
        nodes = Endpoints(["a", "b", "c"], SystemRandomSource())
        nodes.mark_failed("a", 0)
        found.add(nodes.pick(0)[0])
    assert found == {"b", "c"}


def test_a_client_retries_its_preferred_node_later() -> None:
    nodes = Endpoints(["a", "b"], FixedRandom())
    nodes.mark_failed("a", 0)
    assert nodes.preferred_to_retry("b", 0) is None
    assert nodes.preferred_to_retry("b", PREFERRED_RETRY_MS - 1) is None
    assert nodes.preferred_to_retry("b", PREFERRED_RETRY_MS) == "a"
    # It is retried once per period.
    assert nodes.preferred_to_retry("b", PREFERRED_RETRY_MS + 1) is None
    assert nodes.preferred_to_retry("b", 2 * PREFERRED_RETRY_MS + 1) == "a"
    assert nodes.preferred_to_retry("a", 9 * PREFERRED_RETRY_MS) is None


def test_after_a_failure_the_next_one_is_tried_at_once() -> None:
    nodes = Endpoints(["a", "b", "c"], FixedRandom())
    nodes.mark_failed("a", 0)
    assert nodes.pick(0) == ("b", 0)
    nodes.mark_failed("b", 0)
    assert nodes.pick(0) == ("c", 0)


def test_backoff_grows_while_all_nodes_fail() -> None:
    nodes = Endpoints(["a"], FixedRandom(0.5))
    waits = []
    for _ in range(4):
        nodes.mark_failed("a", 1000)
        waits.append(nodes.pick(1000)[1])
    assert waits == [*BACKOFF_MS, BACKOFF_MS[-1]]
    nodes.mark_healthy("a")
    assert nodes.pick(1000) == ("a", 0)


def test_backoff_is_jittered() -> None:
    waits = set()
    for part in (0.0, 0.5, 0.99):
        nodes = Endpoints(["a"], FixedRandom(part))
        nodes.mark_failed("a", 0)
        waits.add(nodes.pick(0)[1])
    assert len(waits) == 3


def test_a_hedge_goes_to_another_node_if_there_is_one() -> None:
    assert Endpoints(["a", "b"], FixedRandom()).pick(0, avoid=["a"]) == ("b", 0)
    assert Endpoints(["a"], FixedRandom()).pick(0, avoid=["a"]) == ("a", 0)


def test_the_targets_of_a_redirect_come_first() -> None:
    nodes = Endpoints(["a", "b", "new"], FixedRandom())
    nodes.mark_leaving("a", ["unknown", "new", "a"], 0)
    assert nodes.pick(0) == ("new", 0)
    nodes.mark_failed("new", 0)
    nodes.mark_failed("b", 0)
    assert nodes.pick(1000)[0] != "a"
    assert nodes.pick(LEAVING_MS, avoid=["b", "new"]) == ("a", 0)


def test_there_must_be_a_node() -> None:
    with pytest.raises(ValueError, match="host:port"):
        Endpoints([], FixedRandom())
