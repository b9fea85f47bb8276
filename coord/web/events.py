"""`/events`: the cluster as server-sent events, for the dashboard and for `curl -N`.

    event: status
    data: {"complete": true, "groups": [...], "gone": [], "leases": {...}, "nodes": [...], ...}

The first message has everything; the next ones only the groups that changed (and in `gone` the
names of deleted ones), but always the rest of GetStatus, what this node's word is worth, and
`leases`: {group: {member: [lease left in ms, silent for ms, progress]}}. `transitions` come when
there is a new one. Nothing is queued for a slow viewer: it gets everything as it is by then,
`complete` again.
"""

import asyncio
import logging
from collections.abc import Sequence
from typing import Final

from aiohttp import web

from coord.api.v1 import admin_pb2
from coord.core.events import Answered, Event, Moved, Passed, Renewed, TakenOver
from coord.errors import CoordError, TooMuch, Unavailable
from coord.limits.logs import RateLimitedLog
from coord.node.port import Coordinator
from coord.web.admission import Admission
from coord.web.dashboard_state import Picture
from coord.web.reads import Call

log = logging.getLogger("coord.web.live")

VIEWERS_MAX: Final = 64
"""Whole control rooms; each viewer holds one connection and up to one message. Viewers never
get more than a quarter of the port's connections."""
REST_S: Final = 0.25
"""Between two pictures at least: four a second look alive, more nobody can read."""
PERIOD_S: Final = 1.0
"""A new picture at least this often, for the leases' sake."""
REST_PER_WORK: Final = 10
"""A picture that took 50 ms (hundreds of groups) is followed by a rest of half a second: watching
must not cost the node its heartbeats."""
REST_MAX_S: Final = 2.0
TIMEOUT_S: Final = 3.0
"""For the node's own API; a page that waits longer for an answer should say so."""
SILENCE_S: Final = 5.0
"""Proxies cut connections on which nothing comes."""
STUCK_S: Final = 30.0
"""A viewer that takes longer to read one message is disconnected."""
TRANSITIONS_TOLD: Final = 60


class Live:
    """One picture for all viewers, drawn only while somebody looks."""

    def __init__(
        self, coordinator: Coordinator, call: Call, admission: Admission, connections_max: int
    ) -> None:
        self._coordinator = coordinator
        self._call = call
        self._share = admission.pages
        self._sender = admission.sender
        self._log = RateLimitedLog(log)
        self._viewers_max = min(VIEWERS_MAX, max(1, connections_max // 4))
        self._viewers = 0
        self._drawing: asyncio.Task[None] | None = None
        self._picture = Picture()
        self._published = asyncio.Event()
        """Set when this version of the picture is out of date; each version has its own."""
        self._stirred = asyncio.Event()
        self._moved = True
        """There may be transitions that the picture does not have."""
        self._closed = False
        self._unsubscribe = coordinator.subscribe(self._notice)

    async def serve(self, request: web.Request) -> web.StreamResponse:
        if self._closed:
            raise Unavailable(f"{self._coordinator.name} is about to stop")
        if self._viewers >= self._viewers_max:
            raise TooMuch(f"{self._viewers} viewers are watching this node; ask another one")
        response = web.StreamResponse(headers={"X-Accel-Buffering": "no"})
        response.content_type = "text/event-stream"
        self._enter()
        try:
            await response.prepare(request)
            await self._show(request, response)
        except (ConnectionError, TimeoutError):
            self._sender.abort(request)  # The viewer left, or stopped reading.
        finally:
            self._leave()
        return response

    def close(self) -> None:
        """Lets all viewers go."""
        self._closed = True
        self._unsubscribe()
        self._published.set()

    def _enter(self) -> None:
        self._viewers += 1
        if self._drawing is None:
            # What an earlier viewer saw is old by now.
            self._picture, self._moved = Picture(), True
            self._drawing = asyncio.create_task(self._draw_within_share())

    def _leave(self) -> None:
        self._viewers -= 1
        if not self._viewers and self._drawing is not None:
            self._drawing.cancel()
            self._drawing = None

    async def _show(self, request: web.Request, response: web.StreamResponse) -> None:
        seen = 0
        while not self._closed:
            picture = self._picture
            if picture.version == seen:
                message = await _silence(self._published)
            else:
                follows = seen and picture.version == seen + 1
                message = picture.change if follows else picture.everything
                seen = picture.version
            if message:
                async with asyncio.timeout(STUCK_S):
                    await self._sender.write(request, response, message)

    def _notice(self, events: Sequence[Event]) -> None:
        for event in events:
            if isinstance(event, Moved | TakenOver):
                self._moved = True
            if not isinstance(event, Renewed | Answered | Passed):
                self._stirred.set()

    async def _draw_within_share(self) -> None:
        await self._share.run("dashboard", self._draw(), wait_s=None)

    async def _draw(self) -> None:
        now_s = asyncio.get_running_loop().time
        while True:
            self._stirred.clear()
            begun_s = now_s()
            trouble = await self._try_to_draw()
            if trouble:
                self._picture.cloud(self._coordinator, trouble)
            published, self._published = self._published, asyncio.Event()
            published.set()
            work_s = 0.0 if trouble else now_s() - begun_s
            await asyncio.sleep(min(max(REST_S, work_s * REST_PER_WORK), REST_MAX_S))
            await _settled(self._stirred, PERIOD_S - REST_S)

    async def _try_to_draw(self) -> str:
        """Returns why it was not possible; empty: it was."""
        name = self._coordinator.name
        moved, self._moved = self._moved, False
        try:
            async with asyncio.timeout(TIMEOUT_S):
                status = await self._call("GetStatus", b"")
                transitions = await self._newest_transitions() if moved else None
            await self._picture.draw(
                self._coordinator, admin_pb2.GetStatusResponse.FromString(status), transitions
            )
        except TimeoutError:
            trouble = f"{name} gave no answer within {TIMEOUT_S:.0f} s"
        except CoordError as error:
            trouble = error.message
        except Exception:
            self._log.exception("the dashboard's picture could not be drawn")
            trouble = f"{name} made a mistake; its log has more"
        else:
            return ""
        self._moved = self._moved or moved
        return trouble

    async def _newest_transitions(self) -> admin_pb2.ListTransitionsResponse:
        asked = admin_pb2.ListTransitionsRequest(limit=TRANSITIONS_TOLD)
        answer = await self._call("ListTransitions", asked.SerializeToString())
        return admin_pb2.ListTransitionsResponse.FromString(answer)


async def _settled(event: asyncio.Event, timeout_s: float) -> bool:
    try:
        async with asyncio.timeout(timeout_s):
            return await event.wait()
    except TimeoutError:
        return False


async def _silence(published: asyncio.Event) -> bytes:
    """Returns nothing once there is news; before that, a comment that keeps the connection open."""
    return b"" if await _settled(published, SILENCE_S) else b": still here\n\n"
