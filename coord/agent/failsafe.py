"""What the agent knows about a member's group in failsafe mode while no node answers."""

from collections.abc import Mapping
from typing import Any

from coord.client.failsafe.tracker import FailsafeView
from coord.client.lease.tracker import LeaseTracker
from coord.client.records import Primary
from coord.interfaces import Clock

PRIMARY_KEYS = ("member", "address", "term", "slot")
"""An agent of 0.7.0 refuses any other."""


class FailsafeState:
    """Reads the member's lease, and keeps the coordinator's last statements for the next agent.
    A database's driver reads it from another thread."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self.tracker = LeaseTracker()
        self.primary: Primary | None = None
        self.promotable: tuple[str, ...] | None = None
        """A database group's promotable members. None: never read."""
        self._inherited_view: FailsafeView | None = None

    @property
    def enabled(self) -> bool:
        """Whether the group is in failsafe mode."""
        return self.tracker.failsafe.view is not None

    @property
    def inherited(self) -> bool:
        """Whether it is, and no node has sent the group's roles to this agent yet."""
        return self.enabled and self.tracker.failsafe.view is self._inherited_view

    @property
    def offline(self) -> bool:
        """Whether it is, and no heartbeat has been acknowledged for a lease."""
        tracker, now = self.tracker, self._clock.member_ms()
        return self.enabled and (tracker.in_failsafe(now) or now >= tracker.authority.until_ms)

    @property
    def promised(self) -> bool:
        """Whether `primary` has this member's promise, which shows that its term still runs."""
        primary, term = self.primary, self.tracker.failsafe.promised_term()
        return primary is not None and term == primary.term

    def status_fields(self) -> dict[str, object]:
        """For `coord-agent status`."""
        if not self.enabled:
            return {"failsafe": None, "failsafe_port": None}
        if not self.offline:
            state = "on"
        elif self.promised or self.tracker.in_failsafe(self._clock.member_ms()):
            state = "active"
        else:
            state = "offline"
        listener = self.tracker.failsafe.listener
        port = listener.address if listener else "not open; see the agent's log"
        return {"failsafe": state, "failsafe_port": port}

    def to_json(self) -> dict[str, Any]:
        """Agents of different releases exchange these keys."""
        primary = self.primary and {key: getattr(self.primary, key) for key in PRIMARY_KEYS}
        return {"primary": primary, "promotable": self.promotable}

    def restore(self, saved: Mapping[str, Any], view: FailsafeView) -> None:
        """`view` is that of the inherited session."""
        self._inherited_view = view
        self.primary = saved["primary"] and Primary(**saved["primary"])
        self.promotable = None if saved["promotable"] is None else tuple(saved["promotable"])
