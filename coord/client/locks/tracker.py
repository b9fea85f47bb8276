"""Decides, without I/O, whether a block that has lost its term may run on.

The term stays lost, as for any member. But if the session has survived, the nodes still count the
slot as owned, and each renewal keeps others out. The release timeout then counts from the end of
the renewed lease.
"""

from collections.abc import Mapping
from typing import Any

from coord.client.lease.actions import Action
from coord.client.lease.tracker import LeaseTracker
from coord.interfaces import MemberMs

OUTAGE_CAUSES = ("expired", "restored", "ended", "unknown")
"""Of a session's end. A node gives the last two if it cannot tell the cause."""


class LockTracker(LeaseTracker):
    def __init__(self) -> None:
        super().__init__()
        self._granted: tuple[bytes | None, int, int] = (None, 0, 0)
        """The session, slot and term of the latest promotion."""
        self._unused_ms = MemberMs(0)
        self._revoked_ms: MemberMs | None = None
        """Once the nodes want the slot back, the final result of `stop_counts_from`."""

    @property
    def may_keep_slot(self) -> bool:
        return self._revoked_ms is None

    def stop_counts_from(self) -> MemberMs:
        if (revoked_ms := self._revoked_ms) is not None:
            return revoked_ms
        return max(self.authority.until_ms, self._unused_ms)

    def note_unused(self, until_ms: MemberMs) -> None:
        """The session has ended, but nobody else had the slot at that time."""
        self._unused_ms = until_ms

    def roles(
        self,
        now: MemberMs,
        session: bytes,
        index: int,
        owned: Mapping[int, int],
        *more: Any,
        **keywords: Any,
    ) -> list[Action]:
        own, slot, term = self._granted
        if session == own == self.session and index >= self._index and owned.get(slot, 0) != term:
            self._revoke(now)
        return super().roles(now, session, index, owned, *more, **keywords)

    def release_requested(
        self, now: MemberMs, session: bytes, slot: int, term: int, timeout_ms: int, reason: str
    ) -> list[Action]:
        if (session, slot, term) == self._granted:
            self._revoke(now)
        return super().release_requested(now, session, slot, term, timeout_ms, reason)

    def closed(self, now: MemberMs, session: bytes, cause: str, reason: str) -> list[Action]:
        """No outage ends a session before its lease."""
        is_early = now < self.authority.until_ms and cause != "expired"
        if session == self._granted[0] and (is_early or cause not in OUTAGE_CAUSES):
            self._revoke(now)
        return super().closed(now, session, cause, reason)

    def _revoke(self, now: MemberMs) -> None:
        self._revoked_ms = min(now, self.stop_counts_from())

    def _begin(self, terms: Mapping[int, int]) -> None:
        super()._begin(terms)
        for slot, term in terms.items():
            self._granted, self._revoked_ms = (self.session, slot, term), None
