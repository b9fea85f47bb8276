"""Tells a database member's dead disk from a stall that the others share. No I/O.

A disk is *stalled* once it has completed nothing for STALLED_MS, and its member then says so. It is
*dead* once it has stayed so for long enough while another member's disk worked. Only then can a
failover help, so only then does the member report itself failed.
"""

from collections.abc import Iterable
from typing import Final

from coord.interfaces import NodeMs

SUSPECT_MS: Final = 1000
"""The silence after which the disk may be why the server fails."""
STALLED_MS: Final = 3000
PRIMARY_DEAD_MS: Final = 24_000
"""When a primary's disk is dead: at least 20 s after a standby's has returned."""
STANDBY_DEAD_MS: Final = 20_000
"""The same for a standby: sooner, so one with the primary's fault does not succeed it."""
ANSWER_MAX_MS: Final = 3000
"""The most that one answer counts for. Nothing is known about a longer time without one."""
RECOVERY_MS: Final = 15_000
"""The time after a stall for the server's backlog and the standbys' reconnection."""


class DeadDiskRule:
    def __init__(self) -> None:
        self.stalled = False
        self.dead = False
        """Whether the disk is dead, until it completes something."""
        self.explains_failures = False
        """Whether a failed check or a waiting commit may be due to the disk."""
        self._worked_ms: dict[str, int] = {}
        """For how long each other member's disk has worked during this stall."""
        self._counted_ms = NodeMs(0)
        """The time up to which `_worked_ms` is counted."""
        self._recovered_ms = NodeMs(0)

    def observe_own(self, now: NodeMs, silent_ms: int) -> None:
        """Records for how long the member's disk has had work and completed none."""
        self.stalled = silent_ms >= STALLED_MS
        if self.stalled:
            self._recovered_ms = now + RECOVERY_MS
        else:
            self.dead, self._worked_ms, self._counted_ms = False, {}, now
        self.explains_failures = silent_ms >= SUSPECT_MS or now < self._recovered_ms

    def observe_others(self, now: NodeMs, working: Iterable[str], *, is_primary: bool) -> None:
        """Counts one current answer of the nodes. `working`: the members that could do this one's
        work, and whose disks are not stalled."""
        if not self.stalled:
            return
        elapsed_ms, self._counted_ms = min(now - self._counted_ms, ANSWER_MAX_MS), now
        for member in working:
            worked_ms = self._worked_ms[member] = self._worked_ms.get(member, 0) + elapsed_ms
            self.dead |= worked_ms >= (PRIMARY_DEAD_MS if is_primary else STANDBY_DEAD_MS)
