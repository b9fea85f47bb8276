"""Quorum commit: a commit waits for any `count` of the standbys. No I/O.

The coordinator's record says how many promotable standbys may lack an acknowledged commit: the
*slack*. A successor compares one member more than that, and so finds every commit. To keep the
record true, every change of the standbys or the count has these steps:

    1. Record the old and the new standbys together, with the lower of the two counts.
    2. Give the server the new standbys and count.
    3. Once that many of them have all earlier commits, record only them, with the new count.

The first record is true of both lists, and of any mix of them among the server's WAL senders.
"""

from collections.abc import Collection, Mapping, Set
from dataclasses import dataclass

from coord.agent.databases.postgres.synchronous.sync_standbys import (
    RECONNECT_MS,
    SETTLE_MS,
    SetPromotable,
    Step,
    SyncStandbys,
    WaitFor,
)
from coord.agent.databases.settings import SynchronousMode
from coord.interfaces import NodeMs
from coord.system.timeouts import scaled


@dataclass
class QuorumStandbys(SyncStandbys):
    count: int = 1
    """`synchronous_quorum`. Commits wait for fewer while fewer standbys are available."""
    _applied_ms: NodeMs | None = None
    """Since when the server has had the wanted list, with no WAL sender outside it. A change of the
    list, or a commit that may have bypassed it, resets this and `_target` to None."""
    _target: int | None = None
    """The primary's position SETTLE_MS after `_applied_ms`. Commits before it may have waited for
    another list, so step 3 waits until enough standbys have reached it."""

    @property
    def _holders(self) -> int:
        """At least this many promotable standbys have each acknowledged commit."""
        return len(self.promotable[1:]) - self.slack

    def _record(self, standbys: Collection[str], holders: int) -> SetPromotable:
        if holders < 1:
            return SetPromotable((self.me,))
        return SetPromotable((self.me, *sorted(standbys)), len(standbys) - holders)

    def inherit(
        self,
        now: NodeMs,
        promotable: tuple[str, ...],
        slack: int = 0,
        complete: Set[str] = frozenset(),
    ) -> tuple[str, ...]:
        others = super().inherit(now, promotable)[1:]
        holders = max(len(others) - slack, len(complete & set(others)))
        record = self._record(others, min(holders, self.count))
        self.slack = record.slack
        return record.members

    def begin(self, promotable: tuple[str, ...], *, runs: bool = False) -> None:
        super().begin(promotable, runs=runs)
        self.awaited = tuple(sorted(self._seen_ms))
        self.awaited_slack = max(0, len(self.awaited) - self.count)

    def observe(self, awaited: Set[str], slack: int) -> None:
        if max(0, len(awaited & set(self.promotable[1:])) - slack) < self._holders:
            self.bypassed(self.promotable)

    def bypassed(self, members: Collection[str]) -> None:
        if members:
            self._bypassed.update(self.promotable[1:])
            self._applied_ms = self._target = None

    def must_pause(self, senders: Set[str], count: int, new: WaitFor) -> bool:
        """Nothing else shows that each sender has loaded a higher count."""
        unrecorded = self._holders > 0 and not senders <= set(self.promotable)
        return unrecorded or (bool(senders) and len(new.members) - new.slack > count)

    def _next_synchronous(
        self, now: NodeMs, position: int, streaming: Mapping[str, int], *, frozen: bool
    ) -> Step | None:
        listed = set(self.promotable[1:])
        self._bypassed &= listed
        if self._bypassed:
            return self._record((), 0)
        goal = {one for one, at_ms in self._seen_ms.items() if now - at_ms <= scaled(RECONNECT_MS)}
        count = min(self.count, len(goal))
        if (frozen and listed) or (not goal and self.synchronous_mode == SynchronousMode.STRICT):
            goal, count = listed, self._holders
        recorded = self._record(listed, self._holders)
        if (both := self._record(listed | goal, min(self._holders, count))) != recorded:
            return both
        wanted = WaitFor(tuple(sorted(goal)), len(goal) - count)
        if wanted != WaitFor(self.awaited, self.awaited_slack) or not self.applied:
            self._applied_ms = self._target = None
            return wanted
        if self._applied_ms is None or not self.senders <= goal:
            self._applied_ms, self._target = now, None
        elif self._target is None and now - self._applied_ms >= scaled(SETTLE_MS):
            self._target = position
        if self._target is None or (final := self._record(goal, count)) == recorded:
            return None
        return (
            final if sum(streaming.get(one, -1) >= self._target for one in goal) >= count else None
        )
