"""What travels with a member's roles and heartbeats, but does not concern its lease."""

from coord.core.restarts import RestartNotice, RestartStatus


class Notices:
    """The group's state in the newest roles, and the agent's answer. It outlasts a session."""

    def __init__(self) -> None:
        self.paused: bool | None = None
        """Whether an operator has paused the group. None until the first roles arrive."""
        self.timeout_factor = 1.0
        """By how much a slow cluster lengthens timeouts; at least 1. See `Roles.timeout_factor`."""
        self.restart_notice: RestartNotice | None = None
        """The current step of a rolling restart, if one is running."""
        self.restart_status: RestartStatus | None = None
        """The agent's answer to that, which each heartbeat carries. None without an agent."""

    def follow_roles(self, paused: bool, restart: RestartNotice | None) -> None:
        self.paused, self.restart_notice = paused, restart

    def set_timeout_factor(self, factor: float) -> None:
        """A node that is not slow sends 0."""
        self.timeout_factor = max(1.0, factor)

    def report_restart(self, status: RestartStatus) -> None:
        self.restart_status = status
