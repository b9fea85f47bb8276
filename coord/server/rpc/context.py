"""The context of the current gRPC call: the peer's address, the arrival time and the deadline."""

from contextvars import ContextVar
from typing import Any, Final, TypeAlias
from urllib.parse import unquote

import grpc

from coord.limits.scheduler import WAIT_MAX_S
from coord.net.addresses import split_host_port

# In quotes: this class takes parameters in its type stubs only.
Context: TypeAlias = "grpc.aio.ServicerContext[Any, Any]"

ARRIVED_S: Final[ContextVar[float]] = ContextVar("arrived_s")
"""When the current call's request was received, before it was queued."""

REPLY_MARGIN_MS: Final = 200
"""The part of a deadline that is reserved for sending the reply. An error such as "no majority,
nothing was changed" is more useful to the caller than an expired deadline."""


def handler_timeout_ms(context: Context, max_ms: int) -> int:
    """How long a handler may run so that its reply arrives in time; at most `max_ms`."""
    left_s = context.time_remaining()
    if left_s is None:
        return max_ms
    return min(max_ms, without_reply_margin(int(left_s * 1000)))


def without_reply_margin(left_ms: int) -> int:
    return max(1, left_ms - min(REPLY_MARGIN_MS, left_ms // 5))


def queue_timeout_s(context: Context) -> float:
    """How long a call may be queued: half its deadline at most, so it can try another node."""
    left_s = context.time_remaining()
    return WAIT_MAX_S if left_s is None else min(WAIT_MAX_S, left_s / 2)


def peer_host(context: Context) -> str:
    """The client's IP address, without the port."""
    address = unquote(context.peer())
    host_port = address.removeprefix("ipv4:").removeprefix("ipv6:")
    return split_host_port(host_port, keep_brackets=True)[0] or address
