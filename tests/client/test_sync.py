"""coord.client.sync: the blocking API."""

import inspect
import os
import threading
import time

import pytest

import coord
from coord.client import sync
from coord.client.runtime.loop_thread import shared_loop
from coord.errors import AlreadyExists, Unavailable
from tests.support.client.fake_cluster import FakeCluster


def member(cluster: FakeCluster, name: str = "a", **options) -> coord.sync.Member:
    return coord.sync.Member("payments", name, endpoints=cluster.endpoints, **options)


def test_a_member_serves_and_leaves_without_asyncio(threaded_cluster: FakeCluster) -> None:
    events = []
    with member(
        threaded_cluster,
        on_promote=lambda grant: events.append(("promoted", grant.term)),
        on_demote=lambda grant: events.append(("demoted", grant.term)),
    ) as first:
        grant = first.until_primary()
        assert first.is_primary()
        assert first.terms() == {0: grant.term}
        first.report("degraded", "slow disk")
        first.step_down()
        first.until_primary()
    assert events == [("promoted", 1), ("demoted", 1), ("promoted", 2), ("demoted", 2)]
    assert not first.is_primary()


@pytest.mark.slow
def test_callbacks_may_block(threaded_cluster: FakeCluster) -> None:
    """Heartbeats go on meanwhile, in another thread."""
    sent = []

    def slow(grant: coord.Grant) -> None:
        before, deadline = threaded_cluster.count("beats"), time.monotonic() + 60
        while threaded_cluster.count("beats") < before + 3:
            assert time.monotonic() < deadline
            time.sleep(0.01)
        sent.append(threading.current_thread().name)

    with member(threaded_cluster, on_promote=slow) as first:
        first.until_primary()
        first.step_down()
    assert "callbacks" in sent[0]


@pytest.mark.slow
def test_errors_come_to_the_caller(threaded_cluster: FakeCluster) -> None:
    with member(threaded_cluster):
        with pytest.raises(AlreadyExists), member(threaded_cluster):
            pass
        with pytest.raises(TimeoutError), member(threaded_cluster, "b") as standby:
            standby.until_primary(timeout_ms=50)


@pytest.mark.slow
def test_when_the_background_thread_is_stuck_the_deadline_still_ends_authority(
    threaded_cluster: FakeCluster,
) -> None:
    threaded_cluster.lease_ms = 1000
    released = threading.Event()
    with member(threaded_cluster) as first:
        first.until_primary()
        assert first.is_primary()
        shared_loop().call_soon_threadsafe(released.wait)
        deadline = time.monotonic() + 60
        while first.is_primary():
            assert time.monotonic() < deadline
            time.sleep(0.01)
        released.set()


@pytest.mark.slow
def test_a_forked_child_is_never_primary(threaded_cluster: FakeCluster) -> None:
    with member(threaded_cluster) as first:
        first.until_primary()
        child = os.fork()
        if child == 0:
            code = 1
            try:
                if not first.is_primary() and first.terms() == {}:
                    code = 2
                    first.step_down()  # does nothing, and does not hang
                    first.report()
            except Unavailable:
                code = 0
            finally:
                os._exit(code)
        assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 0
        assert first.is_primary()


@pytest.mark.slow
def test_a_client_needs_no_asyncio_either(threaded_cluster: FakeCluster) -> None:
    with (
        member(threaded_cluster, address="a:9000") as first,
        coord.sync.Client(threaded_cluster.endpoints) as client,
    ):
        term = first.until_primary().term
        assert client.primary("payments") == coord.Primary("a", "a:9000", term)
        assert client.check_term("payments", term)
        assert [one.member for one in client.members("payments")] == ["a"]
        changes = client.watch()
        assert next(changes).primary() is not None
        changes.close()


@pytest.mark.parametrize(
    ("options", "cls"),
    [(sync.MemberOptions, coord.Member), (sync.ClientOptions, coord.Client)],
)
def test_both_apis_take_the_same_options(options: type, cls: type) -> None:
    taken = {
        name
        for name, parameter in inspect.signature(cls).parameters.items()
        if parameter.kind is parameter.KEYWORD_ONLY and not name.startswith("on_")
    }
    assert set(options.__annotations__) == taken
