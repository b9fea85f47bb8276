"""Creates the grpc.aio server: its options, its TLS credentials and its port."""

import logging
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final, TypeAlias

import grpc
import grpc.aio

from coord.config.tls import TlsIdentity
from coord.errors import ConfigError
from coord.net.addresses import join_address, split_address
from coord.net.grpc_events import prompt_events
from coord.net.sockets import ALL_INTERFACES, wildcard
from coord.server.rpc.auth import MEMBER_REQUEST_BYTES_MAX
from coord.system.timeouts import scaled

# In quotes: this class takes parameters in its type stubs only.
Handler: TypeAlias = "grpc.RpcMethodHandler[Any, Any]"
ApiCredentials: TypeAlias = (
    grpc.ServerCredentials | Callable[[], grpc.ServerCredentials | None] | None
)
"""None disables TLS. A function is called for each address, because gRPC cannot share the result of
`server_credentials` between addresses."""

CALLS_PER_CONNECTION: Final = 2_500
HEADERS_MAX: Final = 4 << 10

OWN_QUEUE: Final = frozenset(
    {
        "Session",
        "Heartbeat",
        "Witness",
        "Heirs",
        "Check",
        "CheckTerm",
        "Switchover",
        "Failover",
        "ReportRouter",
        "Withdraw",
    }
)
"""gRPC keeps a queue of new calls for each registered method and one for all other methods, and
accepts from them in turn. So these methods never wait behind a flood of reads, and such a flood
gets one turn however many methods it uses."""

OPTIONS: Final = {
    # Otherwise two nodes can bind the same port without an error.
    "grpc.so_reuseport": 0,
    # A connection must complete TLS and send its HTTP/2 settings within this time.
    "grpc.server_handshake_timeout_ms": 5_000,
    # A connection without calls is closed. Clients reconnect when they need it.
    "grpc.max_connection_idle_ms": 60_000,
    # Keepalive only frees what a dead client left behind; leases decide about members. A short
    # timeout would disconnect every member of a host that is briefly short of CPU.
    "grpc.keepalive_time_ms": 20_000,
    "grpc.keepalive_timeout_ms": 10_000,
    "grpc.http2.ping_timeout_ms": 10_000,
    "grpc.keepalive_permit_without_calls": 1,
    "grpc.http2.max_pings_without_data": 0,
    # Clients ping every second to notice a dead node, and must not be disconnected for it.
    "grpc.http2.min_ping_interval_without_data_ms": 100,
    "grpc.http2.max_ping_strikes": 0,
    # gRPC allocates about 17 KiB, plus six times its headers, for each call before any check of
    # ours can run. These limits bound that memory. Clients queue further calls without an error.
    "grpc.max_concurrent_streams": CALLS_PER_CONNECTION,
    "grpc.max_metadata_size": HEADERS_MAX,
    "grpc.absolute_max_metadata_size": HEADERS_MAX,
    # Calls in one queue that the event loop has not accepted yet. The default of 1,000 cancels
    # members that reconnect together. Between the two limits, calls are cancelled at random.
    "grpc.server.max_pending_requests": CALLS_PER_CONNECTION,
    "grpc.server.max_pending_requests_hard_limit": CALLS_PER_CONNECTION + 500,
    "grpc.server_max_unrequested_time_in_server": 5,
    # A fixed window bounds the unread bytes of each stream. Probing for a larger one would also
    # follow each heartbeat with a ping.
    "grpc.http2.bdp_probe": 0,
    "grpc.http2.lookahead_bytes": 16 << 10,
    "grpc.max_receive_message_length": MEMBER_REQUEST_BYTES_MAX,
    "grpc.enable_channelz": 0,
}


def create_server(
    services: Mapping[str, dict[str, Handler]],
    address: str,
    credentials: ApiCredentials,
    connections_max: int,
    ips: Sequence[str] = (),
) -> tuple[grpc.aio.Server, int]:
    """Returns the server, not started, and its port. Raises ConfigError if it cannot bind."""
    logging.getLogger("grpc._cython.cygrpc").addFilter(_is_not_a_disconnect)
    options = {**OPTIONS, "grpc.max_allowed_incoming_connections": connections_max}
    options |= {key: scaled(value) for key, value in OPTIONS.items() if key.endswith("timeout_ms")}
    with prompt_events():
        server = grpc.aio.server(options=list(options.items()))
    for name, methods in services.items():
        urgent = {method: methods[method] for method in methods.keys() & OWN_QUEUE}
        server.add_registered_method_handlers(name, urgent)
        server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler(name, methods)])
    hosts = [wildcard() if ip == ALL_INTERFACES else ip for ip in ips]
    targets = [join_address(host, split_address(address)[1]) for host in hosts]
    try:
        for target in targets or [address]:
            own = credentials() if callable(credentials) else credentials
            if own is None:
                port = server.add_insecure_port(target)
            else:
                port = server.add_secure_port(target, own)
    except RuntimeError as error:
        raise ConfigError(
            f"cannot listen for clients on {address}: the port is in use (by another node?) or the "
            f"address is not this machine's; check with: ss -ltnp",
            address=address,
        ) from error
    return server, port


def server_credentials(
    current: Callable[[], TlsIdentity], *, require_client_cert: bool
) -> grpc.ServerCredentials:
    """Credentials that follow `current`, which gRPC's threads call for each new connection."""
    loaded = current()

    def fetch() -> grpc.ServerCertificateConfiguration | None:
        nonlocal loaded
        latest = current()
        if latest is loaded:
            return None
        loaded = latest
        return _configuration(latest)

    return grpc.dynamic_ssl_server_credentials(
        _configuration(loaded),
        fetch,  # type: ignore[arg-type]  # None means unchanged, as gRPC documents.
        require_client_cert,
    )


def _configuration(identity: TlsIdentity) -> grpc.ServerCertificateConfiguration:
    return grpc.ssl_server_certificate_configuration([(identity.key, identity.cert)], identity.ca)


def _is_not_a_disconnect(record: logging.LogRecord) -> bool:
    """grpcio logs a traceback if a client disconnects just before its status is sent."""
    return not (record.exc_info and isinstance(record.exc_info[1], grpc.aio.InternalError))
