"""The systemd watchdog for a node, as configured in deploy/systemd/coordd@.service.

It detects a node whose event loop has stopped. See sd_notify(3).
"""

import socket
import time
from contextlib import suppress
from pathlib import Path

WATCHDOG_S = 10


class Watchdog:
    def __init__(self, address: Path) -> None:
        self.address = address
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
        self._socket.bind(str(address))
        self._notified_s: float | None = None

    @property
    def variables(self) -> tuple[str, ...]:
        """For the node's environment."""
        return f"NOTIFY_SOCKET={self.address}", f"WATCHDOG_USEC={WATCHDOG_S * 1_000_000}"

    def reset(self) -> None:
        """Disarm the watchdog for a restart, until the node's first notification."""
        self._notified_s = None

    def has_expired(self) -> bool:
        with suppress(BlockingIOError):
            while self._socket.recv(4096):
                self._notified_s = time.monotonic()
        return self._notified_s is not None and time.monotonic() - self._notified_s > WATCHDOG_S
