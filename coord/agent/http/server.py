"""A member's HTTP endpoint for load balancers. `routes` decides the responses."""

import asyncio
import logging
from typing import Final

from aiohttp import web

from coord.agent.http.routes import document, passes
from coord.agent.member.managed import ManagedMember
from coord.errors import InvalidArgument, NotFound
from coord.limits.http import HttpGuards
from coord.limits.scheduler import LoopShare
from coord.limits.tcp_port import BoundedPort, open_port
from coord.net.addresses import is_loopback, join_address
from coord.system import SystemClock
from coord.system.events import wait_at_most

log = logging.getLogger("coord.agent")

CONNECTIONS_MAX: Final = 128
"""At the limit the oldest connection is closed, so idle clients cannot block a load balancer."""
PARSING_SHARE: Final = 0.1
"""The share of event loop time for parsing; the same loop sends the heartbeats. Each connection
gets one response, so the port's accept rate bounds the remaining work."""
BIND_RETRY_S: Final = 1.0
RESUME_S: Final = 1.0
"""How long a request waits for an agent that has just replaced another."""
METHODS: Final = ("GET", "HEAD", "OPTIONS")


def _log_addresses(host: str, listener: BoundedPort) -> None:
    bound = ", ".join(join_address(ip, listener.number) for ip in listener.ips)
    log.info("listening for health checks on %s", bound)
    if not is_loopback(host) and all(map(is_loopback, listener.ips)):
        log.warning(
            "%s resolves to %s on this machine, so load balancers on other machines cannot "
            'connect; set [http] listen to an IP address, or to "*:%d"',
            host,
            ", ".join(listener.ips),
            listener.number,
        )


class HttpServer:
    def __init__(self, address: tuple[str, int], member: ManagedMember) -> None:
        self._address = address
        self._member = member
        self._clock = SystemClock()
        guards = HttpGuards(LoopShare(self._clock, PARSING_SHARE), log)
        self._factory = guards.factory(web.Server(self._handle, **guards.server_options()))
        self.state = ""
        """For `coord-agent status`."""

    async def run(self) -> None:
        """Serves until cancelled."""
        listener = await self._listen()
        try:
            await asyncio.Future()
        finally:
            await listener.close()

    async def _listen(self) -> BoundedPort:
        """Retries, because a port that is in use is no reason to stop a database."""
        host, port = self._address
        while True:
            try:
                listener = await open_port(
                    host, port, self._factory, clock=self._clock, limit=CONNECTIONS_MAX
                )
            except OSError as error:
                state = f"cannot listen on {host}:{port}: {error}"
                if state != self.state:
                    self.state = state
                    log.error("%s. Free the port or change [http] listen; retrying", state)
                await asyncio.sleep(BIND_RETRY_S)
            else:
                self.state = f"{host}:{port}"
                _log_addresses(host, listener)
                return listener

    async def _handle(self, request: web.BaseRequest) -> web.Response:
        await wait_at_most(self._member.resumed, RESUME_S)
        response = self._respond(request)
        response.headers["Cache-Control"] = "no-store"
        response.force_close()
        return response

    def _respond(self, request: web.BaseRequest) -> web.Response:
        if request.method not in METHODS:
            text = "this endpoint is read-only; use coordctl to make changes\n"
            return web.Response(status=405, text=text, headers={"Allow": ", ".join(METHODS)})
        condition = self._member.condition()
        try:
            status = 200 if passes(request.path, request.query, condition) else 503
        except (NotFound, InvalidArgument) as error:
            status = 404 if isinstance(error, NotFound) else 400
            return web.Response(status=status, text=f"{error.message}\n")
        if request.method != "GET":
            return web.Response(status=status)
        return web.json_response(document(condition), status=status)
