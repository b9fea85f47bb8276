"""Makes TCP keep asking a peer that does not read, so that the loss of its host shows in time.

TCP sends no keepalive probes while data wait for the peer. It probes the peer's window instead, at
intervals that double up to 120 s.
"""

import socket
from contextlib import suppress
from typing import Final

TCP_RTO_MAX_MS: Final = 44
LONGEST_S: Final = 120
PROBES: Final = 3
"""So many unanswered ones show that a host is lost. The kernel itself gives up after 15."""


def limit_backoff(connection: socket.socket, silent_s: int) -> None:
    """Has PROBES packets sent within `silent_s`. A listener passes that on to its connections.
    Does nothing before Linux 6.15."""
    interval_s = min(max(silent_s // PROBES, 1), LONGEST_S)
    with suppress(OSError):
        connection.setsockopt(socket.IPPROTO_TCP, TCP_RTO_MAX_MS, interval_s * 1000)
