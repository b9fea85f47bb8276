"""Grades this node's disk by its free space and by how long its syncs take."""

from math import inf

from coord.engine.interface import DiskGrade
from coord.engine.settings import FREE_INODES_MIN, RECOVERED_FACTOR, EngineSettings
from coord.interfaces import Clock, Disk

SPACE_CHECK_S = 1.0
FULL_SHARE = 16
"""A disk counts as full with less than `free_bytes_min` divided by this."""
SAMPLES = 5
"""A disk is slow if the median of this many syncs takes half the minimum election timeout, or the
latest takes all of it."""
MEMORY_S = 30.0
"""How long a disk counts as recently slow. A disk that is slow on and off keeps that grade."""


class DiskHealth:
    """`end_sync` may run in the thread that syncs. It only replaces values, so others can read."""

    def __init__(self, settings: EngineSettings, clock: Clock, disk: Disk) -> None:
        self.space = DiskGrade.HEALTHY
        """The grade by free space alone."""
        self.low_since_s = inf
        self.started_s = -inf
        """When the latest sync began."""
        self._settings = settings
        self._clock = clock
        self._disk = disk
        self._space_due_s = -inf
        self._syncing = False
        self._counted_ms, self._polled_s = 0.0, 0.0
        self._samples_ms = (0.0,) * SAMPLES
        self._finished_ms = 0.0
        self._slow = False
        self._slow_s = -inf

    # ---- space ----

    def expire_space_check(self) -> None:
        self._space_due_s = -inf

    def check_space(self) -> None:
        now_s = self._clock.engine_s()
        if now_s < self._space_due_s:
            return
        self._space_due_s = now_s + SPACE_CHECK_S
        margin = 1 if self.space is DiskGrade.HEALTHY else RECOVERED_FACTOR
        self.space = self.grade_space(self._disk.free_bytes() / margin)
        inodes = self._disk.free_inodes()
        if inodes is not None and inodes < FREE_INODES_MIN * margin:
            self.space = max(self.space, DiskGrade.LOW)
        self.low_since_s = min(self.low_since_s, now_s) if self.space else inf

    def grade_space(self, free_bytes: float) -> DiskGrade:
        if free_bytes < self._settings.free_bytes_min / FULL_SHARE:
            return DiskGrade.FULL
        return DiskGrade.LOW if free_bytes < self._settings.free_bytes_min else DiskGrade.HEALTHY

    # ---- syncs ----

    def begin_sync(self) -> None:
        self.started_s = self._polled_s = self._clock.engine_s()
        self._counted_ms, self._syncing = 0.0, True

    def poll(self) -> None:
        """Call once per append period during a sync. At most 1.5 periods count between two calls,
        so that a stall of the whole process is not blamed on the disk."""
        self._counted_ms, self._polled_s = self.running_ms, self._clock.engine_s()

    @property
    def running_ms(self) -> float:
        """How long the unfinished sync has taken; 0 if there is none."""
        if not self._syncing:
            return 0.0
        since_ms = (self._clock.engine_s() - self._polled_s) * 1000
        return self._counted_ms + min(since_ms, 1.5 * self._settings.append_period_ms)

    def end_sync(self) -> None:
        last_ms, timeout_ms = self.running_ms, self._settings.election_min_ms
        self._samples_ms = (*self._samples_ms[1:], last_ms)
        typical_ms = sorted(self._samples_ms)[SAMPLES // 2]
        self._finished_ms = max(last_ms, typical_ms)
        self._slow = last_ms >= timeout_ms or typical_ms >= timeout_ms / 2
        if self._slow:
            self._slow_s = self._clock.engine_s()
        self._syncing = False

    @property
    def sync_ms(self) -> float:
        """The time to expect of a sync: the longest of the median, the last and the running one."""
        return max(self._finished_ms, self.running_ms)

    @property
    def grade(self) -> DiskGrade:
        if self.running_ms >= self._settings.election_min_ms:
            return max(self.space, DiskGrade.SLOW)
        if self._clock.engine_s() - self._slow_s < MEMORY_S:
            return max(self.space, DiskGrade.SLOW if self._slow else DiskGrade.RECENTLY_SLOW)
        return self.space
