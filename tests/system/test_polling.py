"""Polls with related periods end at the same moments."""

import asyncio
from unittest.mock import AsyncMock

import pytest

from coord.system.polling import pause


@pytest.mark.parametrize(
    ("now_s", "period_s", "ends_s"),
    [
        (7.0, 0.1, 7.1),
        (6.9999, 0.1, 7.1),
        (7.049, 0.1, 7.1),
        (7.099, 0.1, 7.2),
        (7.3, 1.0, 8.0),
        (7.0, 0.0, 7.001),
    ],
)
async def test_a_pause_ends_at_a_multiple_of_its_period_and_lasts_at_least_half(
    monkeypatch, now_s, period_s, ends_s
):
    sleep = AsyncMock()
    with monkeypatch.context() as patch:
        patch.setattr(asyncio.get_running_loop(), "time", lambda: now_s)
        patch.setattr(asyncio, "sleep", sleep)
        await pause(period_s)
    assert now_s + sleep.call_args.args[0] == pytest.approx(ends_s, abs=2e-4)
