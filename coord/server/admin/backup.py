"""The Backup rpc: a copy of the state, confirmed by a majority or taken from this node alone."""

# ruff: noqa: N802 -- rpcs are named as in the .proto files

import asyncio
import hashlib
from collections.abc import Callable
from typing import TypeVar

from coord.api.v1 import admin_pb2
from coord.errors import Unavailable
from coord.node.interface import Coordinator
from coord.node.replay import replay
from coord.server.rpc.dispatch import AdminCall
from coord.server.rpc.headers import Headers
from coord.wire.states import encode_state

Result = TypeVar("Result")

BARRIER_MS = 5_000
"""How long a consistent backup waits for a majority, unless the deadline is earlier."""


class Backups:
    def __init__(self, coordinator: Coordinator, headers: Headers) -> None:
        self._coordinator = coordinator
        self._headers = headers
        self._lock = asyncio.Lock()

    async def Backup(
        self, request: admin_pb2.BackupRequest, call: AdminCall
    ) -> admin_pb2.BackupResponse:
        if not request.stale:
            await self._coordinator.read_barrier(timeout_ms=min(call.timeout_ms, BARRIER_MS))
        # One at a time, because each holds a copy of the state and competes for the GIL.
        async with self._lock:
            state = self._coordinator.state.copy()
            response = admin_pb2.BackupResponse(header=self._headers.now())
            if request.stale:
                name, tail = self._coordinator.name, self._coordinator.log_tail()
                try:
                    await _in_thread(lambda: replay(state, tail.entries))
                except ValueError as error:
                    # For example, while the node installs the leader's snapshot.
                    raise Unavailable(f"node {name} cannot replay its log now: {error}") from None
                if not state.settings.cluster_id:
                    raise Unavailable(f"node {name} has no state: it has not joined a cluster yet")
                response.stale.cluster_id = state.settings.cluster_id
                response.stale.last_index = state.applied
                response.stale.last_raft_term = tail.last_raft_term
            response.state = stored = await _in_thread(lambda: encode_state(state))
        response.sha256 = hashlib.sha256(stored).hexdigest()
        return response


async def _in_thread(work: Callable[[], Result]) -> Result:
    """For work that takes longer than a heartbeat may wait. Delays a cancellation until it has
    ended, since its thread cannot be stopped."""
    task = asyncio.create_task(asyncio.to_thread(work))
    try:
        return await asyncio.shield(task)
    finally:
        if not task.done():
            await asyncio.wait([task])
