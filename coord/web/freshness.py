"""Measures how current this node's copy of the cluster state is."""

from dataclasses import dataclass

from coord.engine.port import majority
from coord.node.port import Coordinator

BEHIND_ENTRIES = 200
"""A node further behind is stale. Renewals add up to 40 entries per second, so this is at least
five seconds; a healthy node is only a few entries behind."""

NEVER = -1


@dataclass(frozen=True, slots=True, kw_only=True)
class Freshness:
    quorum: bool
    """Whether the node has had recent contact with a majority."""
    cut_off_ms: int
    """Time since the quorum was lost; 0 with a quorum; NEVER if it has had none since startup."""
    behind: int
    """Log entries that others have applied and this node has not."""
    draining: bool

    @property
    def stale_reason(self) -> str:
        """Why this node's state is stale, or "" if it is current."""
        if not self.quorum:
            return f"no contact with a majority of the nodes{_format_since(self.cut_off_ms)}"
        if self.behind > BEHIND_ENTRIES:
            return f"catching up: {self.behind} log entries behind"
        return ""


def measure_freshness(coordinator: Coordinator) -> Freshness:
    status = coordinator.status()
    applied = coordinator.header().applied_index
    newest = max([status.commit_index, *(node.applied_index for node in coordinator.nodes())])
    return Freshness(
        quorum=status.quorum,
        cut_off_ms=0 if status.quorum else _cut_off_ms(coordinator),
        behind=max(0, newest - applied),
        draining=coordinator.draining,
    )


def _cut_off_ms(coordinator: Coordinator) -> int:
    """Return how long the last peer needed for a majority has been silent."""
    silent_ms = coordinator.nodes_silent_ms()
    others = sorted((ms == NEVER, ms) for name, ms in silent_ms.items() if name != coordinator.name)
    needed = majority(tuple(silent_ms)) - 1
    return others[needed - 1][1] if 0 < needed <= len(others) else 0


def _format_since(cut_off_ms: int) -> str:
    if cut_off_ms == NEVER:
        return " since it started"
    return f" for {cut_off_ms / 1000:.1f} s" if cut_off_ms else ""
