"""Accepts a member's report of why it lost a slot, but only from that member."""

import hmac

from coord.api.v1 import member_pb2
from coord.core.commands import ReportLoss
from coord.core.fsm.losses import effect
from coord.core.ids import GroupName, MemberId, SlotIndex, Term
from coord.core.state import State
from coord.node.interface import Coordinator
from coord.server.member.ownership import check_owner
from coord.server.rpc.auth import current_caller


async def report_loss(coordinator: Coordinator, loss: member_pb2.Loss, timeout_ms: int) -> None:
    """A report that would change nothing is not written to the log, so a member causes at most one
    entry for each term. Raises PermissionDenied, Unavailable, OutcomeUnknown."""
    current_caller().check_group(loss.group)
    await coordinator.read_barrier(timeout_ms=timeout_ms)
    command = ReportLoss(
        request_id=f"loss/{loss.group}/{loss.member}/{loss.slot_term.slot}/{loss.slot_term.term}",
        group=GroupName(loss.group),
        member=MemberId(loss.member),
        slot=SlotIndex(loss.slot_term.slot),
        term=Term(loss.slot_term.term),
        reason=loss.reason,
    )
    state = coordinator.state
    if _is_from_member(state, command, loss.session_id) and effect(state, command) is not None:
        await coordinator.submit(command, timeout_ms=timeout_ms)


def _is_from_member(state: State, command: ReportLoss, session: bytes) -> bool:
    """Only the member knows the id of its last session, which is also its resume token."""
    member = state.members.get(command.group, {}).get(command.member)
    moves = (move for one in state.history.get(command.group, ()) for move in one.moves)
    known = [move.lock_session for move in moves if move.old == command.member]
    if member is not None:
        known.append(member.last_session)
    if (live := state.session_of(command.group, command.member)) is not None:
        check_owner(live)
        known.append(live.id)
    return bool(session) and any(hmac.compare_digest(session, one) for one in known)
