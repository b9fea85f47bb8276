"""The last resort: resets a host that cannot kill its programs in time.

Linux resets the host if /dev/watchdog is not written to within a timeout. The parent opens it only
while a process works under a lease, and writes only as long as the reset would come before the
lease expires. If anything prevents the kill (a process stuck in the kernel, heavy swapping), the
host is reset instead.
"""

import fcntl
import os
import struct
import sys

from coord.agent.process.linux import log
from coord.system import steady_ns

SET_TIMEOUT = 0xC0045706
"""WDIOC_SETTIMEOUT: takes seconds, and returns the timeout that the device has accepted."""
TIMEOUT_S = 1
SLOW_TIMER = 1.1
"""`softdog` is a kernel timer, which runs up to a tenth slower while a time daemon slews it."""
INTERVAL_MIN_MS = 10
INTERVAL_MAX_MS = TIMEOUT_S * 1000 // 10
"""Leaves most of the timeout for a late write, however long the lease is."""
MAGIC_CLOSE = b"V"
"""Closing the device without writing this byte leaves it armed."""


class WatchdogDevice:
    def __init__(self, device: str = "", *, required: bool = False) -> None:
        """Does nothing without a device. With `required`, this process exits if the device is
        unusable, which also stops its programs."""
        self._device = device
        self._required = required
        self._file: int | None = None
        self._timeout_ms = TIMEOUT_S * 1000
        self._interval_ms = 1000

    def reconfigured(self, device: str, *, required: bool) -> "WatchdogDevice":
        """For a new agent. The same device stays armed: reopening it would restart its timer."""
        if device == self._device:
            self._required = required
            return self
        self.close()
        return WatchdogDevice(device, required=required)

    def feed(self, kill_at: tuple[int, int] | None, margin_ms: int, *, armed: bool) -> None:
        """Writes to the device if a reset would still come before the lease expires, which is
        `margin_ms` after the kill deadline `kill_at`."""
        if not armed or kill_at is None:
            self.close()
            return
        if not self._device:
            return
        self._interval_ms = min(max(INTERVAL_MIN_MS, margin_ms // 3), INTERVAL_MAX_MS)
        left_ns = min(at - now for at, now in zip(kill_at, steady_ns(), strict=True))
        left_ms = left_ns // 1_000_000 + margin_ms
        if self._file is None:
            self._open(left_ms)
        if self._file is not None and left_ms >= self._timeout_ms * SLOW_TIMER:
            os.write(self._file, b"\0")

    def timeout_ms(self) -> list[int]:
        """The time until the next write is due; empty while disarmed."""
        return [] if self._file is None else [self._interval_ms]

    def close(self) -> None:
        """Disarms the watchdog. Call it when no process works under a lease."""
        if self._file is not None:
            os.write(self._file, MAGIC_CLOSE)
            os.close(self._file)
            self._file = None

    def _open(self, left_ms: int) -> None:
        try:
            self._file = os.open(self._device, os.O_WRONLY | os.O_CLOEXEC)
            accepted = fcntl.ioctl(self._file, SET_TIMEOUT, struct.pack("i", TIMEOUT_S))
            self._timeout_ms = struct.unpack("i", accepted)[0] * 1000
            if self._timeout_ms * SLOW_TIMER <= left_ms:
                return
            reason = f"it takes {self._timeout_ms} ms to act, too long for a lease of {left_ms} ms"
        except OSError as error:
            reason = str(error)
        self.close()
        log(f"the watchdog {self._device} cannot be used: {reason}")
        self._device = ""
        if self._required:
            sys.exit(1)
