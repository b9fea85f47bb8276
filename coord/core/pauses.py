"""Measures the pauses of a virtual machine whose own clocks stop while it is paused.

A host clock, such as the RTC, runs on. Each reading of it gives bounds for its offset from
CLOCK_BOOTTIME, a second apart if it shows whole seconds. Further readings narrow them. A reading
above the bounds shows time that the guest has lost.
"""

from typing import NamedTuple

JUMP_NS = 500_000_000
"""A loss above this counts at its largest possible length, because the lease may be over already. A
smaller one counts at its smallest, and later readings add the rest: it is usually drift, which must
not cost a second each time."""


class HostOffset(NamedTuple):
    """Bounds of a host clock minus CLOCK_BOOTTIME."""

    low_ns: int
    high_ns: int

    def after(self, reading: "HostOffset") -> tuple["HostOffset", int]:
        """The bounds after a later reading, and the time that was lost in between, in ns."""
        lost_ns = reading.low_ns - self.high_ns
        if lost_ns > JUMP_NS:
            return reading, reading.high_ns - self.low_ns
        if lost_ns > 0:
            return HostOffset(reading.low_ns, reading.low_ns), lost_ns
        if reading.high_ns < self.low_ns:  # The host clock was set back, or runs slower.
            return reading, 0
        return HostOffset(max(self.low_ns, reading.low_ns), min(self.high_ns, reading.high_ns)), 0
