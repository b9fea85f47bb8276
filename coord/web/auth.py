"""Authentication of HTTP requests, if the configuration requires it.

Programs such as Prometheus send `Authorization: Bearer TOKEN`. Browsers use Basic authentication
with the token as the password; the user name is ignored. If the node requests client certificates,
a browser can present one instead.
"""

import base64
from collections.abc import Awaitable, Callable, Mapping
from contextvars import ContextVar
from functools import partial
from typing import Any, Final

from aiohttp import web

from coord.errors import Rejected
from coord.web.errors import is_utf8
from coord.web.probes import is_probe

PAGE_RPC: Final = "/coord.api.v1.AdminService/GetStatus"
"""A page needs the same role as this rpc, and counts as much against its caller's rate limit."""

Certificate = Mapping[str, Any]
"""As `ssl.SSLSocket.getpeercert` describes it."""
Authenticate = Callable[[str, Certificate | None], object]
"""Returns the caller for a token (or "") and certificate. Raises Unauthenticated or
PermissionDenied."""
Authorize = Callable[[str, Any], None]
"""Takes an rpc's full name and a caller; raises PermissionDenied, TooMuch."""

_IDENTIFY: Final[ContextVar[Callable[[], object]]] = ContextVar("identify", default=object)


def is_revoked() -> bool:
    """Whether the credentials of the current request have been removed since it began."""
    try:
        _IDENTIFY.get()()
    except Rejected:
        return True
    return False


def auth_middleware(authenticate: Authenticate, authorize: Authorize | None = None) -> Any:
    """Return a middleware that authenticates and rate-limits every request except probes."""

    @web.middleware
    async def middleware(
        request: web.Request, handler: Callable[[web.Request], Awaitable[web.StreamResponse]]
    ) -> web.StreamResponse:
        if not is_probe(request.path):
            identify = partial(authenticate, get_token(request), get_certificate(request))
            _IDENTIFY.set(identify)
            caller = identify()
            if authorize is not None:
                authorize(PAGE_RPC, caller)
        return await handler(request)

    return middleware


def get_certificate(request: web.Request) -> Certificate | None:
    """Return the client certificate, which TLS has verified against the cluster's CA."""
    transport = request.transport
    return transport.get_extra_info("peercert") if transport is not None else None


def get_token(request: web.Request) -> str:
    """Return the token in the Authorization header, or "" if it is missing or malformed."""
    scheme, _, secret = request.headers.get("Authorization", "").partition(" ")
    if scheme.lower() == "bearer":
        return secret.strip() if is_utf8(secret) else ""
    if scheme.lower() != "basic":
        return ""
    try:
        return base64.b64decode(secret, validate=True).decode().partition(":")[2]
    except ValueError:
        return ""
