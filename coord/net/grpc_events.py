"""Keeps gRPC's events from starving in a busy event loop, and bounds the wait for a server's last.

grpc.aio has a thread that writes one byte to a socket for each completed operation, and the loop
reads one byte in each of its iterations. The socket holds fewer than 300 such writes. Once it is
full, the thread blocks, and the loop gets one event for each iteration however many are waiting.
Timers then take precedence over all messages: a process with hundreds of streams stops reading
acknowledgements, and sends further heartbeats because it has seen none.
"""

import asyncio
import logging
import socket
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    import grpc.aio

BYTES_MAX = 4096
STOP_TIMEOUT_S = 2.0

log = logging.getLogger("coord.grpc")


class _Wakeups(socket.socket):
    """Older releases of grpcio log an error and handle no events if they find the socket empty."""

    __slots__ = ()

    def recv(self, size: int, flags: int = 0, /) -> bytes:
        try:
            return super().recv(size, flags)
        except BlockingIOError:
            return b""


@contextmanager
def prompt_events() -> Iterator[None]:
    """Create channels and servers within this. If one is the running loop's first, the loop will
    empty the socket in each iteration. Has no effect if gRPC or the loop works differently."""
    try:
        loop: Any = asyncio.get_running_loop()
        attributes = vars(loop)
    except (RuntimeError, TypeError):
        yield
        return
    add_reader, was_replaced = loop.add_reader, "add_reader" in attributes

    def intercept(file: Any, callback: Callable[..., object], *arguments: object) -> Any:
        name = getattr(getattr(callback, "func", None), "__name__", "")
        if name == "_handle_events" and isinstance(file, socket.socket) and not file.getblocking():
            with suppress(TypeError):
                file.__class__ = _Wakeups
                callback = partial(_handle_all, file, callback)
        return add_reader(file, callback, *arguments)

    attributes["add_reader"] = intercept
    try:
        yield
    finally:
        del attributes["add_reader"]
        if was_replaced:
            attributes["add_reader"] = add_reader


def _handle_all(wakeups: socket.socket, handle_events: Callable[[], object]) -> None:
    """`handle_events` handles every queued event. It must come after the read: the loops of other
    threads read the same socket, so any byte may be the only sign of a new event."""
    wakeups.recv(BYTES_MAX)
    while True:
        try:
            handle_events()
            return
        except RuntimeError as error:  # It has dropped one event, and left the others.
            if "loop is closed" not in str(error):
                raise


async def stop_server(server: "grpc.aio.Server", grace_s: float | None) -> None:
    """Like `server.stop`, which waits for gRPC's confirmation without a limit."""
    try:
        async with asyncio.timeout((grace_s or 0) + STOP_TIMEOUT_S):
            await server.stop(grace_s)
    except TimeoutError:
        log.warning("gRPC has not confirmed that its server has stopped; going on without that")
