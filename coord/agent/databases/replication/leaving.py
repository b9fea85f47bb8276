"""How a primary learns that a standby is about to restart, so that no commit waits for it then."""

from dataclasses import dataclass


@dataclass(slots=True)
class LeavingStandby:
    needs_standby: bool = False
    """Commits wait for the last standby even while it is down."""
    member: str = ""
    """The standby that a rolling restart has withdrawn, or empty. The agent announces it."""
    released: str = ""
    """Set to `member` by the primary, once it has done all that it can to commit without it."""

    def announce(self, member: str) -> None:
        if member != self.member:
            self.member, self.released = member, ""
