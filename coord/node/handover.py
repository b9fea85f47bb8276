"""Asking for a slot to change hands, and waiting until it has."""

import asyncio
from collections.abc import Callable, Sequence
from typing import Protocol

from coord.core.commands import Command
from coord.core.events import Event, Moved
from coord.core.ids import GroupName, LogIndex, SlotIndex
from coord.core.state import Outcome, State, Transition
from coord.errors import OutcomeUnknown, rejected_at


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
    """
    waiter: asyncio.Future[LogIndex] = asyncio.get_running_loop().create_future()

    def look(events: Sequence[Event]) -> None:
        for event in events:
            if (
                isinstance(event, Moved)
                and _gives(event.transition, group, slot)
                and not waiter.done()
            ):
                waiter.set_result(event.transition.index)

    stop = coordinator.subscribe(look)
    deadline = asyncio.get_running_loop().time() + timeout_ms / 1000
    try:
        if command is not None:
            await coordinator.submit(command, timeout_ms=timeout_ms)
        elif known is not None:
            if known.error:
                raise rejected_at(known.index, known.error, known.message)
            for transition in coordinator.state.history.get(group, ()):
                if transition.index >= known.index and _gives(transition, group, slot):
                    return transition.index
        async with asyncio.timeout_at(deadline):
            return await waiter
    except TimeoutError:
        raise OutcomeUnknown(
            f"slot {slot} of '{group}' has not changed hands within {timeout_ms} ms; the request "
            f"stands: watch it with: coordctl status",
            group=group,
        ) from None
    finally:
        stop()


def _gives(transition: Transition, group: GroupName, slot: SlotIndex) -> bool:
    """Somebody new owns the slot by this transition."""
    return transition.group == group and any(m.slot == slot and m.new for m in transition.moves)
