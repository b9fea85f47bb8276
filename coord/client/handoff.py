"""A session that outlives its process: the next one on the same host goes on with it.

Authority is the session's, not the process's, and both processes read the same clocks. So whoever
keeps this record, and knows that the last process has ended, may let another one go on under the
same term. The rules of `session.py` hold across the change:

- The lease goes on as it was: nothing is won by a new beginning.
- Sequences never repeat: each process counts in an era of its own.
- What was given up stays given up. So a session is left to others only while nothing of it is being
  given up: amid a hand-over the record is None.
"""

from collections.abc import Callable
from dataclasses import asdict, dataclass
from typing import Any, Self, TypeAlias

from coord.client.session import Action, Authority, LeaseTracker, Promote

Pairs: TypeAlias = tuple[tuple[int, int], ...]
ERA = 1 << 32
"""Heartbeats of one process: 400 years of them at ten a second."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SessionHandoff:
    """What one process must know to go on with another's session. Pairs are (slot, term)."""

    session: str
    """In hex."""
    lease_ms: int
    heartbeat_ms: int
    drift_ppm: int
    era: int
    index: int
    terms: Pairs
    unconfirmed: Pairs
    highest: Pairs
    given_up: Pairs

    def to_json(self) -> dict[str, Any]:
        """For JSON."""
        return asdict(self)

    @classmethod
    def from_json(cls, told: dict[str, Any]) -> Self:
        """From what `told` gave."""
        pairs = {
            name: tuple((int(slot), int(term)) for slot, term in value)
            for name, value in told.items()
            if isinstance(value, list | tuple)
        }
        return cls(**(told | pairs))


class HandoffTracker(LeaseTracker):
    """A lease keeper that leaves its session to another process, and may have got it from one."""

    def __init__(
        self,
        leave: Callable[[SessionHandoff | None], object],
        inherited: SessionHandoff | None = None,
        until_ms: int = 0,
    ) -> None:
        """`leave` is called with each new state BEFORE anything is done or said because of it; None
        while nobody may go on with the session. `until_ms`: when the inherited lease ends, on this
        member's clock."""
        super().__init__()
        self._leave = leave
        self._left: SessionHandoff | None = None
        self._inherited = inherited
        self._until_ms = until_ms
        self._era = 0

    def inherit(self, now: int) -> list[Action]:
        """Goes on with the session, if there is one.

        Not with one whose lease has ended while it had terms: nobody can say here that their work
        has ended, too. Unrenewed, it runs out for the coordinator as well, and another one follows.
        """
        legacy, self._inherited = self._inherited, None
        if legacy is None or (legacy.terms and now >= self._until_ms):
            return []
        self.session = bytes.fromhex(legacy.session)
        self.lease_ms, self.heartbeat_ms = legacy.lease_ms, legacy.heartbeat_ms
        self._drift_ppm, self._index = legacy.drift_ppm, legacy.index
        self._era = legacy.era + 1
        self._sequence = self._era * ERA
        self._highest, self._given_up = dict(legacy.highest), dict(legacy.given_up)
        self._beat_at = now
        if legacy.terms:
            self._deadline = self._until_ms
            self._terms.update(legacy.terms)
            self._unconfirmed.update(legacy.unconfirmed)
            self.authority = Authority(self._until_ms, self._terms)
        promotions: list[Action] = [Promote(slot, term) for slot, term in legacy.terms]
        return promotions + self._due(now)

    def _due(self, now: int) -> list[Action]:
        # Every event ends here, and what it returns is done afterwards.
        actions = super()._due(now)
        left = self._legacy()
        if left != self._left:
            self._left = left
            self._leave(left)
        return actions

    def _legacy(self) -> SessionHandoff | None:
        parting = self.stopping or self._releases or self._leaving or self._closing
        if self.session is None or parting:
            return None
        return SessionHandoff(
            session=self.session.hex(),
            lease_ms=self.lease_ms,
            heartbeat_ms=self.heartbeat_ms,
            drift_ppm=self._drift_ppm,
            era=self._era,
            index=self._index,
            terms=tuple(self.authority.terms.items()),
            unconfirmed=tuple(self._unconfirmed.items()),
            highest=tuple(self._highest.items()),
            given_up=tuple(self._given_up.items()),
        )
