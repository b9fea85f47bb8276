"""Notifications to systemd."""

import os
import socket
import weakref
from collections.abc import Mapping
from contextlib import suppress

VALUE_MAX = 900
"""Characters. systemd ignores a message of more than 4,096 bytes."""


class ServiceManager:
    """Reports this process's state to systemd, if it runs under systemd. See sd_notify(3)."""

    def __init__(self, environment: Mapping[str, str] = os.environ) -> None:
        address = environment.get("NOTIFY_SOCKET", "")
        self._address = f"\0{address[1:]}" if address.startswith("@") else address
        timeout_us, pid = environment.get("WATCHDOG_USEC", ""), str(os.getpid())
        watched = timeout_us.isdecimal() and environment.get("WATCHDOG_PID", pid) == pid
        self.watchdog_s = (int(timeout_us) / 2_000_000 or None) if watched else None
        """How often to call `feed_watchdog`: half of systemd's watchdog timeout."""
        self._factor = 1.0
        self._socket: socket.socket | None = None
        """Stays open, so that a process without a free descriptor does not look hung."""

    def feed_watchdog(self, factor: float) -> None:
        """`factor` multiplies the unit's timeout, for slow machines."""
        if self.watchdog_s is None:
            return
        if factor != self._factor:
            self._factor = factor
            self.notify(WATCHDOG_USEC=str(round(2 * self.watchdog_s * factor * 1e6)))
        self.notify(WATCHDOG="1")

    def notify(self, **fields: str) -> None:
        """Sends fields such as READY="1" or STATUS="...". Errors are ignored."""
        if not self._address:
            return
        lines = (f"{name}={' '.join(value.split())[:VALUE_MAX]}" for name, value in fields.items())
        message = "\n".join(lines).replace("\0", "")
        with suppress(OSError):
            if self._socket is None:
                self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
                self._socket.setblocking(False)
                weakref.finalize(self, self._socket.close)
            self._socket.sendto(message.encode(errors="replace"), self._address)
