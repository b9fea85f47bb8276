"""How an operator's wish becomes a command, and its answer.

A dry run applies the same command to a copy of the state: so it can never promise what the real one
would refuse.
"""

from typing import Any, Protocol

from coord.core.commands import Command
from coord.core.fsm.machine import apply
from coord.core.ids import LogIndex, WallMs
from coord.core.state import State
from coord.errors import error_from_name
from coord.node.port import Coordinator
from coord.ports import Clock, RandomSource
from coord.server.rpc.dispatch import Call
from coord.wire.api import check_text


class Asked(Protocol):
    """Every mutating request has it."""

    request_id: str


class Wishes:
    def __init__(self, coordinator: Coordinator, clock: Clock, rng: RandomSource) -> None:
        self._coordinator = coordinator
        self._clock = clock
        self._rng = rng

    def stamp(self, what: str, request: Asked, call: Call) -> dict[str, Any]:
        """What every command carries. The request id is made up where the caller gave none."""
        check_text("request_id", request.request_id)
        request_id = f"{what}/{request.request_id or self._rng.token(12).hex()}"
        call.request_ids.append(request_id)
        return {
            "request_id": request_id,
            "actor": call.actor,
            "at_ms": WallMs(self._clock.wall_ms()),
        }

    async def do(self, command: Command, call: Call, *, dry_run: bool) -> State:
        """The state in which the command has been applied. Raises what it was answered with."""
        state = self._coordinator.state
        if not dry_run:
            await self._coordinator.submit(command, timeout_ms=call.timeout_ms)
            return self._coordinator.state
        supposed = state.copy()
        supposed.requests.clear()  # A dry run of a wish that was granted before is asked anew.
        apply(supposed, LogIndex(state.applied + 1), command)
        outcome = next(iter(supposed.requests.values()))
        if outcome.error:
            raise error_from_name(outcome.error, outcome.message)
        return supposed
