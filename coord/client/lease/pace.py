"""How much less a member sends while its node or its process is overloaded. Does no I/O.

It only delays heartbeats, so no rule of the lease depends on it.
"""

from coord.interfaces import MemberMs


class Pace:
    def __init__(self) -> None:
        self.overloaded = False
        self.awaits_answer = False
        """No answer has come since the last heartbeat. One to an earlier heartbeat counts, because
        the last may have gone to a node that has failed."""
        self.renewed_at = MemberMs(0)
        self.rests_until = MemberMs(0)
        """The member sends nothing before this. Its session usually expires meanwhile, and the next
        one waits until there is room for it."""
        self._sent_ms: MemberMs | None = None
        """When the oldest unanswered heartbeat was sent, if that was in overload."""
        self._answer_ms = 0
        """How long the last answer took, if that was in overload."""

    def sent(self, now: MemberMs) -> None:
        self.rests_until = MemberMs(0)
        if not self.awaits_answer:
            self.awaits_answer = True
            self._sent_ms = now if self.overloaded else None

    def answered(self, now: MemberMs, sent_ms: MemberMs) -> None:
        self.awaits_answer, self.renewed_at = False, sent_ms
        self._answer_ms = 0 if self._sent_ms is None else now - self._sent_ms
        self._sent_ms = None

    def primary_interval_ms(self, session: bytes, usable_ms: int) -> int:
        """`usable_ms` is the part of the lease before the work is stopped.

        If all primaries were treated alike, all would lose their leases together. So each has its
        own place in a range of intervals, by its random session id, and late answers widen that.
        Even the longest leaves time for an answer that is a little later than the last.
        """
        least_ms, most_ms = usable_ms * 5 // 12, usable_ms * 9 // 10 - self._answer_ms
        range_ms = usable_ms // 6 + 4 * max(0, self._answer_ms - usable_ms // 15)
        return max(least_ms, min(most_ms, least_ms + range_ms * sum(session[-1:]) // 255))

    def rest_if_too_late(self, now: MemberMs, lease_ms: int, *, was_primary: bool) -> bool:
        """For a member whose lease has ended. Returns whether a rest begins."""
        patience_ms = 0 if was_primary else lease_ms // 3  # It may have had no lease yet.
        if not self.overloaded or self._sent_ms is None or now < self._sent_ms + patience_ms:
            return False
        self.rests_until, self._sent_ms = now + 2 * lease_ms, None
        self.awaits_answer = False
        return True
