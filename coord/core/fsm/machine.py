"""The replicated state machine: `apply(state, index, command) -> events`.

Total and pure: every command, however absurd, gets an outcome; a command that cannot be done
changes nothing; equal states and commands give equal results on every node. No clock, no
randomness, no IO.

What each command does to a slot:

    vacant --Grant--> owned --AskRelease--> owned, asked --Release--> vacant (granted on at once)
       ^                |                        |
       +---- Ending ----+------- Ending ---------+   (expired, closed, witnessed, asserted)

Text that apply writes into the state or into events (errors, audit entries) is compared between
nodes. Changing it, like changing a rule, needs a new `State.feature_level`.

All steps of one entry happen together, in the order releases, endings, grants.
"""

import hashlib
from collections.abc import Callable
from dataclasses import replace
from itertools import repeat
from typing import Any, TypeVar

from coord.core.commands import (
    AskRelease,
    Barrier,
    Command,
    DeleteGroup,
    DropAppointment,
    EndQuiet,
    Found,
    KeepAppointment,
    Note,
    Open,
    PutAppointment,
    PutGroup,
    RaiseLevel,
    Refuse,
    RemoveMember,
    Renew,
    SetDrain,
    SetHeirs,
    SetNodes,
    SetPause,
    Transfer,
)
from coord.core.events import Answered, Event, NodesChanged, Passed, Refused, Renewed, TakenOver
from coord.core.fsm import admin as operators
from coord.core.fsm import restore as restoring
from coord.core.fsm import transfers
from coord.core.fsm.transaction import Transaction, rejected
from coord.core.ids import Handle, LogIndex
from coord.core.progress import record_progress
from coord.core.state import REQUESTS_KEPT, Outcome, State, Transition

C = TypeVar("C")


def apply(state: State, index: LogIndex, command: Command) -> list[Event]:
    """Changes `state` by one log entry and tells what happened. Never raises for a bad command."""
    state.applied = index
    match command:
        case Renew():
            return _renew(state, index, command)
        case Barrier():
            return [Passed(command.tokens)]
        case _:
            return _apply_once(state, index, command)


def update_digest(state: State, command: bytes, events: list[Event]) -> None:
    """Chains one applied entry into the state's digest: equal digests, equal histories."""
    told = [
        event if not isinstance(event, Renewed) else (len(event.handles), event.not_renewed)
        for event in events
    ]
    chained = hashlib.blake2b(state.digest, digest_size=16)
    chained.update(state.applied.to_bytes(8, "big"))
    chained.update(command)
    chained.update(repr(told).encode())
    state.digest = chained.digest()


def _apply_once(state: State, index: LogIndex, command: Command) -> list[Event]:
    """Runs a command unless its request id was answered before; then only answers again."""
    request_id = getattr(command, "request_id", "")
    if request_id and (known := state.requests.get(request_id)) is not None:
        return [Answered(request_id, known)]
    txn = Transaction(state, index, getattr(command, "at_ms", 0))
    step: Callable[[Transaction, Any], Outcome] = _HANDLERS[type(command)]
    outcome = replace(step(txn, command), index=index)
    events = txn.finish()
    if request_id:
        # Lineage writes are frequent and idempotent: they must not evict other requests' outcomes.
        if not (isinstance(command, SetHeirs) and command.lineage):
            state.requests[request_id] = outcome
        while len(state.requests) > REQUESTS_KEPT:
            del state.requests[next(iter(state.requests))]
        events.append(Answered(request_id, outcome))
    return events


def _renew(state: State, index: LogIndex, command: Renew) -> list[Event]:
    """Notes heartbeats. Only those that are noted here may ever be acknowledged."""
    sessions, renewed = state.sessions, state.renewed
    handles: list[Handle] = []
    sequences: list[int] = []
    not_renewed: list[Handle] = []
    for handle, sequence in zip(command.handles, command.sequences, strict=False):
        session = sessions.get(handle)
        if session is None or session.refused:
            not_renewed.append(handle)
            continue
        handles.append(session.handle)  # The same number, but one that is in memory anyway.
        sequences.append(sequence)
    renewed.update(zip(handles, zip(repeat(index), sequences), strict=True))
    events: list[Event] = [Renewed(index, tuple(handles), tuple(sequences), tuple(not_renewed))]
    for reported in command.progress:
        record_progress(state, reported)
    for taken in command.taken:
        told = _taken_over(state, taken.handle, taken.slot, taken.term, taken.delay_ms)
        if told is not None:
            events.append(TakenOver(told))
    return events


def _taken_over(
    state: State, handle: Handle, slot: int, term: int, delay_ms: int
) -> Transition | None:
    """Completes the transition that granted this term with the time until it was taken up."""
    session = state.sessions.get(handle)
    if session is None:
        return None
    history = state.history.get(session.group, ())
    for place in range(len(history) - 1, -1, -1):
        known = history[place]
        if any(move.slot == slot and move.term == term for move in known.moves):
            if known.acknowledged_ms >= max(1, delay_ms):
                return None
            told = replace(known, acknowledged_ms=max(1, delay_ms))
            state.history[session.group] = (*history[:place], told, *history[place + 1 :])
            return told
    return None


def _refuse(txn: Transaction, command: Refuse) -> Outcome:
    session = txn.state.sessions.get(command.handle)
    if session is None:
        return rejected("NotFound", "the session has ended already")
    if not session.refused:
        session = replace(session, refused=command.reason or "refused by an operator")
        txn.state.sessions[session.handle] = session
        txn.events.append(Refused(session))
        txn.group_changed(session.group)
    return Outcome(handle=session.handle)


def _raise_level(txn: Transaction, command: RaiseLevel) -> Outcome:
    if command.level > txn.state.feature_level:
        txn.state.feature_level = command.level
        txn.events.append(NodesChanged(txn.state.roster))
    return Outcome()


_HANDLERS: dict[type, Callable[[Transaction, Any], Outcome]] = {
    Found: operators.bootstrap,
    Open: transfers.open_session,
    Transfer: transfers.transfer,
    AskRelease: transfers.ask_release,
    SetHeirs: transfers.set_heirs,
    Refuse: _refuse,
    PutGroup: operators.put_group,
    DeleteGroup: operators.delete_group,
    SetPause: operators.set_pause,
    SetDrain: operators.set_drain,
    RemoveMember: operators.remove_member,
    Note: operators.note,
    PutAppointment: operators.put_appointment,
    KeepAppointment: operators.advance_appointment,
    DropAppointment: operators.drop_appointment,
    EndQuiet: restoring.end_quiet,
    SetNodes: operators.set_nodes,
    RaiseLevel: _raise_level,
}
