"""Monitoring jobs pause longer only if they are slow, in a cluster of slow hosts."""

import asyncio

import pytest

from coord.agent import timeouts
from coord.agent.drivers.postgres import monitor


@pytest.mark.parametrize(
    ("factor", "took_s", "pause_s"), [(1, 5, 0.5), (4, 0.01, 0.5), (4, 0.1, 1), (4, 5, 2)]
)
async def test_the_pause_after_a_job(monkeypatch, factor, took_s, pause_s):
    async def job():
        pass

    async def sleep(seconds):
        raise asyncio.CancelledError(seconds)

    with monkeypatch.context() as patch:
        patch.setattr(timeouts, "_factor", factor)
        patch.setattr(monitor, "monotonic_s", iter((0, took_s)).__next__)
        patch.setattr(asyncio, "sleep", sleep)
        with pytest.raises(asyncio.CancelledError) as ended:
            await monitor._run("check", job)
    assert ended.value.args == (pause_s,)
