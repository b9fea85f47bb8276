"""Which transactions a copy of a database has, in one form for all three databases.

A history maps each source of transactions to ranges of numbers:

    PostgreSQL   "TIMELINE@START"   bytes of the write-ahead log
    MariaDB      "SERVER/DOMAIN"    sequence numbers
    MySQL        "UUID[:TAG]"       transaction numbers
"""

import json
import re
from collections.abc import Mapping
from dataclasses import dataclass, field

from coord.agent.databases.replication import gtids
from coord.agent.databases.replication.timeline import switch_points


@dataclass(frozen=True, slots=True)
class History:
    ranges: Mapping[str, gtids.Spans] = field(default_factory=dict)
    implied: frozenset[str] = frozenset()
    """Sources that precede another one in their MariaDB domain. A server with the later transaction
    has these too, although one that was loaded from a dump does not list them."""

    @classmethod
    def postgres(cls, timeline: int, position: int, history_file: str = "") -> "History":
        """`history_file`: the text of the timeline's .history file. `position` may lie before the
        start of the timeline."""
        ranges, start = {}, 0
        for number, end in [*switch_points(history_file), (timeline, position)]:
            if start < min(end, position):
                ranges[f"{number}@{start:X}"] = [(start + 1, min(end, position))]
            start = end
        return cls(ranges)

    @classmethod
    def mariadb(cls, applied: str, received: str = "") -> "History":
        """`applied`: gtid_binlog_state and gtid_slave_pos, joined by a comma. `received`:
        Gtid_IO_Pos."""
        last: dict[str, int] = {}
        newest = set()
        for text in (applied, received):
            found = [(d, s, int(n)) for d, s, n in re.findall(r"(\d+)-(\d+)-(\d+)", text)]
            for domain, server, number in found:
                source = f"{server}/{domain}"
                last[source] = max(number, last.get(source, 0))
                if number == max(n for d, _, n in found if d == domain):
                    newest.add(source)
        return cls({s: [(1, n)] for s, n in last.items()}, frozenset(last.keys() - newest))

    @classmethod
    def mysql(cls, *gtid_sets: str) -> "History":
        return cls(gtids.spans(",".join(gtid_sets)))

    @classmethod
    def decode(cls, text: str) -> "History":
        """Raises ValueError unless the text is from `encode`."""
        try:
            ranges, implied = json.loads(text)
            parsed = {s: [(int(a), int(b)) for a, b in spans] for s, spans in ranges.items()}
            return cls(parsed, frozenset(implied))
        except (TypeError, AttributeError) as error:
            raise ValueError(f"not a history: {text[:80]}") from error

    def encode(self) -> str:
        return json.dumps([self.ranges, sorted(self.implied)], separators=(",", ":"))

    def __bool__(self) -> bool:
        return bool(self.ranges)

    def __or__(self, other: "History") -> "History":
        ranges, implied = {}, set()
        for source in sorted({*self.ranges, *other.ranges}):
            both = [*self.ranges.get(source, ()), *other.ranges.get(source, ())]
            ranges[source] = gtids.merged(sorted(both))
            if any(
                source in h.implied and h.ranges[source] == ranges[source] for h in (self, other)
            ):
                implied.add(source)
        return History(ranges, frozenset(implied))

    def __sub__(self, other: "History") -> "History":
        """What `other` lacks."""
        ranges = {}
        for source, spans in self.ranges.items():
            rest = spans
            for start, end in other.ranges.get(source, ()):
                cut = [p for a, b in rest for p in ((a, min(b, start - 1)), (max(a, end + 1), b))]
                rest = [(a, b) for a, b in cut if a <= b]
            if rest and source not in self.implied:
                ranges[source] = rest
        return History(ranges)

    def contains(self, other: "History") -> bool:
        return not other - self

    def written_by(self, *writers: str) -> "History":
        """The part from these timelines, MariaDB server ids or MySQL server UUIDs."""
        return History({s: r for s, r in self.ranges.items() if re.split("[@/:]", s)[0] in writers})

    @property
    def timeline(self) -> int:
        """PostgreSQL's newest timeline; 0 for the other databases."""
        return max((int(s.partition("@")[0]) for s in self.ranges if "@" in s), default=0)

    @property
    def progress(self) -> int:
        """Grows with every transaction. Comparable only where neither history has diverged."""
        return sum(
            last - first + 1
            for source, spans in self.ranges.items()
            if "/" not in source
            for first, last in spans
        ) + sum(self._domains().values())

    def _domains(self) -> dict[str, int]:
        last: dict[str, int] = {}
        for source, spans in self.ranges.items():
            if domain := source.partition("/")[2]:
                last[domain] = max(last.get(domain, 0), spans[-1][1])
        return last

    def __str__(self) -> str:
        """In the database's own notation."""
        parts = []
        for source, spans in sorted(self.ranges.items()):
            last = spans[-1][1]
            if "/" in source:
                server, domain = source.split("/")
                parts.append(f"{domain}-{server}-{last}")
            elif "@" not in source:
                parts.append(":".join([source, *(f"{a}-{b}" for a, b in spans)]))
            elif source.startswith(f"{self.timeline}@"):
                parts.append(f"{last >> 32:X}/{last & 0xFFFFFFFF:X} on timeline {self.timeline}")
        return ",".join(parts) or "nothing"
