"""What systemd does for a node beside starting it again: it kills one whose event loop no longer
turns, as deploy/systemd/coordd@.service asks for. See sd_notify(3)."""

import socket
import time
from contextlib import suppress
from pathlib import Path

SILENT_S = 10


class Watchdog:
    def __init__(self, address: Path) -> None:
        self.address = address
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
        self._socket.bind(str(address))
        self._heard_s: float | None = None

    @property
    def variables(self) -> tuple[str, ...]:
        """For the node's environment."""
        return f"NOTIFY_SOCKET={self.address}", f"WATCHDOG_USEC={SILENT_S * 1_000_000}"

    def begin(self) -> None:
        """The node starts anew. It may take as long as it wants until it first speaks."""
        self._heard_s = None

    def barks(self) -> bool:
        with suppress(BlockingIOError):
            while self._socket.recv(4096):
                self._heard_s = time.monotonic()
        return self._heard_s is not None and time.monotonic() - self._heard_s > SILENT_S
