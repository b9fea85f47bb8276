"""Repeats a member's Released messages. They have no reply, so only later roles confirm them."""

from collections.abc import Mapping
from itertools import islice

from coord.client.lease.actions import SendReleased
from coord.interfaces import MemberMs

REPEATED_MAX = 1_000
"""Maximum releases resent with a heartbeat while no node replies. Resending all slots of the
largest group would starve the other members in the same event loop."""


class PendingReleases:
    """The current session's releases that the roles do not show yet. Their work has stopped."""

    def __init__(self) -> None:
        self._by_slot: dict[int, SendReleased] = {}
        self._repeat_at: MemberMs | None = MemberMs(0)
        """The first heartbeat from this time on repeats them. None after the lease has run out:
        the next acknowledgement then sets it to one lease later."""

    def __bool__(self) -> bool:
        return bool(self._by_slot)

    def term(self, slot: int) -> int | None:
        release = self._by_slot.get(slot)
        return None if release is None else release.term

    def add(self, release: SendReleased) -> None:
        self._by_slot[release.slot] = release

    def follow_roles(self, owned: Mapping[int, int]) -> None:
        """A term that is no longer listed has been released."""
        self._by_slot = {
            slot: release
            for slot, release in self._by_slot.items()
            if owned.get(slot) == release.term
        }

    def end_session(self) -> None:
        self._by_slot = {}

    def stream_lost(self, now: MemberMs) -> None:
        self._repeat_at = now

    def lease_ran_out(self) -> None:
        """After an outage, the nodes need time to catch up with the releases of all members."""
        self._repeat_at = None

    def acked(self, now: MemberMs, lease_ms: int) -> None:
        if self._repeat_at is None:
            self._repeat_at = now + lease_ms

    def repeat(
        self, now: MemberMs, next_heartbeat_at: MemberMs, lease_ms: int, *, has_lease: bool
    ) -> list[SendReleased]:
        """Those to send with a heartbeat: all of them once per interval, or without a valid lease,
        REPEATED_MAX of them once per lease."""
        if self._repeat_at is None or now < self._repeat_at:
            return []
        if has_lease or not self._by_slot:
            self._repeat_at = next_heartbeat_at
            return list(self._by_slot.values())
        self._repeat_at = now + lease_ms
        return list(islice(self._by_slot.values(), REPEATED_MAX))
