"""What the SDK's members say about serving, and what its client makes of a slot's state."""

import asyncio
import threading

import pytest

import coord
import coord.sync
from coord.api.v1 import member_pb2
from coord.client.records import HEALTH
from tests.support.client.fake_cluster import FakeCluster
from tools.polling import eventually

NEVER_MS = 3_600_000
"""As the heartbeat interval: each heartbeat that arrives was sent at once."""


def beats(cluster):
    received = list(cluster.received)
    return [beat for _, kind, message in received if kind == "beats" for beat in message.beats]


def latest(cluster, session):
    own = (beat for beat in reversed(beats(cluster)) if beat.session_id == session)
    return next(own, member_pb2.Beat())


def taken(cluster):
    return {one.term for beat in beats(cluster) for one in beat.taken}


def quiet_cluster():
    return FakeCluster(heartbeat_ms=NEVER_MS, lease_ms=3 * NEVER_MS)


async def forever(grant):
    await asyncio.Event().wait()


@pytest.mark.parametrize("shared", [False, True])
async def test_a_member_serves_from_the_return_of_on_promote_until_it_fails(shared):
    warm = asyncio.Event()
    # A shared connection holds a new member's first heartbeat for a tenth of the interval.
    async with FakeCluster() if shared else quiet_cluster() as cluster:
        connection = coord.SharedConnection(endpoints=cluster.endpoints)
        create = connection.member if shared else coord.Member
        options = {} if shared else {"endpoints": cluster.endpoints}
        async with (
            create("payments", "a", on_promote=lambda _: warm.wait(), **options) as member,
            create("payments", "b", **options),
        ):
            await member.until_primary()

            def says(text):
                session = cluster.owners[0][1].id
                return eventually(lambda: latest(cluster, session).not_serving == text)

            member.send_heartbeat()
            await says("on_promote has not returned yet")
            assert cluster.owners[0][1].open_request.reports_serving
            assert not taken(cluster)
            warm.set()
            await eventually(lambda: taken(cluster) == {1})
            await says("")
            member.report("failed", "the disk is full")
            await says("the disk is full")
            member.report("degraded", "the disk is slow")
            await says("")


async def test_a_blocking_on_promote_delays_serving(threaded_cluster):
    cluster, warm = threaded_cluster, threading.Event()
    options = {"endpoints": cluster.endpoints, "on_promote": lambda _: warm.wait(60)}
    with coord.sync.Member("payments", "a", **options):
        await eventually(lambda: any(beat.not_serving for beat in beats(cluster)))
        before = taken(cluster)
        warm.set()
        await eventually(lambda: taken(cluster))
    assert not before


async def test_an_on_promote_that_does_the_work_itself_comes_to_serve(monkeypatch):
    monkeypatch.setattr("coord.client.member.serving.PRESUMED_MS", 10)
    async with (
        quiet_cluster() as cluster,
        coord.Member("payments", "a", endpoints=cluster.endpoints, on_promote=forever),
    ):
        await eventually(lambda: taken(cluster))
        assert not beats(cluster)[-1].not_serving


async def test_an_on_promote_that_the_work_waits_for_is_never_presumed_to_serve(monkeypatch):
    monkeypatch.setattr("coord.client.member.serving.PRESUMED_MS", 10)
    async with FakeCluster(slots=0) as cluster:
        member = coord.Member("payments", "a", endpoints=cluster.endpoints, on_promote=forever)
        async with member:
            running = asyncio.create_task(member.run_while_primary(forever))
            cluster.slots = 1
            cluster.grant()
            await eventually(lambda: sum(bool(one.not_serving) for one in beats(cluster)) >= 3)
            assert not taken(cluster)
        await running


async def test_a_member_that_refuses_its_term_says_why_and_lets_another_serve():
    async with FakeCluster() as cluster:
        cluster.terms = 1000
        async with coord.Member("payments", "a", endpoints=cluster.endpoints) as first:
            await first.until_primary()
            cluster.terms = 0
            cluster.end(cluster.owners[0][1].id, "unknown")
            await eventually(lambda: any(one.health == HEALTH["failed"] for one in beats(cluster)))
            assert any("it has seen term 1001" in one.detail for one in beats(cluster))
            async with coord.Member("payments", "b", endpoints=cluster.endpoints) as second:
                await eventually(second.is_primary)
                assert second.term() < 10  # This cluster grants the slot again at once.


async def test_work_that_fails_at_once_reports_the_cause_before_it_releases_the_slot():
    async def fail(grant):
        raise OSError("no space left")

    async with (
        quiet_cluster() as cluster,
        coord.Member("payments", "a", endpoints=cluster.endpoints) as member,
    ):
        running = asyncio.create_task(member.run_while_primary(fail))
        await eventually(lambda: cluster.vacated_s)
        running.cancel()
        await asyncio.wait([running])
    kinds = [kind for _, kind, _ in cluster.received]
    del cluster.received[kinds.index("released") :]
    assert beats(cluster)[-1].health == HEALTH["failed"]
    assert "the work raised" in beats(cluster)[-1].detail
