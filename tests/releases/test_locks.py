"""The SDK's lock with the nodes of earlier releases, to which each use is an ordinary member."""

import asyncio

import pytest

import coord
from coord.core.levels import LOCK_LEVEL, LOCK_OPTIONS_LEVEL
from coord.daemon.local import LocalCluster, Place
from coord.errors import Conflict, LockLost, LockTimeout, NotFound
from tests.support.releases.installations import run_from
from tests.support.releases.recordings import releases_below
from tools.polling import eventually, wait_for

pytestmark = pytest.mark.slow


@releases_below(LOCK_LEVEL)
async def test_the_lock_works_with_old_nodes(previous_release, tmp_path):
    settings = '[[group]]\nname = "jobs"\nlease = "60s"\n'
    places = [run_from(previous_release)]
    cluster = LocalCluster(tmp_path / "cluster", nodes=1, settings=settings, places=places)
    events = []

    async def use(timeout_ms=None):
        async with coord.lock("jobs", timeout_ms=timeout_ms, endpoints=cluster.endpoints) as grant:
            events.append(grant.term)
            await asyncio.sleep(0.01)
            events.append(grant.term)
        return grant

    async with asyncio.timeout(50), cluster:
        await eventually(lambda: use(0), ignoring=(NotFound,))
        await asyncio.gather(*(use() for _ in range(4)))
        async with coord.lock("jobs", timeout_ms=1, endpoints=cluster.endpoints):
            for timeout_ms in (0, 50):
                with pytest.raises(LockTimeout, match="held by lock-"):
                    await asyncio.create_task(use(timeout_ms))
        await use(0)
    assert events == sorted([*set(events)] * 2)
    assert len(events) == 12


@releases_below(LOCK_OPTIONS_LEVEL)
async def test_beside_an_old_node_the_new_options_are_clear_errors(previous_release, tmp_path):
    settings = '[[group]]\nname = "jobs"\nlease = "60s"\n'
    places = [run_from(previous_release), Place(), Place()]
    cluster = LocalCluster(tmp_path / "cluster", settings=settings, places=places)

    async def use(name, endpoint, **options):
        async with coord.lock(name, endpoints=endpoint, discover=False, **options) as grant:
            return grant

    async with asyncio.timeout(100), cluster:
        await eventually(lambda: use("jobs", cluster.endpoints), ignoring=(NotFound,))
        for endpoint in cluster.endpoints[:2]:
            with pytest.raises(NotFound, match="upgrade"):
                await use("invoice-1", endpoint, create=True)
            with pytest.raises(Conflict, match="upgrade"):
                await use("jobs", endpoint, min_hold_ms=3_600_000)
            await use("jobs", endpoint, create=True)
        assert len(cluster.running) == 3


async def test_a_lock_is_taken_again_from_old_nodes(previous_release, tmp_path, caplog):
    settings = '[[group]]\nname = "jobs"\nlease = "2s"\n'
    places = [run_from(previous_release)]
    cluster = LocalCluster(tmp_path / "cluster", nodes=1, settings=settings, places=places)

    def block():
        with (
            coord.sync.Client(endpoints=cluster.endpoints) as client,
            coord.sync.lock(
                "jobs", endpoints=cluster.endpoints, end_stuck_callbacks=False
            ) as grant,
        ):
            grant._use._loop.call_soon_threadsafe(grant._use._member.simulate_partition, 3000)
            wait_for(lambda: "was taken again" in caplog.text)
            assert client.primary("jobs").term > grant.term

    async with cluster:
        with pytest.raises(LockLost):
            await eventually(lambda: asyncio.to_thread(block), ignoring=(NotFound,))
