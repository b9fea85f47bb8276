"""The last resort: resets a host that cannot kill its programs in time.

Linux resets the host if /dev/watchdog is not written to within a timeout. The parent arms it only
while a process works under a lease, and writes only as long as the reset would come before the
lease expires. If anything prevents the kill (a process stuck in the kernel, heavy swapping), the
host is reset instead.
"""

import logging
import sys
from contextlib import suppress

from coord.agent.process.deadline import KillDeadline
from coord.agent.process.linux import log
from coord.agent.process.watchdog_driver import Timer, WatchdogDriver, runs_unstoppably
from coord.system import steady_ns

INTERVAL_MIN_MS = 10
INTERVAL_MAX_MS = 100
"""Leaves most of the shortest timeout, 1 s, for a late write, however long the lease is."""
KILL_LEAD_MS = 1000
"""From an early kill to the earliest reset."""
RENEWED_MARGINS, DUE_MARGINS = 9, 6
"""What is certainly left of a healthy member's lease, after a renewal and before the next. The unit
is the margin of the kill deadline, a tenth of the lease."""


class WatchdogDevice:
    def __init__(self, device: str = "", *, required: bool = False) -> None:
        """Does nothing without a device. With `required`, this process exits if the device is
        unusable, which also stops its programs."""
        self._device = device
        self._required = required
        self._armed: WatchdogDriver | None = None
        self._idle: dict[str, WatchdogDriver] = {}
        """Devices that cannot be disarmed, by path. They are fed whatever the lease is."""
        self._timer: Timer | None = None
        """Known once the device has been armed. Forgotten when no process works under a lease."""
        self._failed = False
        self._fed_ns: int | None = None
        self._interval_ms = INTERVAL_MAX_MS

    def reconfigured(self, device: str, *, required: bool) -> "WatchdogDevice":
        """For a new agent. The same device stays armed: reopening it would restart its timer."""
        if device != self._device:
            self._disarm()
            self._device = device
        if self._armed is None:
            self._timer, self._failed = None, False
            if device and device not in self._idle and runs_unstoppably(device):
                with suppress(OSError):  # Another process has it.
                    self._keep_idle(WatchdogDriver(device))
        self._required = required
        return self

    def feed(self, deadline: KillDeadline | None) -> None:
        """Writes to the device if a reset would still come before the lease expires. Without a
        deadline, no process works under a lease."""
        if deadline is None:
            self._disarm()
            self._timer, self._failed = None, False
        elif self._device and not self._failed:
            self._interval_ms = min(max(INTERVAL_MIN_MS, deadline.margin_ms // 3), INTERVAL_MAX_MS)
            try:
                self._protect(deadline)
            except OSError as error:
                self._failed = True
                self._give_up(str(error))
        for driver in self._idle.values():
            with suppress(OSError):
                driver.feed()

    def must_kill(self, deadline: KillDeadline) -> bool:
        """Whether a program has to be killed before its deadline, or the host may be reset."""
        if self._armed is None or self._timer is None or self._timer.exact:
            return False
        fits = _fits(self._timer, deadline)
        return fits and _left_ms(deadline) <= _early_kill_ms(self._timer)

    def timeout_ms(self) -> list[int]:
        """The time until the next write is due; empty while disarmed."""
        return [self._interval_ms] if self._armed or self._idle else []

    def _protect(self, deadline: KillDeadline) -> None:
        def in_time(timer: Timer) -> bool:
            return _fits(timer, deadline) and _left_ms(deadline) >= timer.latest_ms

        if self._armed is None:
            if self._timer is not None and not in_time(self._timer):
                return
            self._armed = self._idle.pop(self._device, None) or WatchdogDriver(self._device)
            self._timer, self._fed_ns = self._armed.shorten(), None
        assert self._timer is not None
        if in_time(self._timer):
            self._write(self._armed, self._timer)
        elif self._fed_ns is None or not _fits(self._timer, deadline):
            self._give_up(
                f"it takes up to {self._timer.latest_ms} ms to act, too long for a lease with "
                f"{_left_ms(deadline)} ms left; set the group's lease to at least "
                f"{-(-self._timer.latest_ms // (DUE_MARGINS * 100))}s, or use softdog"
            )

    def _write(self, driver: WatchdogDriver, timer: Timer) -> None:
        """A controller on a bus, such as IPMI, fails a request now and then. The timer runs on."""
        try:
            driver.feed()
            self._fed_ns = steady_ns()[0]
        except OSError:
            if self._fed_ns is None or steady_ns()[0] - self._fed_ns > timer.latest_ms * 1_000_000:
                raise

    def _give_up(self, reason: str) -> None:
        self._disarm()
        level = logging.ERROR if self._required else logging.WARNING
        log(f"the watchdog {self._device} cannot be used: {reason}", level)
        if self._required:
            sys.exit(1)

    def _disarm(self) -> None:
        if self._armed is not None and not self._armed.stop():
            self._keep_idle(self._armed)
        self._armed = None

    def _keep_idle(self, driver: WatchdogDriver) -> None:
        self._idle[self._device] = driver
        log(
            f"the watchdog {self._device} cannot be disarmed, and resets this host if no agent "
            f"runs for {driver.lengthen()} s; to avoid that, load its driver with nowayout=0"
        )


def _left_ms(deadline: KillDeadline) -> int:
    """Until the lease expires."""
    return deadline.left_ms(steady_ns()) + deadline.margin_ms


def _early_kill_ms(timer: Timer) -> int:
    """What is left of the lease when a program must be killed to forestall the earliest reset."""
    return 0 if timer.exact else timer.latest_ms - timer.earliest_ms + KILL_LEAD_MS


def _fits(timer: Timer, deadline: KillDeadline) -> bool:
    """Whether the lease is long enough that a healthy member is neither reset nor killed."""
    fed = timer.latest_ms <= RENEWED_MARGINS * deadline.margin_ms
    return fed and _early_kill_ms(timer) <= DUE_MARGINS * deadline.margin_ms
