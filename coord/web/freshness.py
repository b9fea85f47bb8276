"""How much this node's word is worth right now."""

from dataclasses import dataclass

from coord.engine.port import majority
from coord.node.port import Coordinator

BEHIND_ENTRIES = 200
"""A node this far behind says so. Renewals make up to 40 entries a second, so that is at least five
seconds; a healthy node is behind by a few."""

NEVER = -1


@dataclass(frozen=True, slots=True, kw_only=True)
class Standing:
    quorum: bool
    """Recent contact to a majority."""
    cut_off_ms: int
    """Since when fewer than a majority were heard; 0 with contact; -1: ever since the start."""
    behind: int
    """Log entries that others have applied and this node has not."""
    draining: bool

    @property
    def trouble(self) -> str:
        """Why nobody should rely on this node now, in one sentence; empty: nothing."""
        if not self.quorum:
            return f"no contact to a majority of the nodes{_since(self.cut_off_ms)}"
        if self.behind > BEHIND_ENTRIES:
            return f"catching up: {self.behind} log entries behind"
        return ""


def standing_of(coordinator: Coordinator) -> Standing:
    status = coordinator.status()
    applied = coordinator.header().applied_index
    newest = max([status.commit_index, *(node.applied_index for node in coordinator.nodes())])
    return Standing(
        quorum=status.quorum,
        cut_off_ms=0 if status.quorum else _cut_off_ms(coordinator),
        behind=max(0, newest - applied),
        draining=coordinator.draining,
    )


def _cut_off_ms(coordinator: Coordinator) -> int:
    """When the last other node fell silent that this one needs for a majority."""
    silent_ms = coordinator.nodes_silent_ms()
    others = sorted((ms == NEVER, ms) for name, ms in silent_ms.items() if name != coordinator.name)
    needed = majority(tuple(silent_ms)) - 1
    return others[needed - 1][1] if 0 < needed <= len(others) else 0


def _since(cut_off_ms: int) -> str:
    if cut_off_ms == NEVER:
        return " since it started"
    return f" for {cut_off_ms / 1000:.1f} s" if cut_off_ms else ""
