"""The message queue of one watcher."""

import pytest

from coord.core.ids import GroupName
from coord.errors import TooMuch
from coord.server.watch import WAITING_MAX, Watcher


async def test_a_watcher_that_falls_behind_must_reconnect() -> None:
    watcher = Watcher(GroupName(""), 0)
    for index in range(1, WAITING_MAX + 1):
        watcher.push(index, b"change")
    assert await watcher.next() == b"change"
    watcher.push(WAITING_MAX + 1, b"change")
    watcher.push(WAITING_MAX + 2, b"one too many")
    with pytest.raises(TooMuch, match="watch again after the last index"):
        await watcher.next()


async def test_a_watcher_gets_no_change_that_its_first_message_covered() -> None:
    watcher = Watcher(GroupName(""), 7)
    watcher.push(7, b"known")
    watcher.push(8, b"new")
    assert await watcher.next() == b"new"
