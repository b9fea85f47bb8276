"""Asking for a slot to change hands, and waiting until it has."""

import asyncio
from collections.abc import Callable, Sequence
from typing import Protocol

from coord.core.commands import Command, Transfer
from coord.core.events import Event
from coord.core.ids import NOBODY, GroupName, LogIndex, SlotIndex
from coord.core.state import Outcome, State
from coord.errors import CoordError, OutcomeUnknown, rejected_at


class Submits(Protocol):
    """What is needed of the coordinator here."""

    @property
    def state(self) -> State: ...

    async def submit(self, command: Command, *, timeout_ms: int = 10_000) -> Outcome: ...

    def subscribe(self, listener: Callable[[Sequence[Event]], None]) -> Callable[[], None]: ...


async def moved(
    coordinator: Submits,
    group: GroupName,
    slot: SlotIndex,
    command: Command | None,
    known: Outcome | None,
    timeout_ms: int,
) -> LogIndex:
    """Submits `command` and waits until somebody new owns the slot; returns the transition's index.

    `known`: the same request was answered before (a retry), and only its effect is waited for.
    Raises a plain CoordError if the command was applied and did not move the slot: the old owner
    may have been demoted meanwhile, so that is no rejection.
    """
    deadline = asyncio.get_running_loop().time() + timeout_ms / 1000
    outcome = known if command is None else await coordinator.submit(command, timeout_ms=timeout_ms)
    assert outcome is not None
    if outcome.error:
        raise rejected_at(outcome.index, outcome.error, outcome.message)
    if isinstance(command, Transfer) and not outcome.term:
        raise _not_moved(group, slot, "the slot or the successor changed before the grant")
    changed = asyncio.Event()
    stop = coordinator.subscribe(lambda _: changed.set())
    try:
        async with asyncio.timeout_at(deadline):
            while (index := _granted_at(coordinator.state, group, slot, outcome.index)) is None:
                changed.clear()
                await changed.wait()
            return index
    except TimeoutError:
        raise OutcomeUnknown(
            f"slot {slot} of '{group}' has not changed hands within {timeout_ms} ms; the request "
            f"stands: watch it with: coordctl status",
            group=group,
        ) from None
    finally:
        stop()


def _granted_at(
    state: State, group: GroupName, slot: SlotIndex, since: LogIndex
) -> LogIndex | None:
    """The transition from `since` on that gave the slot a new owner. None: still in progress."""
    transitions = [one for one in state.history.get(group, ()) if one.index >= since]
    for transition in transitions:
        if any(move.slot == slot and move.new for move in transition.moves):
            return transition.index
    if group not in state.groups or slot >= len(state.groups[group].slots):
        raise _not_moved(group, slot, "the slot was deleted")
    now = state.groups[group].slots[slot]
    if now.owner == NOBODY or now.release or state.sessions[now.owner].refused:
        return None
    for transition in transitions:
        # A large transition lists only its first moves.
        if transition.move_count > len(transition.moves) and transition.at_ms == now.granted_at_ms:
            return transition.index
    raise _not_moved(group, slot, f"'{now.last_member}' owns it under term {now.term}")


def _not_moved(group: GroupName, slot: SlotIndex, why: str) -> CoordError:
    return CoordError(
        f"the handover of slot {slot} of '{group}' ended without a recorded new owner: {why}; "
        f"see: coordctl explain {group}",
        group=group,
    )
