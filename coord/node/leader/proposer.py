"""The leader's output: log entries, and what it has to tell its node and the peers."""

from dataclasses import dataclass, field

from coord.core.commands import (
    Command,
)
from coord.core.ids import (
    NodeName,
    SessionId,
)
from coord.engine.interface import Engine
from coord.errors import CoordError, TooMuch
from coord.wire.commands import encode_command

RETRY_MS = 500
"""Commands that a new leader depends on are proposed again at this interval. The first attempt is
dropped if a leadership transfer is in progress."""

Origin = NodeName | None
"""The node that sent a request; None: this node."""


@dataclass(slots=True)
class LeaderOutput:
    """What the leader has to tell its node and the peers, apart from log entries."""

    declined: list[tuple[Origin, str, CoordError]] = field(default_factory=list)
    """Requests that were not proposed, by their ID."""
    unknown_sessions: dict[Origin, list[SessionId]] = field(default_factory=dict)
    """Sessions that sent a heartbeat through that node, but do not exist."""
    decisions: list[str] = field(default_factory=list)
    """Descriptions for the process log."""
    fitness_changed: bool = False
    """A member became fit or unfit."""


class Proposer:
    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self.output = LeaderOutput()
        """Everything since the last `take_output`, which the node calls after each step."""

    def take_output(self) -> LeaderOutput:
        output, self.output = self.output, LeaderOutput()
        return output

    def propose(self, command: Command) -> bool:
        """Logs a failure instead of raising: decisions and heartbeats are repeated anyway."""
        try:
            self._engine.propose(encode_command(command))
        except TooMuch as error:
            self.log(f"a {type(command).__name__} could not be proposed: {error}")
            return False
        return True

    def decline(self, origin: Origin, request_id: str, error: CoordError) -> None:
        self.output.declined.append((origin, request_id, error))

    def log(self, message: str) -> None:
        self.output.decisions.append(message)


class Retry:
    """Spaces the attempts to commit one command by RETRY_MS."""

    def __init__(self) -> None:
        self.due_ms: int | None = None
        """When the next attempt may be made, on the engine's clock. None: there has been none."""

    def is_due(self, now_ms: int) -> bool:
        return self.due_ms is None or now_ms >= self.due_ms

    def propose(self, proposer: Proposer, command: Command, now_ms: int) -> None:
        """Does nothing unless an attempt is due."""
        if self.is_due(now_ms):
            self.due_ms = now_ms + RETRY_MS
            proposer.propose(command)
