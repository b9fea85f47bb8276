"""Commits the releases of many members in one log entry.

After an outage, every primary releases its slots at once. With an entry each, the nodes would take
longer than a lease to work through them.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Final

from coord.api.v1 import member_pb2
from coord.core.commands import Release, Transfer
from coord.wire.api import NUMBER_MAX, duration_from_proto

BATCH_MAX: Final = 32
"""A batch takes no further releases once it has this many. With the leader's grants and reasons,
its entry is then still small enough to be sent at once (`engine.raft.sending`)."""


def decode_unrenewed(request: member_pb2.Released) -> int:
    """For `Release.unrenewed_ms`. A wrong value must not keep the slot from being released."""
    age_ms = duration_from_proto(request.unrenewed_for)
    return age_ms if 0 < age_ms <= NUMBER_MAX else 0


class ReleaseBatcher:
    """A release is submitted at once if no other is in progress. Otherwise it waits for that one,
    together with all that arrive meanwhile. The callers' admission bounds how many wait."""

    def __init__(self, submit: Callable[[Transfer], Awaitable[None]]) -> None:
        self._submit = submit
        self._batch: dict[Release, None] = {}
        """The releases of `_last`, until it submits them."""
        self._last: asyncio.Task[None] | None = None

    async def commit(self, releases: Sequence[Release]) -> None:
        """Raises what `submit` raises. A caller that is cancelled does not withdraw them."""
        if self._last is None or not 0 < len(self._batch) < BATCH_MAX:
            previous = None if self._batch else self._last
            self._batch = {}
            self._last = asyncio.create_task(self._run(self._batch, previous))
            # All callers may have been cancelled.
            self._last.add_done_callback(lambda task: task.cancelled() or task.exception())
        self._batch.update(dict.fromkeys(releases))
        await asyncio.shield(self._last)

    async def _run(self, batch: dict[Release, None], previous: asyncio.Task[None] | None) -> None:
        if previous is not None and not previous.done():
            await asyncio.wait({previous})
        if batch is self._batch:
            self._batch = {}
        await self._submit(Transfer(releases=tuple(batch)))
