"""Decides when a node writes a snapshot, and records what is known about its newest one."""

from collections.abc import Callable
from dataclasses import dataclass

from coord.core.ids import LogIndex
from coord.core.renewal_times import UNKNOWN
from coord.core.state import State
from coord.engine.interface import Engine, RaftEntry
from coord.engine.settings import LOW_SPACE_SHARE

SNAPSHOT_BYTES = 16 << 20
"""This much log triggers a snapshot, however few entries it has. With 100,000 members each entry
holds thousands of heartbeats, and a starting node must apply them all (1-2 s for 16 MiB)."""
SNAPSHOT_RETRY_MS, SNAPSHOT_RETRY_MAX_MS = 1000, 60_000
"""The delay after a failed snapshot, which doubles with each further failure."""


@dataclass(frozen=True, slots=True)
class SnapshotJob:
    """A copy of the state to be written as a snapshot, possibly by another thread."""

    index: LogIndex
    raft_term: int
    state: State


class Snapshots:
    def __init__(self, engine: Engine, now_ms: Callable[[], int], every: int) -> None:
        self._engine = engine
        self._now_ms = now_ms
        self.every = every
        self.index = LogIndex(0)
        """The last entry in the newest snapshot that was loaded or written. 0: there is none."""
        self.raft_term = 0
        """That of the last snapshot that was loaded."""
        self.written_ms = UNKNOWN
        """About when that was written: the time of the next renewal in its Raft term, if any."""
        self._saving = False
        """Whether a snapshot is being written. No other begins meanwhile."""
        self.applied_bytes = 0
        """Bytes of log applied since the last snapshot."""
        self.problem = ""
        """Why the latest snapshot could not be written."""
        self._retry_ms: int | None = None
        """When to try again after a failed snapshot. None: the last one succeeded."""
        self._delay_ms = SNAPSHOT_RETRY_MS
        """The wait after the next failure. It doubles with each, and a success resets it."""

    def on_loaded(self, index: LogIndex, raft_term: int) -> None:
        self.index, self.raft_term, self.written_ms = index, raft_term, UNKNOWN

    def start_if_due(self, state: State, last: RaftEntry) -> SnapshotJob | None:
        if self._saving:
            return None
        if self._retry_ms is not None:
            due = self._now_ms() >= self._retry_ms
        else:
            share = LOW_SPACE_SHARE if self._engine.low_on_space else 1
            many = last.index - self.index >= self.every
            due = many or self.applied_bytes >= SNAPSHOT_BYTES // share
        if not due:
            return None
        self._saving, self.applied_bytes = True, 0
        return SnapshotJob(last.index, last.raft_term, state.copy())

    def on_saved(self, index: LogIndex) -> None:
        """The snapshot is on disk, so the log before it may be compacted."""
        self._saving, self.problem = False, ""
        self._retry_ms, self._delay_ms = None, SNAPSHOT_RETRY_MS
        self.index = index
        self._engine.compact(index)

    def on_failed(self, why: str = "") -> None:
        """The snapshot could not be written. Another one starts after a delay."""
        self._saving, self.problem = False, why
        self._retry_ms = self._now_ms() + self._delay_ms
        self._delay_ms = min(2 * self._delay_ms, SNAPSHOT_RETRY_MAX_MS)
