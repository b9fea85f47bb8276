"""Linearizable reads without a log entry, as in section 6.4 of the Raft dissertation.

A node that considers itself the leader may already be deposed. So it sends its followers an append
after the read has arrived. If a majority accepts that, no later leader had committed anything when
the read began, and this leader's log has every entry that the read must reflect. The node that
serves the read then waits until it has applied that log.
"""

from collections import deque
from collections.abc import Iterable

from coord.core.ids import LogIndex
from coord.engine.interface import Engine, LeadershipCheck
from coord.node.leader.proposer import Origin

READ_BIT = 1 << 59
"""Set in the token of a read barrier that needs no entry, and in no other token. A leader that is
not active yet commits an entry all the same."""
CHECKS_MAX = 10_000
"""Beyond this many, the oldest check is dropped, and its reads are sent again."""

Tokens = dict[Origin, list[int]]


class Reads:
    """The reads for which one leadership has yet to be confirmed."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self.new: Tokens = {}
        """Those that arrived since the last `check`."""
        self._checks: deque[tuple[LeadershipCheck, Tokens]] = deque(maxlen=CHECKS_MAX)
        """Oldest first. None is confirmed before the earlier ones."""

    def add(self, origin: Origin, tokens: Iterable[int]) -> None:
        for token in tokens:
            self.new.setdefault(origin, []).append(token)

    def check(self) -> None:
        """Begins one check for all new reads. Call it before the engine's step."""
        if self.new:
            self._checks.append((self._engine.check_leadership(), self.new))
            self.new = {}

    def _confirmed_index(self) -> LogIndex | None:
        return self._engine.confirmed_index(self._checks[0][0]) if self._checks else None

    @property
    def has_confirmed(self) -> bool:
        return self._confirmed_index() is not None

    def take_confirmed(self) -> list[tuple[Origin, list[int], LogIndex]]:
        """Each with the index that its node must apply first."""
        confirmed: list[tuple[Origin, list[int], LogIndex]] = []
        while (index := self._confirmed_index()) is not None:
            confirmed += [(*reads, index) for reads in self._checks.popleft()[1].items()]
        return confirmed
