"""Closes the connections of clients whose host is lost, so that their sessions release their locks.

A server would keep such a session for two hours, or for 15 minutes if it has sent an answer. Its
own options do not suffice: MySQL has none, and PostgreSQL's tcp_user_timeout also cuts a live
client that pauses while it reads a result.
"""

import asyncio
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Final

from coord.agent.databases.sessions.client_sockets import ClientSocket, Keepalive
from coord.system.timeouts import scaled

CYCLE_S: Final = 5.0
KEEPALIVE: Final = Keepalive(idle_s=15, interval_s=5, probes=4)

Sockets = Callable[[], Mapping[int, ClientSocket]]


async def watch_clients(sockets: Sockets) -> None:
    """Runs `close_lost` regularly, and ignores a server that is down or inaccessible."""
    while True:
        await asyncio.sleep(scaled(CYCLE_S))
        with suppress(OSError, ValueError):
            await asyncio.to_thread(close_lost, sockets)


def close_lost(sockets: Sockets) -> None:
    """Shortens keepalive, and applies the same limit while data waits for the client, when the
    kernel sends no probes."""
    system = Keepalive.of_system()
    for socket in sockets().values():
        with suppress(OSError):
            keepalive = socket.keepalive()
            # Other values than the system's are the operator's choice, or were set here.
            if keepalive == system and keepalive.limit_s > KEEPALIVE.limit_s:
                socket.set_keepalive(keepalive := KEEPALIVE)
            socket.limit_backoff(keepalive.limit_s)
            if socket.unreachable_ms() >= keepalive.limit_s * 1000:
                socket.shut_down()
