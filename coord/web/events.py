"""`/events`: the cluster state as server-sent events, for the dashboard and for `curl -N`.

    event: status
    data: {"complete": true, "groups": [...], "gone": [], "leases": {...}, "nodes": [...], ...}

The first event is `complete`. Later ones contain only the groups that changed, and the names of
deleted groups in `gone`. Every event has the rest of GetStatus, this node's freshness (`quorum`,
`cut_off_ms`, `behind`, `draining`, `waiting_for`), the reason for a failed update (`trouble`), the
causes that make a transition an unplanned failover (`failover_causes`), and `leases`:
{group: {member: [lease left in ms, silent for ms, progress]}}. `transitions` is included when there
is a new one; `recent_changes` selects them. Nothing is queued for a slow viewer: it gets a new
`complete` event instead.

In place of the `warning_details` of GetStatus, `cluster_warnings` has those that are in no group.
"""

import asyncio
import logging
from collections.abc import Sequence
from typing import Final

from aiohttp import web

from coord.api.v1 import admin_pb2
from coord.core.events import Answered, Event, EvidenceAdded, Moved, Passed, Renewed, TakenOver
from coord.errors import CoordError, TooMuch, Unavailable
from coord.limits.logs import RateLimitedLog
from coord.node.interface import Coordinator
from coord.web.admission import HttpAdmission
from coord.web.auth import is_revoked
from coord.web.dashboard_state import DashboardState
from coord.web.json_api import Call
from coord.web.recent_changes import recent_changes

log = logging.getLogger(__name__)

VIEWERS_MAX: Final = 64
"""Each viewer holds one connection and at most one event. Viewers are also limited to a quarter of
the port's connections."""
PAUSE_MIN_S: Final = 0.25
"""Minimum time between updates. Four per second look live, and more are unreadable."""
PERIOD_S: Final = 1.0
"""Update at least this often, to keep the leases current."""
PAUSE_PER_WORK: Final = 10
"""An update that took 50 ms (hundreds of groups) is followed by a pause of 500 ms, so that viewers
do not delay heartbeats."""
PAUSE_MAX_S: Final = 2.0
TIMEOUT_S: Final = 3.0
"""For calls to the node's own API. After this the dashboard reports an error."""
KEEPALIVE_S: Final = 5.0
"""Proxies close idle connections."""
WRITE_TIMEOUT_S: Final = 30.0
"""A viewer that takes longer to read one message is disconnected."""


class EventStream:
    """Serves `/events` from one shared state, which is updated only while there are viewers."""

    def __init__(
        self, coordinator: Coordinator, call: Call, admission: HttpAdmission, connections_max: int
    ) -> None:
        self._coordinator = coordinator
        self._call = call
        self._share = admission.pages
        self._sender = admission.sender
        self._log = RateLimitedLog(log)
        self._viewers_max = min(VIEWERS_MAX, max(1, connections_max // 4))
        self._viewers = 0
        self._updater: asyncio.Task[None] | None = None
        self._state = DashboardState()
        self._published = asyncio.Event()
        """Set when the next version is published; each version has its own event."""
        self._changed = asyncio.Event()
        self._transitions_stale = True
        """There may be transitions that the state does not have yet."""
        self._closed = False
        self._unsubscribe = coordinator.subscribe(self._handle_events)

    async def serve(self, request: web.Request) -> web.StreamResponse:
        if self._closed:
            raise Unavailable(f"{self._coordinator.name} is about to stop")
        if self._viewers >= self._viewers_max:
            raise TooMuch(f"{self._viewers} viewers are watching this node; use another node")
        response = web.StreamResponse(headers={"X-Accel-Buffering": "no"})
        response.content_type = "text/event-stream"
        self._add_viewer()
        try:
            await response.prepare(request)
            await self._stream(request, response)
        except (ConnectionError, TimeoutError):
            self._sender.abort(request)  # The viewer left, or stopped reading.
        finally:
            self._remove_viewer()
        return response

    def close(self) -> None:
        """End all streams."""
        self._closed = True
        self._unsubscribe()
        self._published.set()

    def _add_viewer(self) -> None:
        self._viewers += 1
        if self._updater is None:
            # State left over from earlier viewers is stale.
            self._state, self._transitions_stale = DashboardState(), True
            self._updater = asyncio.create_task(self._update_within_share())

    def _remove_viewer(self) -> None:
        self._viewers -= 1
        if not self._viewers and self._updater is not None:
            self._updater.cancel()
            self._updater = None

    async def _stream(self, request: web.Request, response: web.StreamResponse) -> None:
        sent_version = 0
        while not (self._closed or is_revoked()):
            state = self._state
            if state.version == sent_version:
                message = await _wait_or_keepalive(self._published)
            else:
                consecutive = sent_version and state.version == sent_version + 1
                message = state.delta if consecutive else state.snapshot
                sent_version = state.version
            if message:
                async with asyncio.timeout(WRITE_TIMEOUT_S):
                    await self._sender.write(request, response, message)

    def _handle_events(self, events: Sequence[Event]) -> None:
        for event in events:
            if isinstance(event, Moved | TakenOver | EvidenceAdded):
                self._transitions_stale = True
            if not isinstance(event, Renewed | Answered | Passed):
                self._changed.set()

    async def _update_within_share(self) -> None:
        await self._share.run("dashboard", self._update_loop(), wait_s=None)

    async def _update_loop(self) -> None:
        now_s = asyncio.get_running_loop().time
        while True:
            self._changed.clear()
            started_s = now_s()
            problem = await self._try_update()
            if problem:
                self._state.publish_error(self._coordinator, problem)
            published, self._published = self._published, asyncio.Event()
            published.set()
            work_s = 0.0 if problem else now_s() - started_s
            await asyncio.sleep(min(max(PAUSE_MIN_S, work_s * PAUSE_PER_WORK), PAUSE_MAX_S))
            await _wait_for(self._changed, PERIOD_S - PAUSE_MIN_S)

    async def _try_update(self) -> str:
        """Return an error message, or "" on success."""
        name = self._coordinator.name
        transitions_stale, self._transitions_stale = self._transitions_stale, False
        try:
            async with asyncio.timeout(TIMEOUT_S):
                request = admin_pb2.GetStatusRequest(omit_healthy_locks=True)
                status = await self._call("GetStatus", request.SerializeToString())
            changes = await recent_changes(self._coordinator.state) if transitions_stale else None
            await self._state.update(
                self._coordinator, admin_pb2.GetStatusResponse.FromString(status), changes
            )
        except TimeoutError:
            problem = f"{name} did not respond within {TIMEOUT_S:.0f} s"
        except CoordError as error:
            problem = error.message
        except Exception:
            self._log.exception("unexpected exception while updating the dashboard state")
            problem = f"internal error on {name}; see its log"
        else:
            return ""
        self._transitions_stale = self._transitions_stale or transitions_stale
        return problem


async def _wait_for(event: asyncio.Event, timeout_s: float) -> bool:
    try:
        async with asyncio.timeout(timeout_s):
            return await event.wait()
    except TimeoutError:
        return False


async def _wait_or_keepalive(published: asyncio.Event) -> bytes:
    """Wait for the next version and return b"", or return a keep-alive comment on timeout."""
    return b"" if await _wait_for(published, KEEPALIVE_S) else b": keep-alive\n\n"
