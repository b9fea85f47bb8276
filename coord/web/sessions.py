"""Sign-in, which lets a browser read, and actions: the only way to change anything over HTTP.

    GET /v1/session       the signed-in identity and its permitted actions (`may`), or whether
                          signing in needs a token
    POST /v1/session      sign in with {"token": "..."}, a client certificate, or, on an insecure
                          cluster, without credentials; "path" limits the cookie to that prefix
    DELETE /v1/session    sign out
    POST /v1/do/METHOD    run one of ACTIONS; request and response are the API's messages as JSON

The session cookie is HttpOnly, SameSite=Strict and valid only on this node. `_check_origin` also
checks the Origin header, because SameSite treats other ports and sibling hosts as the same site.

An insecure cluster allows everything, but only from the local machine. To prevent DNS rebinding, an
anonymous sign-in requires the Host header to be an IP address, localhost or the configured host.
"""

import asyncio
import json
import re
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from functools import partial
from typing import Any, Final, NamedTuple, Protocol
from urllib.parse import urlsplit

from aiohttp import web
from aiohttp.http import HttpProcessingError
from google.protobuf import json_format

from coord.api.v1 import admin_pb2
from coord.errors import InvalidArgument, PermissionDenied, Rejected, Unauthenticated
from coord.interfaces import Clock, RandomSource
from coord.web.auth import get_certificate, get_token
from coord.web.json_api import call_in_task, message_response

ACTIONS: Final = (
    "Switchover",
    "Failover",
    "Pause",
    "Resume",
    "Drain",
    "Undrain",
    "RunDrill",
)
"""The operations needed during an incident. All others require coordctl."""
SERVICE: Final = "/coord.api.v1.AdminService/"
SESSION_S: Final = 8 * 3600
"""A working day."""
SESSIONS_MAX: Final = 1_000
"""Beyond this, the identity with the most sessions loses its oldest."""
COOKIE_PATH: Final = re.compile(r"/[!-:<-~]{0,500}")
"""Printable ASCII without a semicolon. Only the browser knows the prefix that a proxy removes."""
BODY_TIMEOUT_S: Final = 10.0
ADDRESS: Final = re.compile(r"localhost|[\d.]+|[\da-f:]*:[\da-f:.]*")


class WebCaller(Protocol):
    """An authenticated caller."""

    @property
    def identity(self) -> str: ...

    @property
    def role(self) -> Any: ...


class WebAuthorizer(Protocol):
    """The part of `coord.server.rpc.auth.Authorizer` that this module uses."""

    def caller_resolver(
        self, token: str, certificate: Mapping[str, Any] | None
    ) -> Callable[[], Any]: ...

    def authorize(self, method: str, caller: Any) -> None: ...

    def is_allowed(self, method: str, caller: Any) -> bool: ...


RunAction = Callable[[str, bytes, str], Awaitable[bytes]]
"""Runs an AdminService method, given its name, serialized request and actor."""


class _Session(NamedTuple):
    expires_s: float
    identity: str
    resolve: Callable[[], WebCaller]
    cookie_path: str


class OperatorSessions:
    def __init__(
        self,
        authorizer: WebAuthorizer,
        run_action: RunAction | None,
        clock: Clock,
        rng: RandomSource,
        host: str,
    ) -> None:
        """`host` is the host name in this node's configured HTTP address. Without `run_action`, a
        sign-in only grants reading."""
        self._authorizer = authorizer
        self._run_action = run_action
        self._clock = clock
        self._rng = rng
        self._host = host
        self._sessions: dict[str, _Session] = {}
        """By cookie, oldest first."""

    def routes(self) -> list[web.RouteDef]:
        routes = [
            web.get("/v1/session", self._get_session),
            web.post("/v1/session", self._sign_in),
            web.delete("/v1/session", self._sign_out),
        ]
        if self._run_action:
            routes.append(web.post("/v1/do/{method}", self._perform_action))
        return routes

    def find_sign_in(self, request: web.Request) -> Callable[[], WebCaller] | None:
        """None unless the request has the cookie of a valid sign-in. The function returns its
        caller, and raises Unauthenticated or PermissionDenied once the sign-in has ended."""
        with suppress(Rejected):
            resolve = partial(self._resolve, self._find_key(request))
            resolve()
            return resolve
        return None

    async def _get_session(self, request: web.Request) -> web.Response:
        try:
            return self._signed_in_response(self._require_caller(request))
        except (Unauthenticated, PermissionDenied):
            return self._signed_out_response(request)

    def _signed_out_response(self, request: web.Request) -> web.Response:
        try:
            self._authorizer.caller_resolver(get_token(request), get_certificate(request))
        except (Unauthenticated, PermissionDenied):
            token_needed = True
        else:
            token_needed = False
        return web.json_response({"signed_in": False, "may": [], "token_needed": token_needed})

    async def _sign_in(self, request: web.Request) -> web.Response:
        body = await self._read_body(request)
        path = body.get("path", "/")
        if not isinstance(path, str) or not COOKIE_PATH.fullmatch(path):
            raise InvalidArgument("path must be the path of the dashboard's URL, such as /coord/")
        # If all pages require a token, the browser already sends it in the Authorization header.
        token = str(body.get("token", "")) or get_token(request)
        try:
            resolve = self._authorizer.caller_resolver(token, get_certificate(request))
        except Unauthenticated as error:
            raise PermissionDenied(error.message if token else "a token is needed") from None
        if not resolve().identity:
            self._check_address(request)
        self._evict_sessions()
        key = self._rng.token(32).hex()
        self._sessions[key] = _Session(
            self._clock.engine_s() + SESSION_S, resolve().identity, resolve, path
        )
        response = self._signed_in_response(resolve())
        response.set_cookie(
            _cookie_name(request),
            key,
            max_age=SESSION_S,
            path=path,
            httponly=True,
            samesite="Strict",
            # A proxy may have ended the browser's TLS connection.
            secure=request.secure or request.headers["Origin"].startswith("https:"),
        )
        return response

    def _evict_sessions(self) -> None:
        now_s = self._clock.engine_s()
        sessions = {key: entry for key, entry in self._sessions.items() if entry.expires_s > now_s}
        if len(sessions) >= SESSIONS_MAX:
            [(identity, _)] = Counter(entry.identity for entry in sessions.values()).most_common(1)
            del sessions[next(key for key, entry in sessions.items() if entry.identity == identity)]
        self._sessions = sessions

    async def _sign_out(self, request: web.Request) -> web.Response:
        self._check_origin(request)
        session = self._sessions.pop(self._find_key(request), None)
        response = self._signed_out_response(request)
        if session:
            response.del_cookie(_cookie_name(request), path=session.cookie_path)
        return response

    async def _perform_action(self, request: web.Request) -> web.Response:
        body, method = await self._read_body(request), request.match_info["method"]
        if method not in ACTIONS:
            raise InvalidArgument(f"unsupported action {method[:50]}; use {', '.join(ACTIONS)}")
        caller = self._require_caller(request)
        self._authorizer.authorize(SERVICE + method, caller)
        rpc_request = getattr(admin_pb2, f"{method}Request")()
        try:
            json_format.ParseDict(body, rpc_request)
        except (json_format.ParseError, OverflowError) as error:
            raise InvalidArgument(f"invalid {method}Request: {error}"[:300]) from None
        actor = caller.identity or f"dashboard ({request.remote})"
        assert self._run_action is not None
        raw = await call_in_task(self._run_action, method, rpc_request.SerializeToString(), actor)
        return await message_response(getattr(admin_pb2, f"{method}Response").FromString(raw))

    def _require_caller(self, request: web.Request) -> WebCaller:
        """Raises Unauthenticated."""
        return self._resolve(self._find_key(request))

    def _find_key(self, request: web.Request) -> str:
        """The session that the request names, or "". Behind a proxy, the browser may also send
        another node's cookie under the same name."""
        name = _cookie_name(request)
        cookies = ";".join(request.headers.getall("Cookie", ())).split(";")
        keys = (cookie.strip().removeprefix(f"{name}=") for cookie in cookies)
        return next((key for key in keys if key in self._sessions), "")

    def _resolve(self, key: str) -> WebCaller:
        session = self._sessions.get(key)
        if session is None or session.expires_s < self._clock.engine_s():
            raise Unauthenticated("sign in first")
        return session.resolve()

    def _signed_in_response(self, caller: WebCaller) -> web.Response:
        offered = ACTIONS if self._run_action else ()
        allowed = [
            method for method in offered if self._authorizer.is_allowed(SERVICE + method, caller)
        ]
        role = caller.role.name.lower()
        return web.json_response(
            {"signed_in": True, "name": caller.identity, "role": role, "may": allowed}
        )

    async def _read_body(self, request: web.Request) -> dict[str, Any]:
        """Raises PermissionDenied, InvalidArgument."""
        self._check_origin(request)
        # A cross-site form cannot send this content type without a CORS preflight.
        if request.content_type != "application/json":
            raise InvalidArgument("Content-Type must be application/json")
        try:
            async with asyncio.timeout(BODY_TIMEOUT_S):
                raw = await request.read()
        except (OSError, web.RequestPayloadError, HttpProcessingError):
            raise InvalidArgument("the request body is malformed or incomplete") from None
        try:
            body = json.loads(raw)
            json.dumps(body, ensure_ascii=False).encode()  # Rejects lone surrogates.
        except (ValueError, RecursionError):
            body = None
        if not isinstance(body, dict):
            raise InvalidArgument("the request body must be a JSON object")
        return body

    def _check_origin(self, request: web.Request) -> None:
        """Raise PermissionDenied unless the request comes from a page that this node served."""
        try:
            origin = urlsplit(request.headers.get("Origin", "")).netloc
        except ValueError:
            origin = ""
        if not origin or origin != request.host:
            raise PermissionDenied(
                "only this node's dashboard may send this request: use coordctl in scripts, and "
                "make sure that a proxy preserves the Host header"
            )

    def _check_address(self, request: web.Request) -> None:
        """Raises PermissionDenied."""
        host = _parse_host(request)[0].lower()
        if not ADDRESS.fullmatch(host) and host != self._host:
            raise PermissionDenied(
                f"open this page by the node's address, not as '{host[:100]}': this cluster has "
                f"no authentication, and another site could point that name here (DNS rebinding)"
            )


def _cookie_name(request: web.Request) -> str:
    """Return the cookie name. It includes the port, since all ports of a host share cookies."""
    return f"coord-{_parse_host(request)[1]}"


def _parse_host(request: web.Request) -> tuple[str, int | None]:
    """Raises InvalidArgument."""
    try:
        return request.url.host or "", request.url.port
    except ValueError:
        raise InvalidArgument("the Host header must be a host with an optional port") from None
