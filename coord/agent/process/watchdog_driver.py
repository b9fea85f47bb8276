"""An open watchdog device, through Linux's watchdog API. `watchdog` decides when to use it.

Drivers differ: they refuse short timeouts, round them, or have a fixed one, and most requests are
optional. Standard library only, because the parent runs without site-packages.
"""

import errno
import fcntl
import os
import struct
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

GET_SUPPORT, SET_OPTIONS = 0x80285700, 0x80045704
SET_TIMEOUT, GET_TIMEOUT = 0xC0045706, 0x80045707
SET_PRETIMEOUT, GET_PRETIMEOUT = 0xC0045708, 0x80045709
"""The WDIOC_ requests of linux/watchdog.h. Times are in seconds."""
DISABLE_CARD = 1
UNSUPPORTED = (errno.ENOTTY, errno.EOPNOTSUPP, errno.EINVAL)
MAGIC_CLOSE = b"V"
"""Closing the device without writing this byte leaves it armed."""
SHORTEST_MAX_S = 300
LONGEST_S = 65_535
SLOW_TIMER = 1.1
"""`softdog` is a kernel timer, which runs up to a tenth slower while a time daemon slews it."""
COUNTS_TWICE = b"iTCO_wdt"
"""Depending on the firmware, Intel's TCO timer resets the host at its first or second expiry."""
SYSFS = Path("/sys")
FIRST_DEVICE = os.makedev(10, 130)
"""The number of /dev/watchdog, which is another name for watchdog0."""


class Timer(NamedTuple):
    """The time from the last write until the host is reset."""

    earliest_ms: int
    latest_ms: int
    exact: bool
    """The two differ only by the clock's error."""


class WatchdogDriver:
    def __init__(self, path: str) -> None:
        """Opens the device, which arms it. Raises OSError."""
        self._file = os.open(path, os.O_WRONLY | os.O_CLOEXEC)

    def feed(self) -> None:
        """Restarts the timer. Raises OSError."""
        os.write(self._file, b"\0")

    def shorten(self) -> Timer:
        """Sets the shortest timeout that the device has. Raises OSError."""
        # A pretimeout may panic the kernel that long before the timeout, and IPMI controllers
        # ignore a timeout that is shorter than it.
        if self._read(GET_PRETIMEOUT):
            with suppress(OSError):
                self._request(SET_PRETIMEOUT, 0)
        pretimeout_s = self._read(GET_PRETIMEOUT)
        timeout_s = self._set_first(*range(pretimeout_s + 2 if pretimeout_s else 1, SHORTEST_MAX_S))
        if not timeout_s:
            raise OSError("it neither accepts a timeout nor reports its own")
        if pretimeout_s >= timeout_s:
            pretimeout_s = 0
        rounds = 2 if self._identity() == COUNTS_TWICE else 1
        return Timer(
            earliest_ms=(timeout_s - pretimeout_s) * 1000,
            latest_ms=round(timeout_s * rounds * 1000 * SLOW_TIMER),
            exact=rounds == 1 and not pretimeout_s,
        )

    def lengthen(self) -> int:
        """Sets a timeout of at least half the longest. Returns it in seconds, or 0 if unknown."""
        return self._set_first(*(LONGEST_S >> shift for shift in range(LONGEST_S.bit_length())))

    def stop(self) -> bool:
        """Disarms and closes the device. False if it keeps running, and is therefore left open."""
        try:
            self._request(SET_OPTIONS, DISABLE_CARD)  # Unlike closing, this reports a failure.
        except OSError as error:
            if error.errno not in (*UNSUPPORTED, errno.ENODEV):
                return False
        with suppress(OSError):
            os.write(self._file, MAGIC_CLOSE)
        with suppress(OSError):
            os.close(self._file)
        return True

    def _set_first(self, *timeouts_s: int) -> int:
        """Sets the first timeout that is accepted. Returns the one in effect, or 0 if unknown."""
        for timeout_s in timeouts_s:
            try:
                accepted_s = self._request(SET_TIMEOUT, timeout_s)
            except OSError as error:
                if error.errno not in (errno.EINVAL, errno.ERANGE):
                    break
            else:
                # Not every driver writes the rounded value back, and some round down to zero.
                if accepted_s > 0:
                    return max(accepted_s, self._read(GET_TIMEOUT))
        return self._read(GET_TIMEOUT)

    def _identity(self) -> bytes:
        with suppress(OSError):
            return fcntl.ioctl(self._file, GET_SUPPORT, bytes(40))[8:].partition(b"\0")[0]
        return b""

    def _read(self, request: int) -> int:
        with suppress(OSError):
            return max(0, self._request(request, 0))
        return 0

    def _request(self, request: int, value: int) -> int:
        return int(struct.unpack("i", fcntl.ioctl(self._file, request, struct.pack("i", value)))[0])


def runs_unstoppably(path: str) -> bool:
    """Whether the device is armed and has `nowayout`. Opening it to ask would arm it."""
    with suppress(OSError):
        number = os.stat(path).st_rdev
        own = f"dev/char/{os.major(number)}:{os.minor(number)}"
        folder = SYSFS / ("class/watchdog/watchdog0" if number == FIRST_DEVICE else own)
        values = [(folder / name).read_text().strip() for name in ("state", "nowayout")]
        return values == ["active", "1"]
    return False
