"""Adds a member's own account of why it lost a slot to the transition's evidence.

The nodes see only that heartbeats ceased, or that a slot was released. The member knows why, but
may be able to say so only afterwards, or only beforehand if its process is about to end.
"""

from dataclasses import replace

from coord.core.commands import ReportLoss
from coord.core.events import EvidenceAdded
from coord.core.fsm.serving import put_transition
from coord.core.fsm.transaction import Transaction
from coord.core.history import append_transition, with_report
from coord.core.levels import SERVING_LEVEL
from coord.core.state import Cause, Move, Outcome, Slot, State, Transition


def report(txn: Transaction, command: ReportLoss) -> Outcome:
    state = txn.state
    match effect(state, command):
        case Slot() as slot:
            group = state.groups[command.group]  # No event: nothing that others see has changed.
            slots = (*group.slots[: command.slot], slot, *group.slots[command.slot + 1 :])
            state.groups[command.group] = replace(group, slots=slots)
        case Transition() as new if new.index == txn.index:
            past = state.history.get(command.group, ())
            state.history[command.group] = append_transition(past, new)
            txn.events.append(EvidenceAdded(command.group))
        case Transition() as new:
            put_transition(state, new)
            txn.events.append(EvidenceAdded(command.group))
    return Outcome()


def effect(state: State, command: ReportLoss) -> Slot | Transition | None:
    """The record as the report would leave it: the slot while the term lasts, and then the
    transition that ended it. None if the report would change nothing."""
    group = state.groups.get(command.group)
    if group is None or not command.reason or state.feature_level < SERVING_LEVEL:
        return None
    owner = state.owner_of(command.group, command.slot)
    if owner is not None and (slot := group.slots[command.slot]).term == command.term:
        is_new = owner.member == command.member and not slot.loss_report
        return replace(slot, loss_report=command.reason) if is_new else None
    if (ended := _find_end(state, command) or _unrecorded_end(state, command)) is None:
        return None
    evidence = with_report(ended.evidence, command.member, command.reason)
    return None if evidence == ended.evidence else replace(ended, evidence=evidence)


def _find_end(state: State, command: ReportLoss) -> Transition | None:
    """A move does not name the term that it ends. But terms only grow, so this is the member's
    first loss of the slot after the last grant of a term up to the reported one."""
    found = None
    for transition in reversed(state.history.get(command.group, ())):
        moves = transition.moves
        if any(0 < move.term <= command.term for move in moves):
            break
        partial = transition.move_count > len(moves)
        if any(
            move.old == command.member and (partial or move.slot == command.slot) for move in moves
        ):
            found = transition
    return found


def _unrecorded_end(state: State, command: ReportLoss) -> Transition | None:
    """A release has no transition if the same entry gave the member the slot again."""
    owner = state.owner_of(command.group, command.slot)
    if owner is None or owner.member != command.member:
        return None
    slot = state.groups[command.group].slots[command.slot]
    moves = (move for one in state.history.get(command.group, ()) for move in one.moves)
    if slot.term < command.term or any(move.term == slot.term for move in moves):
        return None
    return Transition(
        index=state.applied,
        group=command.group,
        at_ms=slot.granted_at_ms,
        cause=Cause.RELEASED,
        moves=(Move(slot=command.slot, term=slot.term, old=owner.member, new=owner.member),),
        move_count=1,
    )
