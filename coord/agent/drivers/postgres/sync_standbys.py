"""Which standbys a commit waits for, and which may follow the primary.

The rule: whoever may follow has every commit that was ever acknowledged. So a standby is named as
an heir (`Group.heirs`, kept by a majority) only while every commit waits for it; the two lists
change in this order only:

    a standby caught up:   commits wait for it, THEN it becomes an heir
    a standby was lost:    it is an heir no more, THEN commits no longer wait for it

Whatever is interrupted between leaves a commit waiting for too many, never for too few. Asking the
standbys at the time of a failover how far each one is would be simpler, and wrong: the one that has
the last commit may be the one that does not answer.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final, TypeAlias

from coord.agent.drivers.database import Copies

PATIENCE_MS: Final = 1000
"""A standby may be away for so long, to follow a new primary or to connect again."""
STILL_MS: Final = 1000
"""A connected standby may have nothing new on its disk for so long while there is something. One
whose network was cut without a word would else keep its primary's commits waiting until TCP or
PostgreSQL give up, 10 s later."""
LEFT_BEHIND_MS: Final = 30_000
"""Where commits wait for nobody, a standby that was away for longer may not follow: it would take
the database back to when it left."""
SETTLE_MS: Final = 500
"""Until all of a server's processes have read their configuration again."""


@dataclass(frozen=True, slots=True)
class NameHeirs:
    """Have a majority keep that only these may follow."""

    heirs: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class WaitFor:
    """Commits shall wait for these standbys. None: they wait for nobody; STRICT: until there is
    one."""

    members: tuple[str, ...]


Step: TypeAlias = NameHeirs | WaitFor


@dataclass(slots=True)
class Ledger:
    """The two lists of one primary. Times in ms.

    Each step that `next` returns is `tried`, carried out, and `done`. One that failed between may
    have been carried out all the same, or may yet be, so it is done again before anything else.
    """

    me: str
    copies: Copies
    heirs: tuple[str, ...] = ()
    """As a majority has them; this member first."""
    awaited: tuple[str, ...] = ()
    """As the server has them."""
    _naming: NameHeirs | None = None
    """Maybe the majority has these heirs already, maybe `heirs`."""
    _told: bool = True
    """The server has `awaited` for sure."""
    _seen_ms: dict[str, int] = field(default_factory=dict)
    _stood: dict[str, tuple[int, int]] = field(default_factory=dict)
    """Connected standby -> where it is, and when it last had moved or had everything."""
    _marks: dict[str, tuple[int, int]] = field(default_factory=dict)
    """Standby -> since when commits wait for it, and from which position on; -1: not known yet."""

    def inherit(self, now: int, heirs: tuple[str, ...]) -> tuple[str, ...]:
        """Takes over from the owner that named these heirs, and returns the new ones. The old owner
        is none of them: it misses whatever comes now."""
        # One that an operator chose although it was no heir lacks what the heirs have: they must be
        # taken back to where it is first.
        known = heirs if self.me in heirs else ()
        others = tuple(heir for heir in known if heir not in (self.me, heirs[0]))
        self._seen_ms = dict.fromkeys(others, now)
        return (self.me, *others)

    def begin(self, heirs: tuple[str, ...], *, runs: bool = False) -> None:
        """The heirs that were inherited have been named: from the first commit on, they count.
        `runs`: the server takes commits already. They wait for all heirs, and maybe for others."""
        self.heirs = heirs
        self.awaited = () if self.copies == Copies.OFF else heirs[1:]
        self._naming, self._told = None, not runs

    def tried(self, step: Step) -> None:
        if isinstance(step, NameHeirs):
            self._naming = step
        else:
            self._told = False

    def done(self, step: Step) -> None:
        if isinstance(step, NameHeirs):
            self.heirs, self._naming = step.heirs, None
        else:
            self.awaited, self._told = step.members, True

    def next(self, now: int, position: int, streaming: Mapping[str, int]) -> Step | None:
        """The one thing that comes next. `streaming`: standbys that are connected and have caught
        up, with what is on their disks; `position`: what is on the primary's."""
        streaming = self._moving(now, position, streaming)
        self._seen_ms.update(dict.fromkeys(streaming, now))
        if self._naming is not None:
            return self._naming
        if self.copies == Copies.OFF:
            return self._next_without_waiting(now)
        others = tuple(heir for heir in self.heirs if heir != self.me)
        if not self.heirs:
            return NameHeirs((self.me,))
        lost = [one for one in others if now - self._seen_ms.get(one, 0) > PATIENCE_MS]
        left = tuple(heir for heir in others if heir not in lost)
        if lost and (left or self.copies == Copies.ON):
            return NameHeirs((self.me, *left))
        joining = tuple(one for one in self.awaited if one not in others and one in streaming)
        wanted = tuple(sorted({*others, *streaming}))
        if set(wanted) != set(self.awaited) or not self._told:
            self._marks = {
                one: self._marks.get(one, (now, -1)) for one in wanted if one not in others
            }
            return WaitFor(wanted)
        return self._admit(now, position, streaming, joining)

    def _moving(self, now: int, position: int, streaming: Mapping[str, int]) -> dict[str, int]:
        """Those that do not stand still behind the primary."""
        stood = self._stood
        self._stood = {
            one: stood[one] if one in stood and stood[one][0] == at < position else (at, now)
            for one, at in streaming.items()
        }
        return {one: at for one, at in streaming.items() if now - self._stood[one][1] <= STILL_MS}

    def _next_without_waiting(self, now: int) -> Step | None:
        near = (one for one, at_ms in self._seen_ms.items() if now - at_ms <= LEFT_BEHIND_MS)
        heirs = (self.me, *sorted(near))
        if set(heirs) != set(self.heirs):
            return NameHeirs(heirs)
        return WaitFor(()) if self.awaited or not self._told else None

    def _admit(
        self, now: int, position: int, streaming: Mapping[str, int], joining: tuple[str, ...]
    ) -> NameHeirs | None:
        """A standby is an heir once it has all that was committed before commits waited for it."""
        for one in joining:
            since_ms, mark = self._marks.get(one, (now, -1))
            if mark < 0 and now - since_ms >= SETTLE_MS:
                mark = position
            self._marks[one] = (since_ms, mark)
            if 0 <= mark <= streaming[one]:
                del self._marks[one]
                return NameHeirs((*self.heirs, one))
        return None
