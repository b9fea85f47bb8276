"""Which ends of a commit's wait count as a cancellation."""

from unittest.mock import AsyncMock, Mock, call

import pytest

from coord.agent.databases.sessions.cancelled_commits import HOLD_SAMPLES, CancelledCommits, Sample


class Watcher(CancelledCommits):
    _sample = None
    _position = AsyncMock(return_value="end")

    def __init__(self):
        self.calls = Mock(refresh=AsyncMock())
        super().__init__(self.calls)

    async def _sockets(self, sessions):
        return dict.fromkeys(sessions, self.calls)

    async def see(self, samples):
        """Each word has the waiting sessions, and then the number of confirmations."""
        for *sessions, confirmations in samples.split():
            self._sample = AsyncMock(return_value=Sample({(s, 0) for s in sessions}, confirmations))
            await self.check()
        return self.calls.mock_calls


RECORD = call.refresh(confirmed="end", at_once=True)


@pytest.mark.parametrize("samples", ["0 a0 0", "a0 a0 0", "0 ab0 b0"])
async def test_a_wait_that_ends_without_a_confirmation_is_recorded(samples):
    assert await Watcher().see(samples) == [RECORD]


@pytest.mark.parametrize("samples", ["0 a0 a0 1", "0 a1 1", "0 a0 ab0", "0 " * 20 + "a0 1"])
async def test_other_commits_are_neither_recorded_nor_delayed(samples):
    assert await Watcher().see(samples) == []


async def test_the_answer_after_a_long_wait_follows_the_record():
    calls = await Watcher().see("a0 " * (HOLD_SAMPLES + 1) + "0")
    assert calls == [call.hold_answers(on=True), RECORD, call.hold_answers(on=False)]
