"""Keeps gRPC's events from starving in a busy event loop.

grpc.aio has a thread that writes one byte to a socket for each completed operation, and the loop
reads one byte in each of its iterations. The socket holds fewer than 300 such writes. Once it is
full, the thread blocks, and the loop gets one event for each iteration however many are waiting.
Timers then take precedence over all messages: a process with hundreds of streams stops reading
acknowledgements, and sends further heartbeats because it has seen none.
"""

import asyncio
import socket
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import Any

BYTES_MAX = 4096
BYTES_KEPT = 4
"""The loops of other threads read the same socket, so the last bytes may stand for newer events."""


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
    """`handle_events` reads one byte and handles every queued event, so the bytes that were there
    before are then surplus. That does not hold if it raises, as for an event of a closed loop."""
    surplus = _count(wakeups) - 1
    handle_events()
    if surplus > BYTES_KEPT and (surplus := min(surplus, _count(wakeups)) - BYTES_KEPT) > 0:
        with suppress(BlockingIOError):
            wakeups.recv(surplus)


def _count(wakeups: socket.socket) -> int:
    try:
        return len(wakeups.recv(BYTES_MAX, socket.MSG_PEEK))
    except BlockingIOError:
        return 0
