"""The port itself: opens it and puts the pages together."""

import ssl
from functools import partial
from typing import Final

from aiohttp import web

from coord.errors import ConfigError
from coord.limits.descriptors import HTTP_MAX
from coord.limits.ports import BoundedPort, open_port
from coord.node.port import Coordinator
from coord.system import SystemClock
from coord.web import assets
from coord.web.admission import Admission
from coord.web.auth import Admit, Knows, signed_in
from coord.web.errors import error_middleware
from coord.web.events import Live
from coord.web.metrics import Metrics
from coord.web.probes import Probes
from coord.web.reads import Call, Reads, call_in_task
from coord.web.sessions import Signing

REQUEST_MAX: Final = 4096
"""Bytes of a request's body: an operator's wish has a few hundred."""
GOODBYE_S: Final = 2.0
"""How long answers under way may take when the node stops."""

HEADERS: Final = {
    # Nothing from anywhere else, no inline script or style, not inside another page: a label that
    # somebody filled with HTML stays text even if the page had a mistake.
    "Content-Security-Policy": "default-src 'none'; script-src 'self'; style-src 'self'; "
    "img-src 'self'; connect-src 'self'; base-uri 'none'; form-action 'none'; "
    "frame-ancestors 'none'",
    "X-Content-Type-Options": "nosniff",
    "Referrer-Policy": "no-referrer",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Cross-Origin-Opener-Policy": "same-origin",
}


class HttpServer:
    """The open port. `port` is the real one where the address asked for 0."""

    def __init__(
        self, runner: web.AppRunner, server: BoundedPort, live: Live, metrics: Metrics
    ) -> None:
        self._runner = runner
        self._server = server
        self._live = live
        self.metrics = metrics
        self.port: int = server.number

    @property
    def routes(self) -> list[web.AbstractRoute]:
        return list(self._runner.app.router.routes())

    async def close(self) -> None:
        """Takes no more requests, lets viewers go, and returns when all connections are shut."""
        self._server.stop_accepting()
        self._live.close()
        self.metrics.close()
        await self._runner.cleanup()
        await self._server.close()


async def start_http(
    coordinator: Coordinator,
    *,
    address: str,
    call: Call,
    tls: ssl.SSLContext | None = None,
    knows: Knows | None = None,
    signing: Signing | None = None,
    admit: Admit | None = None,
    connections_max: int = HTTP_MAX,
) -> HttpServer:
    """Serves the node's pages on `address` ("host:port"; port 0: any free one).

    `call` runs methods of AdminService, as this node's gRPC port would. `knows` raises unless a
    token or certificate is of somebody who may look; None: everybody may. Probes are for all.
    `signing`: how operators sign in to act; None: the pages are read only. `admit` applies the
    rpcs' role table and rate limit to the caller that `knows` returns. Raises ConfigError if the
    port cannot be opened.
    """
    host, port = _parted(address)
    clock, call = SystemClock(), partial(call_in_task, call)
    admission = Admission(clock, connections_max)
    live = Live(coordinator, call, admission, connections_max)
    metrics = Metrics(coordinator, clock.engine_s)
    login = [signed_in(knows, admit)] if knows else []
    app = web.Application(
        middlewares=[admission.admit, error_middleware(), *login],
        client_max_size=REQUEST_MAX,
    )
    app.on_response_prepare.append(_add_headers)
    app.add_routes(
        [
            *assets.routes(),
            *Probes(coordinator).routes(),
            *Reads(call).routes(),
            *(signing.routes() if signing else []),
            web.get("/events", live.serve, allow_head=False),
            web.get("/metrics", metrics.serve),
        ]
    )
    runner = web.AppRunner(app, shutdown_timeout=GOODBYE_S, **admission.guards.server_options())
    await runner.setup()
    assert runner.server is not None
    factory = admission.guards.factory(runner.server)
    try:
        server = await open_port(host, port, factory, clock=clock, limit=connections_max, tls=tls)
    except OSError as error:
        live.close()
        metrics.close()
        await runner.cleanup()
        raise ConfigError(
            f"cannot open {address} for dashboard, metrics and probes: {error.strerror or error}. "
            f"If another program has the port, stop it, or give node {coordinator.name} another "
            f"`http` address"
        ) from error
    return HttpServer(runner, server, live, metrics)


def _parted(address: str) -> tuple[str, int]:
    host, _, port = address.rpartition(":")
    if not host or not port.isdecimal():
        raise ConfigError(f"`http` must be an address like 127.0.0.1:7201, not {address!r}")
    return host.strip("[]"), int(port)


async def _add_headers(request: web.Request, response: web.StreamResponse) -> None:
    for name, value in HEADERS.items():
        response.headers.setdefault(name, value)
    response.headers.setdefault("Cache-Control", "no-store")
