"""The configuration of a router's HAProxy.

HAProxy has no command that holds requests: `maxconn 0` means no limit, and a backend without a
usable server answers 503 at once. It does queue requests while all usable servers are full. So the
backend has a server `full` that takes one connection, which the router itself occupies. While only
that server is enabled, every request waits in the queue. The members are added as servers at run
time, and take requests from the queue because they are below their own `maxconn`.
"""

from collections import defaultdict
from collections.abc import Sequence
from typing import Final

from coord.router.certificates import CA_FILE, LISTEN_FILE
from coord.router.proxy import Server
from coord.router.settings import RouterSettings

BACKEND: Final = "primary"
FULL: Final = "full"
FIRST: Final = "first"
"""The server that is enabled until `full` is occupied. It refuses callers, so they try again."""
NOWHERE: Final = "127.0.0.1:1"
"""The address of a server that stays disabled until it has got another."""
SERVER_MAXCONN: Final = 100_000_000
"""Never reached. HAProxy 3.0 takes nothing from the queue for a server without a limit."""
CANCEL: Final = "cancel"
"""The backend, and its server, for PostgreSQL's requests to cancel a query."""
CANCEL_CODE: Final = 80877102
"""In PostgreSQL's protocol, the second four bytes of such a request."""
REPLACED: Final = "proc.replaced"
"""A variable that is set in a process whose callers should reconnect to its replacement."""
STREAM_NICE: Final = 1
"""Marks endless responses. Unlike a variable, a priority appears in the list of requests."""
ADMIN_SOCKET: Final = "admin.sock"
OCCUPY_SOCKET: Final = "occupy.sock"
"""A connection to this socket is sent to the server `full`."""
FULL_SOCKET: Final = "full.sock"
"""The address of the server `full`. The router listens there and never answers."""
CANCEL_SOCKET: Final = "cancel.sock"
"""Where a router with several targets takes cancel requests."""
CONNECT_TIMEOUT_MS: Final = 500
"""Also HAProxy's pause after a refused connection. So a request that was on its way to a dead
primary is back in the queue after this long."""
TLS_CONNECT_TIMEOUT_MS: Final = 15_000
"""Includes the handshake. Each held call begins its own, so with a short limit a busy member would
complete none. HAProxy's pause is then a second."""
GRPC_SCRIPT: Final = "unanswered.lua"
CANCEL_SCRIPT: Final = "cancel.lua"
ENCRYPTS: Final = "proc.encrypts"
"""A variable that is set once a PostgreSQL server has offered encryption."""
AFFINITY_FILE: Final = "affinity.map"
"""Filled at run time. It names an enabled server for its ID, and for each hash of a caller's
address. The hashes are negative."""
ADDRESS_HASHES: Final = 64
NAMES_FILE: Final = "names.map"
"""Filled at run time with each declared server's host name, for TLS."""
DECLARED_SERVERS: Final = 32
"""For gRPC in HAProxy 2. There, a server that is added at run time opens a connection for each
call, so these are used first."""

_FRONTEND: Final = "frontend callers"
_BACKEND: Final = f"backend {BACKEND}"

Sections = defaultdict[str, list[str]]


def render_config(settings: RouterSettings, listeners: Sequence[int], refusing: str) -> str:
    """`listeners` are file descriptors, and `refusing` is the address of the server `first`.
    Paths are relative to the state directory."""
    connect_ms = TLS_CONNECT_TIMEOUT_MS if settings.member_ca else CONNECT_TIMEOUT_MS
    listen = " proto h2" if settings.protocol == "grpc" else ""
    if settings.listen_cert or settings.listen_key:
        listen = f" ssl crt {LISTEN_FILE} alpn h2"
    sections: Sections = defaultdict(list)
    sections["global"] = [
        # With one thread, an admin command never runs while a request is being admitted.
        "nbthread 1",
        # HAProxy derives the highest descriptor that it accepts from this.
        f"maxconn {max([settings.max_connections + 1, *listeners])}",
        "no strict-limits",
        f"stats socket unix@{ADMIN_SOCKET} mode 600 level admin",
    ]
    # There is no limit on a request's duration or on a quiet connection. TCP keepalives find
    # peers that are gone.
    sections["defaults"] = [
        f"mode {'http' if settings.by_request else 'tcp'}",
        "option tcpka",
        *(
            f"{side}tcpka-{setting}"
            for side in ("cli", "srv")
            for setting in ("idle 15s", "intvl 5s", "cnt 3")
        ),
    ]
    sections[_FRONTEND] = [
        *(f"bind fd@{listener}{listen}" for listener in listeners),
        f"maxconn {settings.max_connections}",
        f"default_backend {BACKEND}",
    ]
    sections["frontend occupy"] = [
        f"bind unix@{OCCUPY_SOCKET} mode 600",
        f"default_backend {BACKEND}",
    ]
    sections[_BACKEND] = [
        # `leastconn` would prefer the members that refuse connections.
        "balance roundrobin",
        f"timeout queue {settings.hold_timeout_ms}ms",
        f"timeout connect {connect_ms}ms",
        # Only a request that was certainly not sent is tried again, each time from the queue.
        f"retries {settings.hold_timeout_ms // min(connect_ms, 1_000) + 1}",
        "retry-on conn-failure",
        "option redispatch 1",
        # This also loads the CA's file, which a server that is added later cannot do.
        f"server {FIRST} {render_server(settings, Server(refusing))}",
        f"server {FULL} unix@{FULL_SOCKET} maxconn 1 disabled",
        "force-persist if { fe_name -m str occupy }",
        f"use-server {FULL} if {{ fe_name -m str occupy }}",
    ]
    # A caller that has left looks like one that has only shut down its sending side, and would get
    # an error although its request was executed. Clients of gRPC and databases never do that.
    aborts = settings.protocol == "grpc" or settings.sessions
    sections[_BACKEND].append(f"{'' if aborts else 'no '}option abortonclose")
    if settings.by_request:
        _add_requests(sections, settings)
        (_add_grpc if settings.protocol == "grpc" else _add_http)(sections, settings)
    if settings.protocol == "postgres":
        _add_postgres(sections, settings)
    if settings.by_address:
        _add_affinity(sections, settings)
    return "\n".join(
        "".join((f"{title}\n", *(f"    {line}\n" for line in lines)))
        for title, lines in sections.items()
    )


def render_server(settings: RouterSettings, server: Server, major_version: int = 2) -> str:
    """The address and options."""
    words = [server.address, f"maxconn {SERVER_MAXCONN}"]
    if server.proxy_header:
        words.append("send-proxy-v2")
    if settings.protocol == "grpc":
        # A stream that its caller does not read stops all calls on its connection to the member.
        words.append("proto h2 pool-conn-name path" if major_version >= 3 else "proto h2")
    if settings.member_ca:
        words.append(f"ssl alpn h2 verify required ca-file {CA_FILE}")
        if server.host_name:
            words.append(f"sni str({server.host_name})")  # The certificate must match it.
    return " ".join(words)


def _add_requests(sections: Sections, settings: RouterSettings) -> None:
    unavailable = (
        "status 503 content-type text/plain hdr Retry-After 1 hdr Cache-Control no-store "
        'string "No primary is serving. The request was not executed.\\n"'
    )
    # Below the limit on connections, so that further callers are accepted and get their 503.
    held_max = max(1, settings.max_connections * 9 // 10)
    # All headers must fit into one buffer. The defaults are below those of common servers.
    buffer_kib = 32 if settings.protocol == "grpc" else 128
    sections["global"] += [f"tune.bufsize {buffer_kib * 1024}", "tune.http.maxhdr 2048"]
    sections[_FRONTEND].append(
        f"http-request return {unavailable} if {{ queue({BACKEND}) ge {held_max} }}"
    )
    # Callers never share a connection to a member, so nothing passes from one to another.
    sections[_BACKEND] += ["http-reuse never", f"http-error {unavailable}"]


def _add_http(sections: Sections, settings: RouterSettings) -> None:
    # The member decides what it accepts. HAProxy still refuses a message of ambiguous length.
    sections["global"].append("h1-accept-payload-with-any-method")
    sections["defaults"] += [f"option accept-invalid-http-{one}" for one in ("request", "response")]
    sections[_FRONTEND] += [
        "timeout http-request 60s",
        "timeout http-keep-alive 1h",
        "option http-ignore-probes",
        "option forwardfor",
        "http-after-response set-header Connection close "
        f"if {{ var({REPLACED}) -m found }} !{{ status 101 }}",
    ]
    sections[_BACKEND] += [
        # Events in answer to a POST are usually one result in parts.
        "acl events res.hdr(content-type) -i -m beg text/event-stream multipart/x-mixed-replace",
        f"http-response set-nice {STREAM_NICE} if {{ status 101 }} || events METH_GET",
    ]
    if not settings.reuse_connections:
        # An idle connection to a lost host accepts a request, which could then not be retried.
        # A new connection proves that the host is there. Callers' connections stay open.
        sections[_BACKEND].append("option http-server-close")


def _add_grpc(sections: Sections, settings: RouterSettings) -> None:
    declared = render_server(settings, Server(NOWHERE))
    if settings.member_ca:
        declared += f" sni srv_name,map({NAMES_FILE})"
    sections["global"].append(f"lua-load-per-thread {GRPC_SCRIPT}")
    sections[_BACKEND] += [
        "filter lua.unanswered",
        "http-after-response set-var(txn.answered) bool(1)",
        ".if version_before(3.0)",
        f"server-template s 0-{DECLARED_SERVERS - 1} {declared} disabled",
        ".endif",
    ]
    # A client has one connection. With the default, its 101st call would wait for another to end.
    sections["global"].append(
        f"tune.h2.max-concurrent-streams {max(100, settings.max_connections)}"
    )


def _add_postgres(sections: Sections, settings: RouterSettings) -> None:
    """Cancel requests are neither delayed, held nor retried."""
    ready = "cancels || WAIT_END" if settings.delay_ms else "{ req.len ge 8 }"
    sections[_FRONTEND] += [
        f"acl cancels req.payload(4,4) -m bin {CANCEL_CODE:08x}",
        f"tcp-request inspect-delay {settings.delay_ms or 10_000}ms",
        f"tcp-request content accept if {ready}",
        f"use_backend {CANCEL} if cancels",
    ]
    # PgBouncer 1.18 crashes if a caller abandons a cancel request that PgBouncer has sent on.
    timeout_ms = CONNECT_TIMEOUT_MS if settings.delay_ms else 10_000
    address = f"unix@{CANCEL_SOCKET} maxconn 32" if settings.spreads else f"{NOWHERE} disabled"
    sections[f"backend {CANCEL}"] = [
        f"timeout connect {timeout_ms}ms",
        f"timeout server {timeout_ms}ms",
        "retries 0",
        f"server {CANCEL} {address}",
    ]
    if settings.spreads:
        sections["global"].append(f"lua-load-per-thread {CANCEL_SCRIPT}")
        sections[_BACKEND].append(f"filter lua.cancel unix@{CANCEL_SOCKET} {ENCRYPTS}")
    if settings.delay_ms:
        # `shutdown session` does not end a half-closed session.
        sections[_BACKEND].append("timeout server-fin 300ms")


def _add_affinity(sections: Sections, settings: RouterSettings) -> None:
    """A cancel request that cannot be recognized must reach the server of its session. So a host
    stays with one server for as long as it has sessions, and that server is enabled."""
    tracked = opaque = "TRUE"
    if settings.protocol == "postgres":
        tracked = "!{ req.payload(4,2) -m bin 0003 }"  # The version in a plain start-up message.
        opaque = f"{tracked} {{ var({ENCRYPTS}) -m found }}"
    sections[_BACKEND] += [
        f"stick-table type ipv6 size {2 * settings.max_connections} expire 1s",
        f"tcp-request content track-sc0 src if {tracked}",  # A tracked entry does not expire.
        f"stick store-request src if {tracked}",
        f"stick match src if {opaque}",
        # The server is stored only once it has accepted, and a pool opens many sessions at once.
        # `use-server` finds no server if it is given this expression itself.
        "tcp-request content set-var(txn.hashed) "
        f"src,crc32(1),mod({ADDRESS_HASHES}),cpl,map({AFFINITY_FILE})",
        f"use-server %[var(txn.hashed)] if {opaque} "
        f"!{{ src,table_server_id({BACKEND}),map({AFFINITY_FILE}) -m found }}",
    ]
