"""What a supervisor is told about its program. None of it changes while the agent runs."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from coord.agent.supervisor.actions import RoleChange

ADDRESS_CHECK = "virtual IP"
"""The host check that `Rules.checks` has if the member has virtual IPs. Its name has a space, which
those of agent.toml cannot."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CheckRule:
    rise: int = 1
    """The consecutive passes that make the check healthy."""
    fall: int = 3
    """The consecutive failures that make it unhealthy."""
    host: bool = False
    """The check tests the host, not the program. It counts whether or not the program runs, and its
    failure makes the member step down, because a restart would not help."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Rules:
    """The supervisor's settings for one program."""

    always: bool = True
    """It runs on standbys, too."""
    role_changes: frozenset[RoleChange] = frozenset()
    """The role changes that the driver supports."""
    role_specific_start: bool = False
    """Preparing a start differs between primary and standby, and may take long. A role change
    cancels the preparation, and a former primary is restarted as a standby."""
    awaits_standby: bool = False
    """Whether a promotion waits for a change to standby, which if interrupted could go on and undo
    it."""
    has_data: bool = False
    """The program may be recovering data that no other member has, so a late start does not offer
    its slot to them."""
    checks: Mapping[str, CheckRule] = field(default_factory=dict)
    stop_timeout_ms: int = 5000
    start_timeout_ms: int = 30_000
    restarts: int = 3
    """The restart budget: after this many consecutive failures, the next makes the member step
    down."""
    within_ms: int = 60_000
    """This much time without a failure restores the budget."""
