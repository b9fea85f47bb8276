"""Decides when an HTTP request runs, and refuses it with 429 if the port is overloaded.

Probes and pages have separate shares of the event loop, and pages may occupy only half of the
connections, so a flood of page requests does not fail a load balancer's health checks.
"""

import logging
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from typing import Final

from aiohttp import web
from aiohttp.typedefs import Handler

from coord.errors import TooMuch
from coord.interfaces import Clock
from coord.limits.http import HttpGuard, HttpGuards
from coord.limits.scheduler import LoopShare
from coord.web.errors import error_response
from coord.web.probes import is_probe
from coord.web.sender import ResponseSender

log = logging.getLogger(__name__)

PAGES_SHARE: Final = 0.15
PROBES_SHARE: Final = 0.15
"""Parsing is charged to this share too, because it happens before the path is known."""
REQUEST_OVERHEAD_S: Final = 0.00005
"""The time that aiohttp spends on a request outside the handler."""


class HttpAdmission:
    def __init__(self, clock: Clock, connections_max: int) -> None:
        self.pages = LoopShare(clock, PAGES_SHARE, overhead_s=REQUEST_OVERHEAD_S)
        self._probes = LoopShare(clock, PROBES_SHARE, overhead_s=REQUEST_OVERHEAD_S)
        self.guards = HttpGuards(self._probes, log)
        self.sender = ResponseSender(self.guards)
        self._pages_max = max(1, connections_max // 2)
        self._pages_per_client_max = max(1, self._pages_max * 3 // 4)
        self._pages_in_progress: Counter[str] = Counter()

    @web.middleware
    async def admit(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        guard = self.guards.find(request)
        if guard is None:
            return web.Response(status=400)  # Never sent: the connection is closed.
        probe = is_probe(request.path)
        share = self._probes if probe else self.pages
        try:
            with (
                nullcontext() if probe else self._count_page(guard.client),
                guard.serving(evictable=probe),
            ):
                return await share.run(guard.client, self._respond(guard, request, handler))
        except TooMuch as error:
            self.guards.log.warning(
                "refused an HTTP request", extra={"client": guard.client, "reason": error.message}
            )
            # Refusals are charged to no share, so close: the accept rate then limits retries.
            response = error_response(request, error)
            response.force_close()
            return response

    async def _respond(
        self, guard: HttpGuard, request: web.Request, handler: Handler
    ) -> web.StreamResponse:
        response = await handler(request)
        if isinstance(response, web.Response):
            # After a body the guard's count of pipelined requests may be too high.
            if request.body_exists or not guard.reusable:
                response.force_close()
            return await self.sender.send(request, response)
        return response

    @contextmanager
    def _count_page(self, client: str) -> Iterator[None]:
        counts = self._pages_in_progress
        if counts[client] >= self._pages_per_client_max or counts.total() >= self._pages_max:
            raise TooMuch(
                f"{counts.total()} HTTP requests are in progress at this node, {counts[client]} "
                f"of them from this address; retry later or use another node"
            )
        counts[client] += 1
        try:
            yield
        finally:
            counts[client] -= 1
            if not counts[client]:
                del counts[client]
