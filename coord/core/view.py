"""What a leader judges by: the replicated state, its own lease clock, and what members reported."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from coord.core.ids import GroupName, Handle, MonoMs, WallMs
from coord.core.leases import LeaseClock
from coord.core.state import Group, State
from coord.core.succession import Candidate, Probe, Report, candidates_of


@dataclass(frozen=True, slots=True, kw_only=True)
class View:
    """One look at everything, at one moment."""

    state: State
    leases: LeaseClock
    reports: Mapping[Handle, Report] = field(default_factory=dict)
    probes: Mapping[Handle, Probe] = field(default_factory=dict)
    """Where a group asks for it: what was seen last at each member's address."""
    left_progress: Mapping[GroupName, int] = field(default_factory=dict)
    """How far each group's last primary had come when its session ended, if it said so."""
    opened_ms: Mapping[Handle, MonoMs] = field(default_factory=dict)
    """When this leader saw each session begin, given a start grace; older ones are missing."""
    wall_ms: WallMs = WallMs(0)

    def candidates(self, group: Group, without: frozenset[Handle] = frozenset()) -> list[Candidate]:
        now_ms = self.leases.now_ms
        handles = [m.session for m in self.state.members.get(group.name, {}).values() if m.session]
        return candidates_of(
            self.state,
            group,
            self.reports,
            {handle: self.leases.silent_ms(handle) for handle in handles},
            {h: now_ms - self.opened_ms[h] for h in handles if h in self.opened_ms},
            without,
        )
