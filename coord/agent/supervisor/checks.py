"""Turns the results of health checks into verdicts. `machine.py` acts on them."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import Enum, auto

from coord.agent.supervisor.actions import Action, WriteLog
from coord.agent.supervisor.settings import CheckRule

CAUSES_LOGGED = 5
"""Per check and start. A cause may differ with every attempt, for example by a timestamp."""


class CheckVerdict(Enum):
    """What the recent results of a check amount to."""

    UNKNOWN = auto()
    """Neither `rise` nor `fall` is reached. For a starting program, only `rise` counts."""
    HEALTHY = auto()
    UNHEALTHY = auto()
    """The supervisor has acted on the failure, and ignores further ones."""
    TOLERATED = auto()
    """It became unhealthy during a pause (rule 6). The first failure after that is acted on."""


@dataclass(slots=True)
class CheckState:
    """The recent results of one check. A check of the program gets a new one with each start."""

    verdict: CheckVerdict = CheckVerdict.UNKNOWN
    reason: str = ""
    """Describes the failure that led to the verdict. It counts only while that is TOLERATED."""
    passed: int = 0
    failed: int = 0
    """Both count consecutive results, so at least one of them is 0."""
    cause: str = ""
    """What the check said when it last failed."""
    logged: set[str] = field(default_factory=set)
    """The causes that are in the log. They are kept across failed starts, which repeat them."""

    @property
    def failing(self) -> bool:
        return self.verdict in (CheckVerdict.UNHEALTHY, CheckVerdict.TOLERATED)


class CheckResults:
    """The recent results of one member's checks, with a state for each rule."""

    def __init__(self, rules: Mapping[str, CheckRule]) -> None:
        self._rules = rules
        self._of_program = [name for name, rule in rules.items() if not rule.host]
        self.states = {name: CheckState() for name in rules}

    def awaits(self, name: str) -> bool:
        """Whether a check has yet to reach its first result, so it should be repeated promptly."""
        return self.states[name].verdict == CheckVerdict.UNKNOWN

    def tolerated(self) -> dict[str, str]:
        """The unhealthy checks that had no consequence because of a pause, each with its cause."""
        states = self.states.items()
        return {name: one.reason for name, one in states if one.verdict == CheckVerdict.TOLERATED}

    def pending(self) -> list[str]:
        """Checks of the program that have not passed since it was started."""
        return [
            name for name in self._of_program if self.states[name].verdict != CheckVerdict.HEALTHY
        ]

    def pending_causes(self) -> str:
        causes = ((name, self.states[name].cause) for name in self.pending())
        return "; ".join(f"check '{name}': {cause}" for name, cause in causes if cause)

    def resume(self, tolerated: Mapping[str, str], *, ready: bool) -> None:
        for name, rule in self._rules.items():
            if reason := tolerated.get(name):
                self.states[name] = CheckState(CheckVerdict.TOLERATED, reason, failed=rule.fall)
            elif rule.host or ready:
                self.states[name] = CheckState(CheckVerdict.HEALTHY)

    def on_start(self, *, keep_logged: bool) -> None:
        for name in self._of_program:
            logged = self.states[name].logged if keep_logged else set()
            self.states[name] = CheckState(logged=logged)

    def on_exit(self) -> None:
        for name in self._of_program:
            if self.states[name].failing:
                self.states[name].verdict = CheckVerdict.UNKNOWN

    def add_result(self, name: str, good: bool, detail: str) -> list[Action]:
        """Counts a result, and returns what to log. Only the caller declares a check unhealthy."""
        health = self.states[name]
        health.passed = health.passed + 1 if good else 0
        health.failed = 0 if good else health.failed + 1
        actions: list[Action] = []
        if not good:
            health.cause = detail
            is_new = detail not in health.logged and len(health.logged) < CAUSES_LOGGED
            if is_new and name in self.pending():
                health.logged.add(detail)
                actions = [WriteLog(f"check '{name}' does not pass yet: {detail}")]
        if health.passed >= self._rules[name].rise:
            if health.verdict == CheckVerdict.TOLERATED:
                actions = [WriteLog(f"check '{name}' passes again")]
            health.verdict = CheckVerdict.HEALTHY
        return actions
