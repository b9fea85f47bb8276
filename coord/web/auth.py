"""Pages for those whom the node knows only, where the configuration asks for it.

Programs send a token as `Authorization: Bearer TOKEN`, which Prometheus can. Browsers ask their
user for name and password by themselves: the password is the token, the name does not matter. Where
the node asks for certificates, a browser that has one shows it, and nothing is typed.
"""

import base64
from collections.abc import Awaitable, Callable, Mapping
from typing import Any, Final

from aiohttp import web

from coord.web.errors import is_utf8
from coord.web.probes import is_probe

PAGE_RPC: Final = "/coord.api.v1.AdminService/GetStatus"
"""A page needs the same role as this rpc, and counts as much against its caller's rate limit."""

Certificate = Mapping[str, Any]
"""As `ssl.SSLSocket.getpeercert` describes it."""
Knows = Callable[[str, Certificate | None], object]
"""Takes a token (or "") and a certificate; raises Unauthenticated, PermissionDenied."""
Admit = Callable[[str, Any], None]
"""Takes an rpc's full name and a caller; raises PermissionDenied, TooMuch."""


def signed_in(knows: Knows, admit: Admit | None = None) -> Any:
    """A middleware."""

    @web.middleware
    async def ask(
        request: web.Request, handler: Callable[[web.Request], Awaitable[web.StreamResponse]]
    ) -> web.StreamResponse:
        if not is_probe(request.path):
            caller = knows(token_in(request), certificate_of(request))
            if admit is not None:
                admit(PAGE_RPC, caller)
        return await handler(request)

    return ask


def certificate_of(request: web.Request) -> Certificate | None:
    """What the browser showed, and the node's authority has signed."""
    transport = request.transport
    return transport.get_extra_info("peercert") if transport is not None else None


def token_in(request: web.Request) -> str:
    """The one that came along; "" for none, or for something else."""
    kind, _, secret = request.headers.get("Authorization", "").partition(" ")
    if kind.lower() == "bearer":
        return secret.strip() if is_utf8(secret) else ""
    if kind.lower() != "basic":
        return ""
    try:
        return base64.b64decode(secret, validate=True).decode().partition(":")[2]
    except ValueError:
        return ""
