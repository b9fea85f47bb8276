"""Releases that arrive while one is being committed share a log entry."""

import asyncio

import pytest

from coord.core.commands import Release
from coord.errors import Unavailable
from coord.server.member.releases import BATCH_MAX, ReleaseBatcher


class Log:
    """Commits an entry when the test resolves its future."""

    def __init__(self):
        self.entries, self.commits = [], []
        self._batcher = ReleaseBatcher(self._submit)

    async def _submit(self, transfer):
        self.entries.append([release.handle for release in transfer.releases])
        self.commits.append(asyncio.get_running_loop().create_future())
        await self.commits[-1]

    async def release(self, *handles):
        """Returns one caller for each handle."""
        releases = [Release(handle=handle, slot=0, term=1) for handle in handles]
        callers = [asyncio.create_task(self._batcher.commit([one])) for one in releases]
        await settle()
        return callers


async def settle():
    for _ in range(10):
        await asyncio.sleep(0)


async def test_releases_wait_for_the_entry_in_progress_and_share_the_next():
    log = Log()
    (first,) = await log.release(1)
    later = await log.release(2) + await log.release(3, 2)
    assert log.entries == [[1]]
    log.commits[0].set_result(None)
    await settle()
    assert log.entries == [[1], [2, 3]]
    assert first.done()
    assert not any(caller.done() for caller in later)
    log.commits[1].set_result(None)
    await asyncio.gather(*later)


async def test_an_error_reaches_the_callers_of_its_entry_and_no_others():
    log = Log()
    failing, (later,) = await log.release(1, 2), await log.release(3)
    log.commits[0].set_exception(Unavailable("no leader"))
    for caller in failing:
        with pytest.raises(Unavailable):
            await caller
    await settle()
    log.commits[1].set_result(None)
    await later
    assert log.entries == [[1, 2], [3]]


async def test_a_cancelled_caller_withdraws_nothing():
    log = Log()
    (first,), (second, third) = await log.release(1), await log.release(2, 3)
    first.cancel()
    second.cancel()
    await settle()
    log.commits[0].set_result(None)
    await settle()
    log.commits[1].set_result(None)
    await third
    assert log.entries == [[1], [2, 3]]


async def test_an_entry_has_a_bounded_number_of_releases():
    log, handles = Log(), list(range(2 * BATCH_MAX + 1))
    callers = await log.release(*handles)
    assert log.entries == [handles[:BATCH_MAX], handles[BATCH_MAX:-1], handles[-1:]]
    for commit in log.commits:
        commit.set_result(None)
    await asyncio.gather(*callers)
