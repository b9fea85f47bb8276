"""The HTTP server: opens the port and assembles routes and middleware."""

import ssl
from collections.abc import Sequence
from functools import partial
from typing import Final

from aiohttp import web

from coord.config.schema import WebAuth
from coord.errors import ConfigError
from coord.limits.descriptors import HTTP_MAX
from coord.limits.tcp_port import BoundedPort, open_port
from coord.net.addresses import split_host_port
from coord.node.interface import Coordinator
from coord.system import SystemClock
from coord.web import assets
from coord.web.admission import HttpAdmission
from coord.web.auth import Authenticate, Authorize, auth_middleware
from coord.web.errors import error_middleware
from coord.web.events import EventStream
from coord.web.json_api import Call, JsonApi, call_in_task
from coord.web.manual import Manual
from coord.web.metrics import Metrics
from coord.web.probes import Probes
from coord.web.sessions import OperatorSessions

BODY_BYTES_MAX: Final = 4096
"""Maximum size of a request body in bytes. An operator's request has a few hundred."""
SHUTDOWN_TIMEOUT_S: Final = 2.0
"""How long requests in progress may take to finish when the node stops."""

HEADERS: Final = {
    # No external resources, other inline scripts, styles or framing. HTML in a member's label then
    # cannot execute even if the dashboard fails to escape it.
    "Content-Security-Policy": "default-src 'none'; script-src 'self' "
    f"{assets.inline_script_source()}; style-src 'self'; "
    "img-src 'self'; connect-src 'self'; base-uri 'none'; form-action 'none'; "
    "frame-ancestors 'none'",
    "X-Content-Type-Options": "nosniff",
    "Referrer-Policy": "no-referrer",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Cross-Origin-Opener-Policy": "same-origin",
}


class NodeHttpServer:
    """The running server. `port` is the actual port, also if the address specified 0."""

    def __init__(
        self, runner: web.AppRunner, server: BoundedPort, events: EventStream, metrics: Metrics
    ) -> None:
        self._runner = runner
        self._server = server
        self._events = events
        self.metrics = metrics
        self.port: int = server.number

    @property
    def routes(self) -> list[web.AbstractRoute]:
        return list(self._runner.app.router.routes())

    def reload_tls(self, tls: ssl.SSLContext, *, reconnect: bool) -> None:
        """Use `tls` for new connections. `reconnect` aborts the open ones."""
        self._server.reload_tls(tls, reconnect=reconnect)

    async def close(self) -> None:
        """Stop accepting requests, end the event streams, and wait for all connections to close."""
        self._server.stop_accepting()
        self._events.close()
        self.metrics.close()
        await self._runner.cleanup()
        await self._server.close()


async def start_http(
    coordinator: Coordinator,
    *,
    address: str,
    call: Call,
    tls: ssl.SSLContext | None = None,
    pages: WebAuth = WebAuth.TOKEN,
    authenticate: Authenticate | None = None,
    sessions: OperatorSessions | None = None,
    authorize: Authorize | None = None,
    connections_max: int = HTTP_MAX,
    ips: Sequence[str] = (),
) -> NodeHttpServer:
    """Serve the node's HTTP endpoints on `address` ("host:port"; port 0 picks a free one).

    `call` runs an AdminService method as this node's gRPC port would. `authenticate` returns the
    caller for a token or certificate, and raises unless that caller has read access; None allows
    everyone. `pages` says which paths need a caller. `authorize` applies the RPC role table and
    rate limit to that caller. `sessions` lets people sign in; None makes the port read-only.

    `ips` are bound instead of the addresses of the host. Raises ConfigError if the port cannot be
    opened.
    """
    host, port = _parse_address(address)
    clock, call = SystemClock(), partial(call_in_task, call)
    admission = HttpAdmission(clock, connections_max)
    events = EventStream(coordinator, call, admission, connections_max)
    metrics = Metrics(coordinator, clock.engine_s, call, scheme="https" if tls else "http")
    find_sign_in = sessions.find_sign_in if sessions else None
    auth = [auth_middleware(authenticate, authorize, pages, find_sign_in)] if authenticate else []
    app = web.Application(
        middlewares=[admission.admit, error_middleware(), *auth],
        client_max_size=BODY_BYTES_MAX,
    )
    app.on_response_prepare.append(_add_headers)
    app.add_routes(
        [
            *assets.routes(),
            *Probes(coordinator).routes(),
            *JsonApi(call).routes(),
            *Manual().routes(),
            *(sessions.routes() if sessions else []),
            web.get("/events", events.serve, allow_head=False),
            web.get("/metrics", metrics.serve),
        ]
    )
    runner = web.AppRunner(
        app, shutdown_timeout=SHUTDOWN_TIMEOUT_S, **admission.guards.server_options()
    )
    await runner.setup()
    assert runner.server is not None
    factory = admission.guards.factory(runner.server)
    try:
        server = await open_port(
            host, port, factory, clock=clock, limit=connections_max, tls=tls, ips=ips
        )
    except OSError as error:
        events.close()
        metrics.close()
        await runner.cleanup()
        raise ConfigError(
            f"cannot open {address} for dashboard, metrics and probes: {error.strerror or error}. "
            f"If another program has the port, stop it, or give node {coordinator.name} another "
            f"`http` address"
        ) from error
    return NodeHttpServer(runner, server, events, metrics)


def _parse_address(address: str) -> tuple[str, int]:
    host, port = split_host_port(address)
    if not host or not port.isdecimal():
        raise ConfigError(f"`http` must be an address like 127.0.0.1:7201, not {address!r}")
    return host, int(port)


async def _add_headers(request: web.Request, response: web.StreamResponse) -> None:
    for name, value in HEADERS.items():
        response.headers.setdefault(name, value)
    response.headers.setdefault("Cache-Control", "no-store")
