"""Who asks, and what they may: one table for every rpc, asked by the gate and by nobody else.

Whoever shows a node's certificate may do everything: with its key they could speak as a node, and
so change whatever they liked. All others may do what their [[access]] entry says. Without
certificates (`insecure`, on loopback) everybody is an admin.
"""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextvars import ContextVar
from dataclasses import dataclass
from enum import Enum
from functools import partial
from typing import Any, Final, TypeAlias

import grpc

from coord.config.access import CLIENT_URI, WILDCARD, Access, Role, token_digest
from coord.errors import PermissionDenied, TooMuch, Unauthenticated
from coord.ports import Clock

# In quotes: this class takes parameters in its type stubs only.
Context: TypeAlias = "grpc.aio.ServicerContext[Any, Any]"


class Permission(Enum):
    """What an rpc asks of its caller."""

    READ = "see"
    JOIN = "join"
    """Take part as a member; which group, `Caller.may_join` judges."""
    OPERATE = "steer"
    ADMINISTER = "rule"


ROLE_PERMISSIONS: Final = {
    Role.VIEWER: frozenset({Permission.READ}),
    Role.MEMBER: frozenset({Permission.READ, Permission.JOIN}),
    Role.OPERATOR: frozenset({Permission.READ, Permission.OPERATE}),
    Role.ADMIN: frozenset(Permission),
}

REQUEST_BYTES_MAX: Final = 256 * 1024
"""For what people and their programs ask for; the largest, a group with every key, has 1 KiB."""
BEATS_BYTES_MAX: Final = 4 * 1024 * 1024
"""For members: one message may carry the heartbeats of thousands."""

RPC_PERMISSIONS: Final[dict[str, Permission]] = {
    "/coord.api.v1.MemberService/Session": Permission.JOIN,
    "/coord.api.v1.MemberService/Heartbeat": Permission.JOIN,
    "/coord.api.v1.MemberService/Witness": Permission.JOIN,
    "/coord.api.v1.MemberService/Heirs": Permission.JOIN,
    "/coord.api.v1.DiscoveryService/GetPrimary": Permission.READ,
    "/coord.api.v1.DiscoveryService/ListMembers": Permission.READ,
    "/coord.api.v1.DiscoveryService/Watch": Permission.READ,
    "/coord.api.v1.DiscoveryService/CheckTerm": Permission.READ,
    "/coord.api.v1.AdminService/GetStatus": Permission.READ,
    "/coord.api.v1.AdminService/GetGroup": Permission.READ,
    "/coord.api.v1.AdminService/ListGroups": Permission.READ,
    "/coord.api.v1.AdminService/Explain": Permission.READ,
    "/coord.api.v1.AdminService/ListTransitions": Permission.READ,
    "/coord.api.v1.AdminService/ListDrills": Permission.READ,
    "/coord.api.v1.AdminService/ListAppointments": Permission.READ,
    "/coord.api.v1.AdminService/ListAudit": Permission.READ,
    "/coord.api.v1.AdminService/CreateGroup": Permission.OPERATE,
    "/coord.api.v1.AdminService/UpdateGroup": Permission.OPERATE,
    "/coord.api.v1.AdminService/DeleteGroup": Permission.OPERATE,
    "/coord.api.v1.AdminService/Drain": Permission.OPERATE,
    "/coord.api.v1.AdminService/Undrain": Permission.OPERATE,
    "/coord.api.v1.AdminService/RemoveMember": Permission.OPERATE,
    "/coord.api.v1.AdminService/Switchover": Permission.OPERATE,
    "/coord.api.v1.AdminService/Failover": Permission.OPERATE,
    "/coord.api.v1.AdminService/Pause": Permission.OPERATE,
    "/coord.api.v1.AdminService/Resume": Permission.OPERATE,
    "/coord.api.v1.AdminService/RunDrill": Permission.OPERATE,
    "/coord.api.v1.AdminService/Schedule": Permission.OPERATE,
    "/coord.api.v1.AdminService/CancelAppointment": Permission.OPERATE,
    "/coord.api.v1.AdminService/TransferLeadership": Permission.OPERATE,
    # The file can speak for every member's session.
    "/coord.api.v1.AdminService/Backup": Permission.ADMINISTER,
    "/coord.api.v1.AdminService/AddNode": Permission.ADMINISTER,
    "/coord.api.v1.AdminService/RemoveNode": Permission.ADMINISTER,
}
"""Every rpc of coord. One that is missing here is refused to everybody, and a test fails."""

CALLS_PER_S: Final = 200
CALLS_BURST: Final = 800
"""For each identity, on top of the limits by cost in `admission`. Calls of MemberService are not
counted: an identity's reads must not keep its members from reconnecting."""


@dataclass(frozen=True, slots=True)
class Caller:
    """Somebody whom the gate let in."""

    identity: str = ""
    """The name of their access entry, or their node; empty: everybody is an admin here."""
    role: Role = Role.ADMIN
    groups: frozenset[str] = frozenset()
    """For a member; empty: all."""

    def may_join(self, group: str) -> None:
        """Raises PermissionDenied."""
        if self.role is Role.MEMBER and self.groups and group not in self.groups:
            raise PermissionDenied(
                f"'{self.identity}' may be a member of {', '.join(sorted(self.groups))}, not of "
                f"'{group[:100]}': add the group to its [[access]] entry on every node",
                group=group[:100],
            )

    def may_speak_for(self, owner: str) -> None:
        """For a session that `owner` opened. Raises PermissionDenied."""
        if self.role is not Role.ADMIN and owner != self.identity:
            raise PermissionDenied("this session was opened by somebody else")


CALLER: Final[ContextVar[Caller]] = ContextVar("caller")
"""Set by the gate for everything that is done on a call's behalf."""


def calling() -> Caller:
    """Who asks. Outside of any call: the node itself."""
    return CALLER.get(Caller())


@dataclass(slots=True)
class _Use:
    calls_left: float
    at_s: float


class Authorizer:
    """Knows callers by their papers, and keeps count of what each takes."""

    def __init__(
        self,
        clock: Clock,
        nodes: Iterable[str] = (),
        entries: Collection[Access] = (),
        *,
        insecure: bool = False,
    ) -> None:
        """`insecure`: everybody may do everything; `entries` still have their tokens."""
        self._clock = clock
        self._nodes = frozenset(nodes)
        self._insecure = insecure
        self._uses: dict[str, _Use] = {}
        """One for each entry and node, so it cannot grow."""
        self.renew(entries)

    def set_nodes(self, nodes: Iterable[str]) -> None:
        """The cluster has these now."""
        self._nodes = frozenset(nodes)

    def renew(self, entries: Collection[Access]) -> None:
        """From the next call on, these count. Streams that are open stay open."""
        self._callers = {
            entry.name: Caller(entry.name, entry.role, frozenset(entry.groups)) for entry in entries
        }
        self._tokens = {entry.token_sha256: entry.name for entry in entries if entry.token_sha256}
        for name in self._uses.keys() - self._callers.keys() - self._nodes:
            del self._uses[name]

    # ---- who ----

    def know(self, context: Context) -> Caller:
        """Raises Unauthenticated, PermissionDenied."""
        if self._insecure:
            return Caller()
        for key, value in context.invocation_metadata() or ():
            if key == "authorization":
                return self.bearer(str(value))
        uris, hosts, common = (
            [name.decode(errors="replace") for name in context.auth_context().get(key, ())]
            for key in ("peer_uri", "peer_dns", "x509_common_name")
        )
        return self._certified(uris, hosts, common)

    def _certified(
        self, uris: Sequence[str], hosts: Sequence[str], common: Sequence[str]
    ) -> Caller:
        """By the names in their certificate. Raises Unauthenticated, PermissionDenied."""
        if node := next((host for host in hosts if host in self._nodes), ""):
            return Caller(node)
        clients = [uri.removeprefix(CLIENT_URI) for uri in uris if uri.startswith(CLIENT_URI)]
        named = clients or hosts or common
        caller = next((self._callers[name] for name in named if name in self._callers), None)
        caller = caller or self._callers.get(WILDCARD)
        if caller is not None:
            return caller
        if not named:
            raise Unauthenticated("this node does not know who asks: show a certificate or a token")
        raise PermissionDenied(
            f"'{named[0][:100]}' has no [[access]] entry on this node; add one with its name and "
            f"role to every node's configuration, then reload them",
            identity=named[0][:100],
        )

    def bearer(self, authorization: str) -> Caller:
        """Raises Unauthenticated unless it is "Bearer" with a token that an entry has."""
        kind, _, token = authorization.partition(" ")
        return self._tokened(token_digest(token.strip()) if kind.lower() == "bearer" else "")

    def _tokened(self, digest: str) -> Caller:
        # Looked up by its digest: how long that takes tells nothing about the token.
        name = self._tokens.get(digest)
        if name is None:
            raise Unauthenticated("this token is not known here: it may have been replaced")
        return self._callers[name]

    def look(self, token: str, certificate: Mapping[str, Any] | None) -> Caller:
        """Who wants to look at a page that is not for everybody. Raises as `caller_resolver`."""
        if not (token or certificate):
            raise Unauthenticated("this page is for those with a token")
        return self.caller_resolver(token, certificate)()

    def caller_resolver(
        self, token: str, certificate: Mapping[str, Any] | None
    ) -> Callable[[], Caller]:
        """For somebody who signs in on a page, by a token or (without one) by the certificate that
        their browser showed, as `ssl` describes it. The pass tells who they are each time it is
        asked, or raises as this does: Unauthenticated, PermissionDenied. So a role that was taken
        away is gone at once, and the token is not kept."""
        if token:
            found = partial(self._tokened, token_digest(token.strip()))
        elif self._insecure:
            found = partial(Caller)
        else:
            told = certificate or {}
            alternatives = told.get("subjectAltName", ())
            uris, hosts = (
                [name for kind, name in alternatives if kind == wanted] for wanted in ("URI", "DNS")
            )
            subject = [pair for part in told.get("subject", ()) for pair in part]
            common = [name for kind, name in subject if kind == "commonName"]
            found = partial(self._certified, uris, hosts, common)
        found()
        return found

    # ---- what ----

    def admit(self, method: str, caller: Caller) -> None:
        """Raises PermissionDenied, or TooMuch if this caller asks too often."""
        right = RPC_PERMISSIONS.get(method)
        if not self.is_allowed(method, caller):
            raise PermissionDenied(
                f"'{caller.identity}' is {caller.role.name.lower()} here, and may not call "
                f"{method.rpartition('/')[2]}",
                identity=caller.identity,
                role=caller.role.name.lower(),
            )
        if caller.identity and right is not Permission.JOIN:
            self._count_call(caller.identity)

    def is_allowed(self, method: str, caller: Caller) -> bool:
        return RPC_PERMISSIONS.get(method) in ROLE_PERMISSIONS[caller.role]

    def _count_call(self, identity: str) -> None:
        now_s = self._clock.engine_s()
        use = self._uses.setdefault(identity, _Use(CALLS_BURST, now_s))
        use.calls_left = min(CALLS_BURST, use.calls_left + (now_s - use.at_s) * CALLS_PER_S)
        use.at_s = now_s
        if use.calls_left < 1:
            raise TooMuch(f"'{identity}' asks this node too often; wait a second")
        use.calls_left -= 1


def most_bytes(method: str) -> int:
    """How long a request may be."""
    return BEATS_BYTES_MAX if RPC_PERMISSIONS.get(method) is Permission.JOIN else REQUEST_BYTES_MAX
