"""Notifications to systemd."""

import os
import socket
from collections.abc import Mapping
from contextlib import suppress


class ServiceManager:
    """Reports this process's state to systemd, if it runs under systemd. See sd_notify(3)."""

    def __init__(self, environment: Mapping[str, str] = os.environ) -> None:
        self._address = environment.get("NOTIFY_SOCKET", "").replace("@", "\0", 1)
        timeout_us = environment.get("WATCHDOG_USEC", "")
        self.watchdog_s = int(timeout_us) / 2_000_000 if timeout_us.isdecimal() else None
        """How often to call `notify(WATCHDOG="1")`: half of systemd's watchdog timeout."""

    def notify(self, **fields: str) -> None:
        """Sends fields such as READY="1" or STATUS="...". Errors are ignored."""
        if not self._address:
            return
        message = "\n".join(f"{name}={value}" for name, value in fields.items())
        with suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
            manager.setblocking(False)
            manager.sendto(message.encode(), self._address)
