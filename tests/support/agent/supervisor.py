"""Drives a supervisor with a manual clock and an imitated program."""

import json
from typing import Any

from coord.agent.supervisor.actions import (
    AgentGrant,
    ChangeRole,
    SetKillDeadline,
    Start,
    StepDown,
    Stop,
    Stopped,
)
from coord.agent.supervisor.machine import Supervisor
from coord.agent.supervisor.settings import Rules
from coord.agent.supervisor.state import SupervisorHandoff

LEASE_MS = 3000
FIRST, SECOND = AgentGrant(0, 1), AgentGrant(0, 2)


class Harness:
    """Feeds events to a supervisor, simulates its program and records the actions."""

    def __init__(self, **rules: Any) -> None:
        self.supervisor = Supervisor(Rules(**rules))
        self.now = 1_000_000
        self.kill_at_ms: int | None = None
        self.alive = False
        self.stopping = False
        self.done: list[Any] = []
        self.do("joined")

    def do(self, event: str, *arguments: Any, **keywords: Any) -> list[Any]:
        """Delivers an event. Returns its actions, without deadlines, reports and logs."""
        actions = getattr(self.supervisor, event)(self.now, *arguments, **keywords)
        for action in actions:
            match action:
                case SetKillDeadline(at_ms):
                    self.kill_at_ms = at_ms
                case Start(grant):
                    assert not self.alive, "never two programs"
                    assert grant is None or self.kill_at_ms is not None, (
                        "no work without a kill deadline"
                    )
                    self.alive = True
                case Stop():
                    self.stopping = True
        self.done += actions
        return [a for a in actions if isinstance(a, Start | Stop | ChangeRole | Stopped | StepDown)]

    def renew(self) -> list[Any]:
        return self.do("renewed", left_ms=LEASE_MS, lease_ms=LEASE_MS)

    def exit(self, result: str = "killed by SIGKILL") -> list[Any]:
        self.alive = self.stopping = False
        return self.do("exited", result)

    def wait(self, ms: int) -> list[Any]:
        self.now += ms
        return self.do("tick")


def primary(**rules: Any) -> Harness:
    """A harness whose program runs as primary."""
    harness = Harness(**rules)
    if harness.alive:
        harness.do("started")
    harness.renew()
    harness.do("promoted", FIRST)
    if not rules.get("always", True):
        harness.do("started")
    while harness.supervisor.change is not None:
        harness.do("role_change_finished", True)
    assert harness.supervisor.role == "primary" or rules.get("checks")
    return harness


def resumed(harness: Harness) -> Supervisor:
    """The next agent's supervisor, restored from this one's handoff state."""
    handoff = harness.supervisor.handoff()
    assert handoff is not None
    successor = Supervisor(harness.supervisor.rules)
    saved = SupervisorHandoff.from_json(json.loads(json.dumps(handoff.to_json())))
    pause = harness.supervisor.checks.tolerated() if harness.supervisor.paused else None
    successor.resume(harness.now, saved, left_ms=LEASE_MS, lease_ms=LEASE_MS, pause=pause)
    assert successor.handoff() == handoff  # In case this agent dies at once, too.
    return successor
