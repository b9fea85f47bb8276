"""`Member.run_while_primary` against the fake cluster."""

import asyncio
from contextlib import suppress

import pytest

import coord
from coord.errors import InvalidArgument
from tests.support.client.fake_cluster import FakeCluster
from tests.support.waiting import until


class Job:
    """Runs until it is cancelled. Its cleanup lasts until `may_end` is set."""

    def __init__(self):
        self.started, self.cancelled, self.ended = [], [], []
        self.may_end = asyncio.Event()
        self.may_end.set()

    async def __call__(self, grant):
        self.started.append(grant.term)
        try:
            await asyncio.Event().wait()
        finally:
            self.cancelled.append(grant.term)
            await self.may_end.wait()
            self.ended.append(grant.term)


def member_of(cluster, **options):
    return coord.Member("payments", "a", endpoints=cluster.endpoints, **options)


async def heartbeats(cluster):
    sent = cluster.count("beats")
    await until(lambda: cluster.count("beats") > sent + 2)


async def test_a_switchover_waits_for_the_work_which_restarts_on_promotion():
    job, demotions = Job(), []
    async with FakeCluster(nodes=1) as cluster:
        async with member_of(cluster, on_demote=demotions.append) as member:
            running = asyncio.create_task(member.run_while_primary(job))
            await until(lambda: job.started)
            job.may_end.clear()
            cluster.request_release()
            await heartbeats(cluster)
            assert (job.cancelled, demotions, cluster.count("released")) == ([1], [], 0)
            job.may_end.set()
            await until(lambda: job.started == [1, 2])
        assert job.ended == [1, 2]
        assert await running is None


@pytest.mark.slow
async def test_the_work_stops_before_the_lease_ends_and_resumes_if_it_is_renewed():
    job = Job()
    async with FakeCluster(nodes=1, lease_ms=3000) as cluster, member_of(cluster) as member:
        running = asyncio.create_task(member.run_while_primary(job, stop_margin_ms=1500))
        await until(lambda: job.started)
        cluster.leaderless = True
        await until(lambda: job.ended)
        assert 0 < member.lease_left_ms() <= 1500
        cluster.leaderless = False
        await until(lambda: job.started == [1, 1])
    await running


@pytest.mark.slow
async def test_work_that_swallows_a_cancellation_is_cancelled_again_before_the_lease_ends():
    primary_when_cancelled, job = [], Job()

    async def work(grant):
        with suppress(asyncio.CancelledError):
            await job(grant)
        primary_when_cancelled.append(member.is_primary())
        await job(grant)

    async with FakeCluster(nodes=1, lease_ms=4000) as cluster, member_of(cluster) as member:
        running = asyncio.create_task(member.run_while_primary(work, stop_margin_ms=2000))
        await until(lambda: job.started)
        cluster.leaderless = True
        await until(lambda: len(job.ended) == 2)
        assert primary_when_cancelled == [True]
        assert not member.is_primary()
        running.cancel()
        cluster.leaderless = False


async def test_work_that_raises_steps_down_and_work_that_returns_keeps_the_slot(monkeypatch):
    monkeypatch.setattr("coord.client.member.backoff.FIRST_MS", 50)
    terms = []

    async def work(grant):
        terms.append(grant.term)
        if grant.term == 1:
            raise asyncio.CancelledError

    async with FakeCluster(nodes=1) as cluster, member_of(cluster) as member:
        running = asyncio.create_task(member.run_while_primary(work))
        await until(lambda: len(terms) == 2)
        await heartbeats(cluster)
        assert (terms, member.term()) == ([1, 2], 2)
        await member.step_down()
        await until(lambda: terms == [1, 2, 3])
    await running


@pytest.mark.slow
async def test_a_cancelled_call_waits_for_the_work_and_so_does_the_slot():
    job = Job()
    async with FakeCluster(nodes=1) as cluster, member_of(cluster) as member:
        running = asyncio.create_task(member.run_while_primary(job))
        await until(lambda: job.started)
        job.may_end.clear()
        running.cancel()
        await heartbeats(cluster)
        assert job.cancelled
        assert not running.done()
        running.cancel()
        cluster.request_release()
        await heartbeats(cluster)
        assert running.cancelled()
        assert not cluster.count("released")
        job.may_end.set()
        await until(lambda: cluster.count("released"))
        assert job.ended == [1]


async def test_the_work_starts_after_on_promote_and_only_for_its_slot():
    prepared, slots = asyncio.Event(), []

    async def work(grant):
        slots.append(grant.slot)

    async with (
        FakeCluster(nodes=1, slots=2) as cluster,
        member_of(cluster, on_promote=lambda grant: prepared.wait()) as member,
    ):
        running = asyncio.create_task(member.run_while_primary(work, 1))
        await member.until_primary(1)
        await heartbeats(cluster)
        assert not slots
        prepared.set()
        await until(lambda: slots == [1])
    await running


async def test_work_may_close_its_own_member():
    async with FakeCluster(nodes=1) as cluster:
        async with member_of(cluster) as member:
            await member.run_while_primary(lambda grant: member.close())
        assert not cluster.sessions


async def test_bad_arguments_are_rejected():
    async with FakeCluster(nodes=1) as cluster, member_of(cluster) as member:
        with pytest.raises(InvalidArgument, match="async def"):
            await member.run_while_primary(lambda grant: None)
        with pytest.raises(InvalidArgument, match="wrong parameters"):
            await member.run_while_primary(asyncio.Event().wait)
        with pytest.raises(InvalidArgument, match="half of the group's lease"):
            await member.run_while_primary(Job(), stop_margin_ms=5001)
