"""Derives from the lease when a program must stop and be dead: rules 1 and 2 of `machine.py`."""

from collections.abc import Callable

from coord.core.pauses import Interruption
from coord.interfaces import MemberMs

MARGIN_DIVISOR = 10
"""The kill deadline is a tenth of the lease (at least MARGIN_MS) before the lease expires. Killing
takes milliseconds, but longer for a program with much memory or on a busy host."""
MARGIN_MS = 50


class Deadlines:
    """The stop and kill deadlines of one member's program."""

    def __init__(
        self, stop_timeout_ms: int, last_interruption: Callable[[], Interruption | None]
    ) -> None:
        self._stop_timeout_ms = stop_timeout_ms
        self._last_interruption = last_interruption
        """Returns the latest period in which the agent did not run (rule 2)."""
        self.until_ms = MemberMs(0)
        """When the lease expires. The stop and kill deadlines are derived from it."""
        self.lease_ms = 0
        """The length of a whole lease; 0 until the first renewal or a handoff."""

    @property
    def margin_ms(self) -> int:
        """From the kill deadline to the end of the lease."""
        return max(MARGIN_MS, self.lease_ms // MARGIN_DIVISOR)

    @property
    def grace_ms(self) -> int:
        """From the stop request to the kill deadline."""
        max_ms = self.lease_ms // 4 - self.margin_ms
        return max(0, min(self._stop_timeout_ms, max_ms))

    def stop_margin_ms(self) -> int:
        """From the stop request to the end of the lease."""
        return self.margin_ms + self.grace_ms

    def kill_at_ms(self) -> MemberMs:
        """When every process must be dead (rule 1)."""
        return self.until_ms - self.margin_ms

    def stop_at_ms(self) -> MemberMs:
        """When the program is asked to stop (rule 2)."""
        kill_ms, last = self.kill_at_ms(), self._last_interruption()
        stop_ms = kill_ms - self.grace_ms
        return last.delay_stop(stop_ms, kill_ms, self.lease_ms) if last else stop_ms
