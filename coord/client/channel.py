"""Opens gRPC channels to nodes, and converts gRPC errors to coord's exceptions."""

import asyncio
import itertools
import os
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

import grpc
import grpc.aio
from google.rpc import error_details_pb2, status_pb2

from coord.errors import (
    BY_REASON,
    CoordError,
    InvalidArgument,
    OutcomeUnknown,
    PermissionDenied,
    TooMuch,
    Unauthenticated,
    Unavailable,
    correct_legacy_error,
)

ENDPOINTS_VARIABLE = "COORD_ENDPOINTS"

OPTIONS = (
    # Detects a stopped or unreachable node after two seconds; gRPC's default takes far longer. gRPC
    # pings at most once a second. With a shorter timeout, a busy node would lose all of its clients
    # to the next node and overload that one too.
    ("grpc.keepalive_time_ms", 300),
    ("grpc.keepalive_timeout_ms", 1000),
    ("grpc.http2.ping_timeout_ms", 1000),
    ("grpc.keepalive_permit_without_calls", 1),
    ("grpc.http2.max_pings_without_data", 0),
    # Connecting to a dead host takes 20 s by default.
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.min_reconnect_backoff_ms", 300),
    ("grpc.max_reconnect_backoff_ms", 500),
    # The slots of the largest group, with long names and addresses, exceed the default of 4 MiB.
    ("grpc.max_receive_message_length", 64 << 20),
)
MEMBER_OPTIONS = tuple(
    (
        dict(OPTIONS)
        | {
            # Heartbeats already detect a dead node, and the member then hedges to a second one. So
            # pings matter only for idle connections.
            "grpc.keepalive_time_ms": 5000,
            # Otherwise gRPC follows each reply with a ping to estimate the bandwidth-delay product,
            # which costs a node as much as the heartbeat itself.
            "grpc.http2.bdp_probe": 0,
            "grpc.http2.lookahead_bytes": 1 << 20,
        }
    ).items()
)
"""For connections that carry heartbeats."""
CHANNELS_PER_CONNECTION = 1_000
"""A node allows 2,500 calls on a connection, and gRPC queues further ones without an error."""
_channels_opened = itertools.count()


@dataclass(frozen=True, slots=True, kw_only=True)
class Tls:
    """Paths of PEM files. `cert` and `key` authenticate this client to nodes that require it."""

    ca: str | Path
    cert: str | Path | None = None
    key: str | Path | None = None

    def credentials(self) -> grpc.ChannelCredentials:
        def read(path: str | Path | None) -> bytes | None:
            return None if path is None else Path(path).read_bytes()

        return grpc.ssl_channel_credentials(read(self.ca), read(self.key), read(self.cert))


def endpoints_or_default(given: Sequence[str] | None) -> list[str]:
    """Returns `given`, or else the endpoints in the environment variable COORD_ENDPOINTS.

    Raises InvalidArgument if there are none, or if one is not host:port.
    """
    configured = given if given is not None else os.environ.get(ENDPOINTS_VARIABLE, "").split(",")
    endpoints = [endpoint.strip() for endpoint in configured if endpoint.strip()]
    if not endpoints:
        raise InvalidArgument(
            f"no coord endpoints are configured: pass endpoints=['host:port', ...] or set "
            f"{ENDPOINTS_VARIABLE}=host:port,... (`coordd dev` prints its endpoints)"
        )
    for endpoint in endpoints:
        if not endpoint.rpartition(":")[2].isdigit() or endpoint.startswith(":"):
            raise InvalidArgument(f"endpoint '{endpoint}' is not of the form host:port")
    return endpoints


def dial(
    endpoint: str, tls: Tls | None = None, options: Sequence[tuple[str, int]] = OPTIONS
) -> grpc.aio.Channel:
    """Connects lazily, with the first call. Must be called in a running event loop."""
    return open_channel(endpoint, None if tls is None else tls.credentials(), options)


def open_channel(
    endpoint: str, credentials: grpc.ChannelCredentials | None, options: Sequence[tuple[str, int]]
) -> grpc.aio.Channel:
    """As `dial`, with credentials that are already loaded."""
    # gRPC shares one connection between channels with equal options.
    options = (*options, ("coord.connection", next(_channels_opened) // CHANNELS_PER_CONNECTION))
    if credentials is None:
        return grpc.aio.insecure_channel(endpoint, options=options)
    return grpc.aio.secure_channel(endpoint, credentials, options=options)


def metadata_for(token: str | None) -> tuple[tuple[str, str], ...]:
    return (("authorization", f"Bearer {token}"),) if token else ()


_BY_CODE: dict[grpc.StatusCode, type[CoordError]] = {
    grpc.StatusCode.UNAVAILABLE: Unavailable,
    grpc.StatusCode.DEADLINE_EXCEEDED: Unavailable,
    grpc.StatusCode.CANCELLED: Unavailable,
    grpc.StatusCode.INVALID_ARGUMENT: InvalidArgument,
    grpc.StatusCode.PERMISSION_DENIED: PermissionDenied,
    grpc.StatusCode.UNAUTHENTICATED: Unauthenticated,
    grpc.StatusCode.RESOURCE_EXHAUSTED: TooMuch,
}
"""For errors without coord's ErrorInfo, which come from gRPC itself or from a proxy."""
NEVER_SENT = "failed to connect"
"""Prefix of gRPC's message when there was no connection, so the request was not sent."""
SOCKET_CLOSED = "Socket closed"
"""In gRPC's message when the server closed a new connection, usually because it expects TLS."""


def _is_cancelled() -> bool:
    try:
        task = asyncio.current_task()
    except RuntimeError:
        return False  # No event loop runs here.
    return task is not None and task.cancelling() > 0


def error_of(rpc_error: grpc.aio.AioRpcError, *, changing: bool = False) -> CoordError:
    """Converts a gRPC error to the CoordError that the node raised, including its `facts`.

    `changing`: the call was a write. A broken connection or a deadline then leaves its result open,
    which gives OutcomeUnknown instead of Unavailable.

    Raises CancelledError if the current task is being cancelled. gRPC may report that as a failed
    call, and a caller that took it for a node failure would retry forever.
    """
    if _is_cancelled():
        raise asyncio.CancelledError from None
    details = rpc_error.details() or rpc_error.code().name
    for name, value in rpc_error.trailing_metadata() or ():
        if name == "grpc-status-details-bin" and isinstance(value, bytes):
            for detail in status_pb2.Status.FromString(value).details:
                info = error_details_pb2.ErrorInfo()
                if detail.Unpack(info) and info.domain == "coord":
                    error = BY_REASON.get(info.reason, CoordError)(details, **info.metadata)
                    return correct_legacy_error(error) if changing else error
    if details.startswith(NEVER_SENT) and SOCKET_CLOSED in details:
        details += " (if the nodes use TLS, pass tls=coord.Tls(ca=..., cert=..., key=...))"
    kind = _BY_CODE.get(rpc_error.code(), CoordError)
    # gRPC reports a reset stream as INTERNAL or UNKNOWN, an oversized reply as RESOURCE_EXHAUSTED.
    if (
        changing
        and kind in (Unavailable, CoordError, TooMuch)
        and not details.startswith(NEVER_SENT)
    ):
        return OutcomeUnknown(details)
    return kind(details)
