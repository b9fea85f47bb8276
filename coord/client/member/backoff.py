"""Spaces out a member's failed promotions, and reports them so that another member is chosen."""

from coord.api.v1 import member_pb2
from coord.client.records import HEALTH

FIRST_MS, MAX_MS = 500, 10_000
"""The wait after a failure. It doubles with each further one."""
REMEMBERED_MS = 60_000
"""A failure affects the next wait and the member's health for this long."""
TRIAL_MS = 2_000
"""In a group with several slots, a new attempt must last this long before the member is healthy
again. Otherwise each attempt would make the coordinator rebalance the other slots."""


class PromotionBackoff:
    """Does no I/O. Times are in ms on the member's clock."""

    def __init__(self) -> None:
        self._wait_ms = 0
        self._until_ms = 0
        self._reset_at_ms = 0
        self._reason = ""
        self._unhealthy_until_ms: dict[int, int] = {}
        """By slot."""

    def failed(self, now: int, slot: int, reason: str, *, unhealthy: bool = True) -> int:
        """Returns the time until the next attempt. Failures during a wait do not extend it, because
        many slots may fail together. Unless `unhealthy`, the member's health is not affected."""
        if now >= self._until_ms:
            repeated = now < self._reset_at_ms
            self._wait_ms = min(2 * self._wait_ms, MAX_MS) if repeated else FIRST_MS
            self._until_ms = now + self._wait_ms
        self._reset_at_ms = now + REMEMBERED_MS
        if unhealthy:
            self._unhealthy_until_ms[slot] = self._reset_at_ms
        self._reason = reason
        return self._until_ms - now

    def promoted(self, now: int, slot: int, *, owned: int) -> None:
        if slot in self._unhealthy_until_ms:
            self._unhealthy_until_ms[slot] = now + (TRIAL_MS if owned > 1 else 0)

    def adjust_health(self, now: int, heartbeat: member_pb2.Beat, *, owned: int) -> None:
        """Reports "failed" during the wait, so that the member is granted nothing. Then reports
        "degraded", so that two failing members do not pass the slot between them while a third is
        healthy.

        Either makes the coordinator move the member's `owned` slots to healthy members. So a member
        that has some reports only "degraded", and only from the second failure on.
        """
        if now >= self._reset_at_ms or heartbeat.health == HEALTH["failed"]:
            return
        until_ms = max(self._unhealthy_until_ms.values(), default=0)
        if now >= until_ms or (owned and self._wait_ms == FIRST_MS):
            return
        heartbeat.health = HEALTH["failed" if now < self._until_ms and not owned else "degraded"]
        heartbeat.detail = self._reason
