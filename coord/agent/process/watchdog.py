"""The last resort: a machine that cannot end its programs in time is reset.

Linux resets the machine when nobody has written to /dev/watchdog for a while. The parent opens it
only while something works under a lease, and writes only as long as the reset would come before the
lease ends. So whatever keeps it from killing (a process stuck in the kernel, a machine that swaps)
ends with the machine.
"""

import fcntl
import os
import struct
import sys

from coord.agent.process.linux import log
from coord.system import steady_ns

SET_TIMEOUT = 0xC0045706
"""WDIOC_SETTIMEOUT: takes seconds, and answers with what the device made of them."""
TIMEOUT_S = 1
SHORTEST_MS = 10
GOODBYE = b"V"
"""Closing without it counts as a crash."""


class Watchdog:
    def __init__(self, device: str = "", *, required: bool = False) -> None:
        """Without a device it does nothing. `required`: this process ends if there is none that can
        be used, and so do the programs under it."""
        self._device = device
        self._required = required
        self._file: int | None = None
        self._timeout_ms = TIMEOUT_S * 1000
        self._interval_ms = 1000

    def reconfigured(self, device: str, *, required: bool) -> "Watchdog":
        """For a new agent. The same device stays armed: reopening it would restart its timer."""
        if device == self._device:
            self._required = required
            return self
        self.close()
        return Watchdog(device, required=required)

    def look_after(self, fuse: tuple[int, int] | None, margin_ms: int, *, armed: bool) -> None:
        """Writes if a reset would still come in time. `margin_ms`: from the fuse's end to the
        lease's."""
        if not armed or fuse is None:
            self.close()
            return
        if not self._device:
            return
        self._interval_ms = max(SHORTEST_MS, margin_ms // 3)
        left_ns = min(at - now for at, now in zip(fuse, steady_ns(), strict=True))
        left_ms = left_ns // 1_000_000 + margin_ms
        if self._file is None:
            self._open(left_ms)
        if self._file is not None and left_ms >= self._timeout_ms:
            os.write(self._file, b"\0")

    def timeout_ms(self) -> list[int]:
        """Until the next write is due."""
        return [] if self._file is None else [self._interval_ms]

    def close(self) -> None:
        """Nothing is left that would have to be ended."""
        if self._file is not None:
            os.write(self._file, GOODBYE)
            os.close(self._file)
            self._file = None

    def _open(self, left_ms: int) -> None:
        try:
            self._file = os.open(self._device, os.O_WRONLY | os.O_CLOEXEC)
            answer = fcntl.ioctl(self._file, SET_TIMEOUT, struct.pack("i", TIMEOUT_S))
            self._timeout_ms = struct.unpack("i", answer)[0] * 1000
            if self._timeout_ms <= left_ms:
                return
            why = f"it takes {self._timeout_ms} ms to act, longer than the lease of {left_ms} ms"
        except OSError as error:
            why = str(error)
        self.close()
        log(f"the watchdog {self._device} cannot be used: {why}")
        self._device = ""
        if self._required:
            sys.exit(1)
