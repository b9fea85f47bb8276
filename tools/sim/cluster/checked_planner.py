"""The real planner, with each decision checked against the leader's view at that time.

The log alone is not enough: a member can die or return between a decision and its entry.
"""

from collections.abc import Callable, Iterable, Iterator

from coord.core.commands import AskRelease, Command, Transfer
from coord.core.events import Event
from coord.core.fsm.transfers import is_eligible
from coord.core.ids import MonoMs
from coord.core.planning.former_waits import FormerWaits
from coord.core.planning.planner import Decision, Planner
from coord.core.planning.ranking import FAILED, NO_REPORT
from coord.core.planning.view import LeaderView
from coord.core.state import Cause, FailoverMode, Group, State
from tools.sim.checks.decisions import check_decision
from tools.sim.checks.waits import WaitChecker


class CheckedPlanner(Planner):
    """Reports a violation through `fail` for each decision that breaks a rule."""

    def __init__(
        self,
        state: State,
        now_ms: MonoMs,
        former_waits: FormerWaits,
        *,
        fail: Callable[[str], None],
    ) -> None:
        super().__init__(state, now_ms, former_waits)
        self.fail = fail
        self._waits = WaitChecker()

    def observe(self, view: LeaderView, events: Iterable[Event]) -> None:
        events = list(events)
        self._waits.observe(view, events)
        super().observe(view, events)

    def plan(self, view: LeaderView) -> list[Decision]:
        decisions = super().plan(view)
        for decision in decisions:
            for violation in _check_max_moves(view, decision.command):
                self.fail(violation)
            for violation in check_decision(view, decision.command):
                self.fail(violation)
            for violation in self._waits.check(view, decision.command):
                self.fail(violation)
        return decisions

    def complete(self, view: LeaderView, command: Transfer, *, detect_ms: int = 0) -> Transfer:
        completed = super().complete(view, command, detect_ms=detect_ms)
        for violation in (
            *_check_slots_reassigned(view, completed),
            *check_decision(view, completed),
        ):
            self.fail(violation)
        return completed


def _check_slots_reassigned(view: LeaderView, command: Transfer) -> Iterator[str]:
    """The entry that ends a session reassigns all its slots if any live member is eligible."""
    state = view.state
    ended = {ending.handle for ending in command.endings if ending.handle in state.sessions}
    granted = {(grant.group, grant.slot) for grant in command.grants}
    for name in {state.sessions[handle].group: None for handle in ended}:
        group = state.groups[name]
        vacant = [
            index
            for index, slot in enumerate(group.slots[: group.spec.slots])
            if slot.owner in ended and (name, index) not in granted
        ]
        if not vacant or _may_wait(view, group):
            continue
        for session in state.sessions.values():
            if session.group != name or session.handle in ended:
                continue
            healthy = view.reports.get(session.handle, NO_REPORT).health != FAILED
            if healthy and is_eligible(state, session):
                yield (
                    f"{name}/{vacant} were left without an owner, although {session.member} is "
                    "eligible"
                )
                break


def _may_wait(view: LeaderView, group: Group) -> bool:
    """Whether the settings allow slots to stay vacant, or limit which members may take them."""
    spec = group.spec
    return bool(
        view.state.quiet_ms
        or group.deleting
        or group.lock  # Apply grants its slots, which `GrantChecker` checks.
        or group.pause
        or spec.failover is FailoverMode.MANUAL
        or (group.failsafe and spec.resume)  # A resumed session has to register first.
        or spec.hold_ms
        or spec.max_failovers
        or spec.max_lag
        or any(c.awaiting_report or c.session.capacity for c in view.candidates(group))
    )


def _check_max_moves(view: LeaderView, command: Command) -> Iterator[str]:
    """Rebalancing never moves more slots at a time than `max_moves` allows."""
    if not isinstance(command, AskRelease) or command.cause is not Cause.REBALANCED:
        return
    for name in {release.group: None for release in command.asked}:
        group = view.state.groups[name]
        moving = sum(1 for slot in group.slots if slot.release is not None)
        moving += sum(1 for release in command.asked if release.group == name)
        if moving > group.spec.max_moves > 0:
            yield (
                f"{moving} slots of {name} are being moved at once, but max_moves is "
                f"{group.spec.max_moves}"
            )
