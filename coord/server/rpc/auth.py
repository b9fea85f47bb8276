"""Authentication, authorization and per-identity rate limits, with one permission for each rpc.

A caller with a node's certificate may do everything, because that key would also let it join the
cluster as a node and change anything. Other callers get the role of their [[access]] entry. In
`insecure` mode (no certificates, loopback only) every caller is an admin.
"""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from contextvars import ContextVar
from dataclasses import dataclass
from enum import Enum
from functools import partial
from typing import Any, Final

from coord.config.access import (
    CLIENT_URI,
    GROUP_ROLES,
    WILDCARD,
    Access,
    Role,
    covers,
    token_digest,
)
from coord.errors import PermissionDenied, TooMuch, Unauthenticated, Unavailable
from coord.interfaces import Clock
from coord.server.rpc.client_certificates import ClientCertificates
from coord.server.rpc.context import Context, peer_host


class Permission(Enum):
    """The permission that an rpc requires."""

    READ = "read"
    JOIN = "join"
    """Act as a member. `ApiCaller.check_group` decides in which groups."""
    ROUTE = "route"
    """Register as a router, which can delay a planned move. The groups are checked as for JOIN."""
    OPERATE = "operate"
    ADMINISTER = "administer"


ROLE_PERMISSIONS: Final = {
    Role.VIEWER: frozenset({Permission.READ}),
    Role.MEMBER: frozenset({Permission.READ, Permission.JOIN, Permission.ROUTE}),
    Role.ROUTER: frozenset({Permission.READ, Permission.ROUTE}),
    Role.OPERATOR: frozenset({Permission.READ, Permission.OPERATE}),
    Role.ADMIN: frozenset(Permission),
}

REQUEST_BYTES_MAX: Final = 256 * 1024
"""For admin and discovery requests. A group in ApplyConfig takes about 200 bytes."""
MEMBER_REQUEST_BYTES_MAX: Final = 4 * 1024 * 1024
"""For MemberService: one message may carry thousands of heartbeats."""

RPC_PERMISSIONS: Final[dict[str, Permission]] = {
    "/coord.api.v1.MemberService/Session": Permission.JOIN,
    "/coord.api.v1.MemberService/Heartbeat": Permission.JOIN,
    "/coord.api.v1.MemberService/Witness": Permission.JOIN,
    "/coord.api.v1.MemberService/Heirs": Permission.JOIN,
    "/coord.api.v1.MemberService/Withdraw": Permission.JOIN,
    "/coord.api.v1.DiscoveryService/GetPrimary": Permission.READ,
    "/coord.api.v1.DiscoveryService/ListMembers": Permission.READ,
    "/coord.api.v1.DiscoveryService/Watch": Permission.READ,
    "/coord.api.v1.DiscoveryService/CheckTerm": Permission.READ,
    "/coord.api.v1.DiscoveryService/ListNodes": Permission.READ,
    "/coord.api.v1.DiscoveryService/ReportRouter": Permission.ROUTE,
    "/coord.api.v1.AdminService/GetStatus": Permission.READ,
    "/coord.api.v1.AdminService/GetGroup": Permission.READ,
    "/coord.api.v1.AdminService/ListGroups": Permission.READ,
    "/coord.api.v1.AdminService/Explain": Permission.READ,
    "/coord.api.v1.AdminService/ListTransitions": Permission.READ,
    "/coord.api.v1.AdminService/ListDrills": Permission.READ,
    "/coord.api.v1.AdminService/ListAppointments": Permission.READ,
    "/coord.api.v1.AdminService/ListAudit": Permission.READ,
    "/coord.api.v1.AdminService/GetConfig": Permission.READ,
    "/coord.api.v1.AdminService/CreateGroup": Permission.OPERATE,
    "/coord.api.v1.AdminService/UpdateGroup": Permission.OPERATE,
    "/coord.api.v1.AdminService/DeleteGroup": Permission.OPERATE,
    "/coord.api.v1.AdminService/EndWait": Permission.OPERATE,
    "/coord.api.v1.AdminService/Drain": Permission.OPERATE,
    "/coord.api.v1.AdminService/Undrain": Permission.OPERATE,
    "/coord.api.v1.AdminService/RemoveMember": Permission.OPERATE,
    "/coord.api.v1.AdminService/Switchover": Permission.OPERATE,
    "/coord.api.v1.AdminService/Failover": Permission.OPERATE,
    "/coord.api.v1.AdminService/Pause": Permission.OPERATE,
    "/coord.api.v1.AdminService/Resume": Permission.OPERATE,
    "/coord.api.v1.AdminService/RunDrill": Permission.OPERATE,
    "/coord.api.v1.AdminService/RestartGroup": Permission.OPERATE,
    "/coord.api.v1.AdminService/Schedule": Permission.OPERATE,
    "/coord.api.v1.AdminService/CancelAppointment": Permission.OPERATE,
    "/coord.api.v1.AdminService/TransferLeadership": Permission.OPERATE,
    "/coord.api.v1.AdminService/TestNotification": Permission.OPERATE,
    # A backup contains every session id, which is enough to act as any member.
    "/coord.api.v1.AdminService/Backup": Permission.ADMINISTER,
    "/coord.api.v1.AdminService/AddNode": Permission.ADMINISTER,
    "/coord.api.v1.AdminService/RemoveNode": Permission.ADMINISTER,
    "/coord.api.v1.AdminService/ApplyConfig": Permission.ADMINISTER,
}
"""Every rpc of coord. An rpc that is missing here is denied to all callers, and a test fails."""

CALLS_PER_S: Final = 200
CALLS_BURST: Final = 800
"""For each identity, on top of the limits by cost in `admission`. Calls of MemberService are not
counted: an identity's reads must not keep its members from reconnecting."""

ACTOR_NAME_MAX: Final = 100
NO_HTTP_CREDENTIALS: Final = (
    "this page requires a token: send `Authorization: Bearer TOKEN`, or sign in to the dashboard; "
    "`coordctl token NAME` creates one"
)


@dataclass(frozen=True, slots=True)
class ApiCaller:
    """An authenticated caller."""

    identity: str = ""
    """The name of its [[access]] entry or node. Empty in insecure mode."""
    role: Role = Role.ADMIN
    groups: frozenset[str] = frozenset()
    """The groups that a member may join, or a router register for. Empty: all groups."""

    def check_group(self, group: str) -> None:
        """Raises PermissionDenied unless the caller may act in `group`."""
        if self.role in GROUP_ROLES and not covers(self.groups, group):
            raise PermissionDenied(
                f"'{self.identity}' may be a {self.role.name.lower()} of "
                f"{', '.join(sorted(self.groups))}, not of '{group[:100]}': add the group to its "
                f"[[access]] entry on every node",
                group=group[:100],
            )

    def check_session_owner(self, owner: str) -> None:
        """Raises PermissionDenied unless the caller may use a session that `owner` opened."""
        if self.role is not Role.ADMIN and owner != self.identity:
            raise PermissionDenied("this session was opened by another identity")


CALLER: Final[ContextVar[ApiCaller]] = ContextVar("caller")
"""Set by the interceptor for the call's task and all tasks that it starts."""


def current_caller() -> ApiCaller:
    """The caller of the current rpc. Outside an rpc it is the node itself, with full access."""
    return CALLER.get(ApiCaller())


@dataclass(slots=True)
class _TokenBucket:
    calls_left: float
    refilled_s: float


class Authorizer:
    """Identifies callers by certificate or token, checks their role and limits their rate."""

    def __init__(
        self,
        clock: Clock,
        nodes: Iterable[str] = (),
        entries: Collection[Access] = (),
        *,
        insecure: bool = False,
    ) -> None:
        """`insecure`: every gRPC caller is an admin. The tokens in `entries` remain valid."""
        self._clock = clock
        self._nodes = frozenset(nodes)
        self._insecure = insecure
        self._buckets: dict[str, _TokenBucket] = {}
        """At most one per access entry and node, so its size is bounded."""
        self.node_wildcard: str | None = None
        """A certificate with this wildcard name is a node's; see `identifies_node`."""
        self.has_removed_ca: Callable[[bytes], bool] | None = None
        """Takes a client's chain in PEM. None until a CA is removed."""
        self.certificates = ClientCertificates(clock)
        self._trust_version = 0
        self.set_access(entries)

    def set_nodes(self, nodes: Iterable[str]) -> None:
        """Replaces the node names after a membership change."""
        self._nodes = frozenset(nodes)

    def set_access(self, entries: Collection[Access]) -> None:
        """Replaces the access entries, effective from the next call."""
        self._callers = {
            entry.name: ApiCaller(entry.name, entry.role, frozenset(entry.groups))
            for entry in entries
        }
        self._tokens = {entry.token_sha256: entry.name for entry in entries if entry.token_sha256}
        for name in self._buckets.keys() - self._callers.keys() - self._nodes:
            del self._buckets[name]

    def end_certificate_sign_ins(self) -> None:
        """After a CA was removed: browsers have to present their certificate again."""
        self._trust_version += 1

    # ---- authentication ----

    def check_stream(self, context: Context, caller: ApiCaller | None) -> None:
        """Raises Unavailable, as a failed handshake would, if the connection's CA has been removed,
        or if its credentials no longer stand for `caller`."""
        properties = context.auth_context()
        self._check_chain(_chain_in(properties))
        with suppress(Unauthenticated, PermissionDenied):
            if self._insecure or caller is None or self._from_call(context, properties) == caller:
                return
        raise Unavailable("the access rules for this caller have changed; connect again")

    def _check_chain(self, chain: bytes) -> None:
        if chain and self.has_removed_ca and self.has_removed_ca(chain):
            raise Unavailable(
                "the CA of this connection's client certificate is no longer trusted; connect "
                "again with a certificate of the current CA"
            )

    def authenticate(self, context: Context, *, is_stream: bool = False) -> ApiCaller:
        """Raises Unauthenticated, PermissionDenied, or Unavailable for a removed CA."""
        if self._insecure:
            return ApiCaller()
        properties = context.auth_context()
        chain = _chain_in(properties)
        self._check_chain(chain)
        caller = self._from_call(context, properties)
        if chain:
            self.certificates.note_call(context, chain, is_stream=is_stream)
        return caller

    def _from_call(self, context: Context, properties: Mapping[str, Iterable[bytes]]) -> ApiCaller:
        for key, value in context.invocation_metadata() or ():
            if key == "authorization":
                return self.authenticate_bearer(str(value))
        uris, hosts, common_names = (
            [name.decode(errors="replace") for name in properties.get(key, ())]
            for key in ("peer_uri", "peer_dns", "x509_common_name")
        )
        return self._from_certificate(uris, hosts, common_names)

    def _from_certificate(
        self, uris: Sequence[str], hosts: Sequence[str], common_names: Sequence[str]
    ) -> ApiCaller:
        """Finds the caller by its certificate's names. Raises Unauthenticated, PermissionDenied."""
        if node := next((host for host in hosts if self._is_node(host)), ""):
            return ApiCaller(node)
        clients = [uri.removeprefix(CLIENT_URI) for uri in uris if uri.startswith(CLIENT_URI)]
        names = clients or hosts or common_names
        caller = next((self._callers[name] for name in names if name in self._callers), None)
        caller = caller or self._callers.get(WILDCARD)
        if caller is not None:
            return caller
        if not names:
            raise Unauthenticated(
                "no credentials: send a token or a client certificate. A node with "
                "require_client_cert = false does not ask gRPC clients for a certificate"
            )
        raise PermissionDenied(
            f"'{names[0][:100]}' has no [[access]] entry on this node; add one with its name and "
            f"role to every node's configuration, then reload them",
            identity=names[0][:100],
        )

    def _is_node(self, host: str) -> bool:
        return host in self._nodes or host.lower() == self.node_wildcard

    def _from_browser_certificate(self, trust_version: int, *names: Sequence[str]) -> ApiCaller:
        if trust_version != self._trust_version:
            raise Unauthenticated("a CA was removed; sign in again")
        return self._from_certificate(*names)

    def authenticate_bearer(self, authorization: str) -> ApiCaller:
        """Raises Unauthenticated unless the header is "Bearer" with an access entry's token."""
        kind, _, token = authorization.partition(" ")
        return self._from_token_digest(
            token_digest(token.strip()) if kind.lower() == "bearer" else ""
        )

    def _from_token_digest(self, digest: str) -> ApiCaller:
        # The lookup is by digest, so its timing reveals nothing about the token.
        name = self._tokens.get(digest)
        if name is None:
            raise Unauthenticated("this token is not known here; it may have been replaced")
        return self._callers[name]

    def authenticate_page(self, token: str, certificate: Mapping[str, Any] | None) -> ApiCaller:
        """Identifies the visitor of a protected HTTP page. Raises as `caller_resolver`."""
        if not (token or certificate):
            raise Unauthenticated(NO_HTTP_CREDENTIALS)
        return self.caller_resolver(token, certificate)()

    def caller_resolver(
        self, token: str, certificate: Mapping[str, Any] | None
    ) -> Callable[[], ApiCaller]:
        """Authenticates a dashboard sign-in by token or, without one, by the browser's certificate
        in the format of `ssl.getpeercert`.

        Returns a function that looks the caller up again each time, so a revoked role takes effect
        at once and the token need not be stored. Both this method and that function raise
        Unauthenticated or PermissionDenied.
        """
        if token:
            resolve = partial(self._from_token_digest, token_digest(token.strip()))
        elif self._insecure:
            resolve = partial(ApiCaller)
        elif not certificate:  # The entry "*" may be meant only for those who have a certificate.
            raise Unauthenticated(NO_HTTP_CREDENTIALS)
        else:
            alternatives = certificate.get("subjectAltName", ())
            uris, hosts = (
                [name for kind, name in alternatives if kind == wanted] for wanted in ("URI", "DNS")
            )
            subject = [pair for part in certificate.get("subject", ()) for pair in part]
            common_names = [name for kind, name in subject if kind == "commonName"]
            resolve = partial(
                self._from_browser_certificate, self._trust_version, uris, hosts, common_names
            )
        resolve()
        return resolve

    # ---- authorization ----

    def authorize(self, method: str, caller: ApiCaller) -> None:
        """Raises PermissionDenied, or TooMuch if the caller exceeds its rate limit."""
        permission = RPC_PERMISSIONS.get(method)
        if not self.is_allowed(method, caller):
            raise PermissionDenied(
                f"'{caller.identity}' has the role {caller.role.name.lower()} and may not call "
                f"{method.rpartition('/')[2]}",
                identity=caller.identity,
                role=caller.role.name.lower(),
            )
        if caller.identity and permission is not Permission.JOIN:
            self._count_call(caller.identity)

    def is_allowed(self, method: str, caller: ApiCaller) -> bool:
        return RPC_PERMISSIONS.get(method) in ROLE_PERMISSIONS[caller.role]

    def _count_call(self, identity: str) -> None:
        now_s = self._clock.engine_s()
        bucket = self._buckets.setdefault(identity, _TokenBucket(CALLS_BURST, now_s))
        bucket.calls_left = min(
            CALLS_BURST, bucket.calls_left + (now_s - bucket.refilled_s) * CALLS_PER_S
        )
        bucket.refilled_s = now_s
        if bucket.calls_left < 1:
            raise TooMuch(f"'{identity}' exceeded its rate limit on this node; retry in a second")
        bucket.calls_left -= 1


def _chain_in(properties: Mapping[str, Iterable[bytes]]) -> bytes:
    """The client's certificates in PEM, its own first."""
    keys = ("x509_pem_cert", "x509_pem_cert_chain")
    return b"".join(part for key in keys for part in properties.get(key, ()))


def max_request_bytes(method: str) -> int:
    """The size limit for a request to `method`."""
    return (
        MEMBER_REQUEST_BYTES_MAX
        if RPC_PERMISSIONS.get(method) is Permission.JOIN
        else REQUEST_BYTES_MAX
    )


def audit_actor(context: Context) -> str:
    """The caller's name for the audit log: its authenticated identity, or else its address.

    Without authentication a client can put any name in `x-coord-actor`. That name is recorded
    next to the address and is never used for a decision.
    """
    if identity := current_caller().identity:
        return identity
    host = peer_host(context)
    for key, value in context.invocation_metadata() or ():
        if key == "x-coord-actor":
            return f"{str(value)[:ACTOR_NAME_MAX]} ({host})"
    return host
