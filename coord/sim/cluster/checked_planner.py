"""What a leader decides, checked at that moment by what it knew: who gets a dead member's slots,
and how many slots the living are asked for.

The log alone cannot tell: between a decision and its entry somebody may have died, or come back.
"""

from collections.abc import Callable, Iterable, Iterator

from coord.core.commands import AskRelease, Command, Transfer
from coord.core.events import Event
from coord.core.fsm.transfers import is_eligible
from coord.core.planning.planner import Decision, Planner
from coord.core.planning.ranking import FAILED, NO_REPORT
from coord.core.planning.view import View
from coord.core.state import Cause, FailoverMode, Group
from coord.sim.checks.decisions import check_decision
from coord.sim.checks.waits import WaitChecker


class WatchedPlanner(Planner):
    """The real one, with somebody looking at each decision."""

    found: Callable[[str], None]

    def __init__(self) -> None:
        super().__init__()
        self._waits = WaitChecker()

    def observe(self, view: View, events: Iterable[Event]) -> None:
        events = list(events)
        self._waits.observe(view, events)
        super().observe(view, events)

    def plan(self, view: View) -> list[Decision]:
        decisions = super().plan(view)
        for decision in decisions:
            for finding in _asked_too_much(view, decision.command):
                self.found(finding)
            for finding in check_decision(view, decision.command):
                self.found(finding)
            for finding in self._waits.check(view, decision.command):
                self.found(finding)
        return decisions

    def complete(
        self, view: View, command: Transfer, *, detect_ms: int = 0, actor: str = ""
    ) -> Transfer:
        completed = super().complete(view, command, detect_ms=detect_ms, actor=actor)
        for finding in (*_left_lying(view, completed), *check_decision(view, completed)):
            self.found(finding)
        return completed


def _left_lying(view: View, command: Transfer) -> Iterator[str]:
    """The entry that ends a member gives all its slots to those who live, if any of them is fit."""
    state = view.state
    ended = {ending.handle for ending in command.endings if ending.handle in state.sessions}
    given = {(grant.group, grant.slot) for grant in command.grants}
    for name in {state.sessions[handle].group: None for handle in ended}:
        group = state.groups[name]
        left = [
            place
            for place, slot in enumerate(group.slots[: group.spec.slots])
            if slot.owner in ended and (name, place) not in given
        ]
        if not left or _may_wait(view, group):
            continue
        for session in state.sessions.values():
            if session.group != name or session.handle in ended:
                continue
            well = view.reports.get(session.handle, NO_REPORT).health != FAILED
            if well and is_eligible(state, session):
                yield f"{name}/{left} were left without owner, though {session.member} is fit"
                break


def _may_wait(view: View, group: Group) -> bool:
    """Whether the group's operators want slots to stay free for a while, or not everybody may have
    any number of them."""
    spec = group.spec
    return bool(
        view.state.quiet_ms
        or group.deleting
        or group.pause
        or spec.failover is FailoverMode.MANUAL
        or spec.hold_ms
        or spec.max_failovers
        or spec.max_lag
        or any(c.awaiting_report or c.session.capacity for c in view.candidates(group))
    )


def _asked_too_much(view: View, command: Command) -> Iterator[str]:
    """Sharing out anew never takes more slots from the living at a time than the group allows."""
    if not isinstance(command, AskRelease) or command.cause is not Cause.REBALANCED:
        return
    for name in {asked.group: None for asked in command.asked}:
        group = view.state.groups[name]
        moving = sum(1 for slot in group.slots if slot.release is not None)
        moving += sum(1 for asked in command.asked if asked.group == name)
        if moving > group.spec.max_moves > 0:
            yield f"{moving} slots of {name} are asked for at a time, not {group.spec.max_moves}"
