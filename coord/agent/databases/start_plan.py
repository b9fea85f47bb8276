"""Derives the steps before a database server's start from a driver's table of rules.

Some facts cost a query to the nodes or to other members, and a start must not wait for an answer
that it does not need. So a plan goes as far as the known facts allow, and names the next to read.
Nothing is stored: after a failure or a crash, the next attempt begins without facts.
"""

import logging
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum
from typing import Any, NamedTuple

log = logging.getLogger("coord.agent")


@dataclass(frozen=True, slots=True)
class Not:
    fact: Enum


class Rule(NamedTuple):
    conditions: Sequence[Enum | Not]
    """Facts and flags. They are read in this order, until one does not hold."""
    steps: Sequence[Enum]
    final: bool = True
    """If this rule applies, no later one does."""


class Plan(NamedTuple):
    steps: list[Enum]
    missing: Enum | None
    """The fact to read after these steps. None: the plan is complete."""


def plan_start(rules: Sequence[Rule], facts: Mapping[Enum, bool]) -> Plan:
    """No I/O. Further facts can only add steps at the end."""
    steps: list[Enum] = []
    for rule in rules:
        for condition in rule.conditions:
            fact = condition.fact if isinstance(condition, Not) else condition
            if fact not in facts:
                return Plan(steps, fact)
            if facts[fact] == isinstance(condition, Not):
                break
        else:
            steps += rule.steps
            if rule.final:
                break
    return Plan(steps, None)


class StartRunner:
    def __init__(self, rules: Sequence[Rule]) -> None:
        self._rules = rules
        self._logged: Plan | None = None
        """Attempts that keep failing with the same plan log it once."""

    async def attempt(
        self, read: Callable[[Any], Awaitable[bool]], run: Callable[[Any], Awaitable[None]]
    ) -> None:
        """`read` is called at most once for each fact, and must change no file. A step that raises
        ends the attempt."""
        facts: dict[Enum, bool] = {}
        done = 0
        while True:
            plan = plan_start(self._rules, facts)
            if plan.missing is None and plan != self._logged:
                self._logged = plan
                steps = ", ".join(step.name for step in plan.steps)
                true = ", ".join(fact.name for fact in facts if facts[fact])
                log.info("start steps: %s; true facts: %s", steps, true or "none")
            for step in plan.steps[done:]:
                await run(step)
            if plan.missing is None:
                self._logged = None
                return
            done, facts[plan.missing] = len(plan.steps), await read(plan.missing)
