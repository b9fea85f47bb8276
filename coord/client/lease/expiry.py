"""Warns before a primary's lease runs out, and keeps the facts that explain it afterwards."""

from collections.abc import Callable, Iterable

from coord.client.lease.actions import Demote, WarnAtRisk
from coord.interfaces import MemberMs


def at_risk_from(until_ms: MemberMs, lease_ms: int) -> MemberMs:
    """A lease is at risk in its last third."""
    return until_ms - lease_ms // 3


class ExpiryReports:
    """For the application, the log and the history. `until_ms` is always the end of the lease."""

    def __init__(self) -> None:
        self._warned = False
        """Set by a warning, until a renewal ends the risk."""
        self._ran_out_at: MemberMs | None = None
        """The end of the last lease that ran out with terms, until `take_expiry` has read it."""
        self._unrenewed: dict[int, tuple[int, MemberMs]] = {}
        """Slot -> the last term that was lost for lack of a renewal, and its lease's end."""

    def wake_at(self, until_ms: MemberMs, lease_ms: int) -> MemberMs | None:
        return None if self._warned else at_risk_from(until_ms, lease_ms)

    def due(self, now: MemberMs, until_ms: MemberMs, lease_ms: int) -> list[WarnAtRisk]:
        if self._warned or now < at_risk_from(until_ms, lease_ms):
            return []
        self._warned = True
        return [WarnAtRisk(until_ms - now)]

    def renewed(self, now: MemberMs, until_ms: MemberMs, lease_ms: int) -> None:
        self._warned = self._warned and now >= at_risk_from(until_ms, lease_ms)

    def renewed_by_thread(self) -> None:
        """That may be long ago, so a risk that exists now is a new one."""
        self._warned = False

    def ran_out(self, until_ms: MemberMs) -> None:
        self._ran_out_at = until_ms

    def demoted(
        self,
        now: MemberMs,
        demotions: Iterable[Demote],
        until_ms: MemberMs,
        lease_ms: int,
        stop_margin_ms: Callable[[], int],
    ) -> None:
        """A term counts as unrenewed if its lease is over, or so short that work has to stop."""
        left_ms = until_ms - now
        # Margins are at most half of the lease, and costly to read: each slot can have one.
        if left_ms <= 0 or (left_ms <= lease_ms // 2 and left_ms <= stop_margin_ms()):
            self._unrenewed.update((one.slot, (one.term, until_ms)) for one in demotions)

    def take_expiry(self) -> MemberMs | None:
        """The end of a lease with which terms were lost since the last call."""
        ended_ms, self._ran_out_at = self._ran_out_at, None
        return ended_ms

    def unrenewed_ms(self, now: MemberMs, slot: int, term: int, *, valid_ms: int) -> int:
        """For `Released.unrenewed_for`, if a renewal lasts `valid_ms`. 0 if the term was given up
        for another reason."""
        lost, until_ms = self._unrenewed.get(slot, (0, now))
        return now - until_ms + valid_ms if lost == term else 0
