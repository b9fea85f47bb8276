"""The names of WAL files, their place in a timeline history, and their archive status. No I/O."""

import re
from collections.abc import Iterable
from dataclasses import dataclass
from itertools import pairwise
from typing import Final, Self

from coord.agent.databases.replication.history import History
from coord.agent.databases.replication.timeline import switch_points

SEGMENT: Final = re.compile(r"[0-9A-F]{24}")
WAL_FILE: Final = re.compile(r"[0-9A-F]{8}\.history|[0-9A-F]{24}(\.partial|\.[0-9A-F]{8}\.backup)?")
READY, DONE = ".ready", ".done"
SHUTDOWN_BYTES: Final = 256
"""A server that archives switches to a new segment for its shutdown checkpoint. A timeline that
ends this early in a segment therefore ended with a clean shutdown."""


def timeline_of(name: str) -> int:
    return int(name[:8], 16)


def describe(names: Iterable[str]) -> str:
    first, *others = sorted(names)
    return f"{first} to {others[-1]}" if others else first


@dataclass(frozen=True, slots=True)
class Listing:
    """The WAL files in a server's pg_wal, and those that archive_status marks."""

    files: frozenset[str]
    ready: frozenset[str]
    done: frozenset[str]

    @classmethod
    def parse(cls, files: Iterable[str], marks: list[str]) -> Self:
        found = frozenset(filter(WAL_FILE.fullmatch, files))
        ready, done = (
            found & {mark.removesuffix(suffix) for mark in marks if mark.endswith(suffix)}
            for suffix in (READY, DONE)
        )
        return cls(found, ready, done - ready)


class Timelines:
    """A server's timeline and its ancestors.

    A set of WAL files is a `History` of segment numbers. Its sources include the start of the
    timeline, because two promotions can choose the same timeline number.
    """

    def __init__(self, timeline: int, history_file: str, segment_bytes: int) -> None:
        self.current = timeline
        self.segment_bytes = segment_bytes
        points = [(0, 0), *switch_points(history_file), (timeline, 0)]
        self._starts = {number: start for (_, start), (number, _) in pairwise(points)}
        self._ends = dict(points[1:-1])

    def source(self, timeline: int) -> str:
        """Empty if the timeline is not part of this history."""
        return f"{timeline}@{self._starts[timeline]:X}" if timeline in self._starts else ""

    def is_inherited(self, name: str) -> bool:
        return timeline_of(name) in self._ends

    def number(self, name: str) -> int:
        return (int(name[8:16], 16) << 32) // self.segment_bytes + int(name[16:24], 16)

    def name(self, timeline: int, number: int) -> str:
        high, low = divmod(number, (1 << 32) // self.segment_bytes)
        return f"{timeline:08X}{high:08X}{low:08X}"

    def files(self, names: Iterable[str]) -> History:
        """Leaves out those of other histories."""
        ranges: dict[str, list[tuple[int, int]]] = {}
        for name in names:
            if source := self.source(timeline_of(name)):
                number = self.number(name) if SEGMENT.fullmatch(name) else 0
                key = source if number else f"{source} {name}"
                ranges.setdefault(key, []).append((number, number))
        return History() | History(ranges)

    def includes(self, files: History, name: str) -> bool:
        wanted = self.files([name])
        return bool(wanted) and files.contains(wanted)

    def unconfirmed(self, archived: History) -> set[str]:
        """The files of earlier timelines that a recovery needs, and that `archived` lacks. The
        timelines before the first that `archived_by` has seen do not count: nothing is known about
        them. That method includes the number 0, which no segment has."""
        found, covered = set(), False
        for timeline, end in self._ends.items():
            source, history = self.source(timeline), f"{timeline:08X}.history"
            covered = covered or archived.contains(History({source: [(0, 0)]}))
            if not covered:
                continue
            if timeline > 1 and not self.includes(archived, history):
                found.add(history)
            # The segment in which a timeline ends is archived as the first of the next.
            span = (self._starts[timeline] // self.segment_bytes, end // self.segment_bytes - 1)
            for first, last in (History({source: [span]}) - archived).ranges.get(source, ()):
                found |= {self.name(timeline, number) for number in range(first, last + 1)}
        return found

    def replacement(self, name: str) -> str:
        """For a segment with WAL from after the end of its timeline: the segment in which the
        history leaves that timeline. Empty for any other file."""
        end = self._ends.get(timeline_of(name))
        if end is None or not SEGMENT.fullmatch(name):
            return ""
        number = end // self.segment_bytes
        begun = [one for one, at in self._starts.items() if at // self.segment_bytes <= number]
        return self.name(max(begun), number) if self.number(name) >= number else ""

    def is_superseded(self, name: str) -> bool:
        """Whether this is a segment that no recovery along this history reads. One of a later
        timeline is not, because the server may have been promoted since."""
        if not SEGMENT.fullmatch(name) or timeline_of(name) >= self.current:
            return False
        return not self.is_inherited(name) or bool(self.replacement(name))

    def precedes_shutdown(self, name: str) -> bool:
        """Whether this is the last segment of a primary that was shut down cleanly."""
        number, offset = divmod(self._ends.get(timeline_of(name), 0), self.segment_bytes)
        return offset < SHUTDOWN_BYTES and name == self.name(timeline_of(name), max(number - 1, 0))

    def waiting(self, listing: Listing) -> set[str]:
        """The segments of a primary's own timeline that it has not archived, or not yet written.
        Those before the first mark are from a time without archiving."""
        own = {name for name in listing.files if timeline_of(name) == self.current}
        segments, marked = set(filter(SEGMENT.fullmatch, own)), own & (listing.ready | listing.done)
        if not marked:
            return set()
        first = min(marked)  # The history file sorts before the segments.
        return {name for name in segments - listing.done if name >= first}

    def archived_by(self, listing: Listing, writing: int = 0) -> History:
        """What a primary has archived of its own timeline. `writing`: the number of the segment
        that it writes to, from before the listing; 0 if it is stopped."""
        marked = filter(SEGMENT.fullmatch, listing.ready | listing.done)
        numbers = [self.number(name) for name in marked if timeline_of(name) == self.current]
        last = max([writing - 1, *numbers])
        written = History({self.source(self.current): [(0, last)]} if last >= 0 else {})
        history = {f"{self.current:08X}.history"} & (listing.files - listing.ready)
        return (written - self.files(self.waiting(listing))) | self.files(history)
