"""Operators sign in to the page, and act: the only way to change anything over HTTP.

    GET /v1/session       who this browser is signed in as, and what they may do; or whether they
                          need a token for that
    POST /v1/session      {"token": "..."}; without one: by certificate, or on an insecure cluster
    DELETE /v1/session    signs out
    POST /v1/do/METHOD    runs one of ACTIONS; the request and the answer as JSON, as in the API

Whoever signs in gets a cookie that no script can read, that is worth nothing at another node, and
that other sites' pages cannot use: a browser sends it along only from this very page (`_own_page`
looks for itself, because ports and hosts beside this one count as the same site).

On an insecure cluster everybody may do everything, but only from this machine. A page in somebody's
browser could come from anywhere under a name that leads here; so the name must be an address.
"""

import asyncio
import json
import re
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping
from typing import Any, Final, NamedTuple, Protocol
from urllib.parse import urlsplit

from aiohttp import web
from aiohttp.http import HttpProcessingError
from google.protobuf import json_format

from coord.api.v1 import admin_pb2
from coord.errors import InvalidArgument, PermissionDenied, Unauthenticated
from coord.ports import Clock, RandomSource
from coord.web.auth import certificate_of, token_in
from coord.web.reads import call_in_task, message_response

ACTIONS: Final = (
    "Switchover",
    "Failover",
    "Pause",
    "Resume",
    "Drain",
    "Undrain",
    "RunDrill",
)
"""What is needed at three in the morning. Everything else is coordctl's."""
SERVICE: Final = "/coord.api.v1.AdminService/"
SESSION_S: Final = 8 * 3600
"""A working day."""
SESSIONS_MAX: Final = 1_000
"""Beyond this, the identity with the most sessions loses its oldest."""
BODY_TIMEOUT_S: Final = 10.0
ADDRESS: Final = re.compile(r"localhost|[\d.]+|[\da-f:]*:[\da-f:.]*")


class Known(Protocol):
    """Somebody whom the node knows."""

    @property
    def identity(self) -> str: ...

    @property
    def role(self) -> Any: ...


class Doors(Protocol):
    """Who may do what; see `coord.server.rpc.auth.Authorizer`."""

    def caller_resolver(
        self, token: str, certificate: Mapping[str, Any] | None
    ) -> Callable[[], Any]: ...

    def authorize(self, method: str, caller: Any) -> None: ...

    def is_allowed(self, method: str, caller: Any) -> bool: ...


Act = Callable[[str, bytes, str], Awaitable[bytes]]
"""Runs a method by its name on a serialised request, in somebody's name."""


class _Session(NamedTuple):
    expires_s: float
    identity: str
    known: Callable[[], Known]


class Signing:
    def __init__(self, doors: Doors, act: Act, clock: Clock, rng: RandomSource, host: str) -> None:
        """`host`: under which this node is configured to be reached."""
        self._doors = doors
        self._act = act
        self._clock = clock
        self._rng = rng
        self._host = host
        self._sessions: dict[str, _Session] = {}
        """By cookie, oldest first."""

    def routes(self) -> list[web.RouteDef]:
        return [
            web.get("/v1/session", self._tell),
            web.post("/v1/session", self._sign_in),
            web.delete("/v1/session", self._sign_out),
            web.post("/v1/do/{method}", self._do),
        ]

    async def _tell(self, request: web.Request) -> web.Response:
        try:
            return self._told(self._known(request))
        except (Unauthenticated, PermissionDenied):
            return self._nobody(request)

    def _nobody(self, request: web.Request) -> web.Response:
        try:
            self._doors.caller_resolver(token_in(request), certificate_of(request))
        except (Unauthenticated, PermissionDenied):
            needed = True
        else:
            needed = False
        return web.json_response({"signed_in": False, "may": [], "token_needed": needed})

    async def _sign_in(self, request: web.Request) -> web.Response:
        body = await self._body(request)
        # Where the pages need a token, the browser has one already and sends it along.
        token = str(body.get("token", "")) or token_in(request)
        try:
            known = self._doors.caller_resolver(token, certificate_of(request))
        except Unauthenticated as error:
            raise PermissionDenied(error.message if token else "a token is needed") from None
        if not known().identity:
            self._check_address(request)
        self._make_room()
        key = self._rng.token(32).hex()
        self._sessions[key] = _Session(self._clock.engine_s() + SESSION_S, known().identity, known)
        response = self._told(known())
        response.set_cookie(
            _cookie(request),
            key,
            max_age=SESSION_S,
            path="/v1/",
            httponly=True,
            samesite="Strict",
            secure=request.secure,
        )
        return response

    def _make_room(self) -> None:
        now_s = self._clock.engine_s()
        sessions = {key: one for key, one in self._sessions.items() if one.expires_s > now_s}
        if len(sessions) >= SESSIONS_MAX:
            [(identity, _)] = Counter(one.identity for one in sessions.values()).most_common(1)
            del sessions[next(key for key, one in sessions.items() if one.identity == identity)]
        self._sessions = sessions

    async def _sign_out(self, request: web.Request) -> web.Response:
        self._own_page(request)
        self._sessions.pop(request.cookies.get(_cookie(request), ""), None)
        response = self._nobody(request)
        response.del_cookie(_cookie(request), path="/v1/")
        return response

    async def _do(self, request: web.Request) -> web.Response:
        body, method = await self._body(request), request.match_info["method"]
        if method not in ACTIONS:
            raise InvalidArgument(f"only {', '.join(ACTIONS)} can be done here, not {method[:50]}")
        caller = self._known(request)
        self._doors.authorize(SERVICE + method, caller)
        asked = getattr(admin_pb2, f"{method}Request")()
        try:
            json_format.ParseDict(body, asked)
        except (json_format.ParseError, OverflowError) as error:
            raise InvalidArgument(f"no {method}Request: {error}"[:300]) from None
        actor = caller.identity or f"dashboard ({request.remote})"
        raw = await call_in_task(self._act, method, asked.SerializeToString(), actor)
        return await message_response(getattr(admin_pb2, f"{method}Response").FromString(raw))

    def _known(self, request: web.Request) -> Known:
        """Raises Unauthenticated."""
        session = self._sessions.get(request.cookies.get(_cookie(request), ""))
        if session is None or session.expires_s < self._clock.engine_s():
            raise Unauthenticated("sign in first")
        return session.known()

    def _told(self, known: Known) -> web.Response:
        may = [method for method in ACTIONS if self._doors.is_allowed(SERVICE + method, known)]
        role = known.role.name.lower()
        return web.json_response(
            {"signed_in": True, "name": known.identity, "role": role, "may": may}
        )

    async def _body(self, request: web.Request) -> dict[str, Any]:
        """Raises PermissionDenied, InvalidArgument."""
        self._own_page(request)
        # A form on another page can send anything but this without asking first.
        if request.content_type != "application/json":
            raise InvalidArgument("send application/json")
        try:
            async with asyncio.timeout(BODY_TIMEOUT_S):
                raw = await request.read()
        except (OSError, web.RequestPayloadError, HttpProcessingError):
            raise InvalidArgument("the request body is malformed or incomplete") from None
        try:
            body = json.loads(raw)
            json.dumps(body, ensure_ascii=False).encode()  # Half a character is no text.
        except (ValueError, RecursionError):
            body = None
        if not isinstance(body, dict):
            raise InvalidArgument("send an object as JSON")
        return body

    def _own_page(self, request: web.Request) -> None:
        """Raises PermissionDenied unless this comes from a page that this very node served."""
        try:
            origin = urlsplit(request.headers.get("Origin", "")).netloc
        except ValueError:
            origin = ""
        if not origin or origin != request.host:
            raise PermissionDenied(
                "this can be asked by this node's own page only; scripts use coordctl, and a proxy "
                "between must leave the Host header as it is"
            )

    def _check_address(self, request: web.Request) -> None:
        """Raises PermissionDenied."""
        host = _parse_host(request)[0].lower()
        if not ADDRESS.fullmatch(host) and host != self._host:
            raise PermissionDenied(
                f"open this page by the node's address, not as '{host[:100]}': this cluster asks "
                f"nobody who he is, and any site could take that name"
            )


def _cookie(request: web.Request) -> str:
    """Browsers keep one jar for all ports of a host; several nodes may share a host."""
    return f"coord-{_parse_host(request)[1]}"


def _parse_host(request: web.Request) -> tuple[str, int | None]:
    """Raises InvalidArgument."""
    try:
        return request.url.host or "", request.url.port
    except ValueError:
        raise InvalidArgument("the Host header must be a host with an optional port") from None
