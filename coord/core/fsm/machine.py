"""The replicated state machine: `apply(state, index, command) -> events`.

It is total and deterministic. Every command gets an outcome, a rejected command changes nothing,
and the same state and command give the same result on every node. It uses no clock, randomness or
I/O.

The states of a slot:

    vacant --Grant--> owned --AskRelease--> releasing --Release--> vacant (granted again at once)
       ^                |                       |
       +---- Ending ----+------- Ending --------+   (expired, closed, witnessed, asserted)

Text that apply writes into the state or into events (errors, audit entries) is compared between
nodes. Changing it, like changing a rule, needs a new `State.feature_level`.

The steps of one entry take effect together, in the order releases, endings, grants.
"""

import hashlib
from collections.abc import Callable
from itertools import repeat
from typing import Any

from coord.core import receipts
from coord.core.commands import (
    AddAuditEntry,
    AdvanceRestart,
    AskRelease,
    Barrier,
    CheckReceipt,
    Claim,
    Command,
    Configure,
    DeleteGroup,
    DropAppointment,
    EndFailsafeWait,
    EndMinHold,
    EndPreparation,
    EndQuiet,
    EndRouterWait,
    EndWait,
    InitCluster,
    KeepAppointment,
    Open,
    Progress,
    PutAppointment,
    PutGroup,
    RaiseLevel,
    Refuse,
    RemoveMember,
    Renew,
    ReportFailsafe,
    ReportLoss,
    ReportRouter,
    ReportStopped,
    SetAddresses,
    SetDrain,
    SetNodes,
    SetPause,
    SetPromotable,
    Transfer,
)
from coord.core.events import Answered, Event, NodesChanged, Passed, Refused, Renewed
from coord.core.fsm import (
    admin,
    claims,
    configure,
    failsafe,
    locks,
    losses,
    restarts,
    restore,
    rollback,
    routers,
    serving,
    transfers,
)
from coord.core.fsm.transaction import Transaction, rejected
from coord.core.ids import Handle, LogIndex
from coord.core.levels import LOCK_LEVEL, STOP_PROOF_LEVEL
from coord.core.locks import is_left_over
from coord.core.records import replace
from coord.core.state import REQUESTS_KEPT, Outcome, State


def apply(state: State, index: LogIndex, command: Command) -> list[Event]:
    """Applies one log entry to `state` and returns its events. Never raises for a bad command."""
    state.applied = index
    match command:
        case Renew():
            return _renew(state, index, command)
        case Barrier():
            return [Passed(command.tokens)]
        case _:
            return _apply_once(state, index, command)


def update_digest(state: State, command: bytes, events: list[Event]) -> None:
    """Adds an applied entry to the state's hash chain. Nodes with equal digests have equal
    histories."""
    summary = [
        event if not isinstance(event, Renewed) else (len(event.handles), event.not_renewed)
        for event in events
    ]
    chained = hashlib.blake2b(state.digest, digest_size=16)
    chained.update(state.applied.to_bytes(8, "big"))
    chained.update(command)
    chained.update(repr(summary).encode())
    state.digest = chained.digest()


def _apply_once(state: State, index: LogIndex, command: Command) -> list[Event]:
    """Runs a command. If its request ID was seen before, only repeats the earlier outcome."""
    request_id = getattr(command, "request_id", "")
    if request_id and (earlier := state.requests.get(request_id)) is not None:
        return [Answered(request_id, earlier)]
    txn = Transaction(state, index, getattr(command, "at_ms", 0))
    handler: Callable[[Transaction, Any], Outcome] = _HANDLERS[type(command)]
    outcome = replace(handler(txn, command), index=index)
    if not outcome.error:
        locks.grant_to_waiters(txn)
    events = txn.finish()
    if state.receipt_key:
        receipts.add_mark(state, request_id, txn.at_ms)
    if request_id:
        # Lineage writes are frequent and idempotent: they must not evict other requests' outcomes.
        if not (isinstance(command, SetPromotable) and command.lineage):
            state.requests[request_id] = outcome
        while len(state.requests) > REQUESTS_KEPT:
            del state.requests[next(iter(state.requests))]
        events.append(Answered(request_id, outcome))
    return events


def _renew(state: State, index: LogIndex, command: Renew) -> list[Event]:
    """Records heartbeats. Only those recorded here may be acknowledged."""
    sessions, renewed = state.sessions, state.renewed
    handles: list[Handle] = []
    sequences: list[int] = []
    not_renewed: list[Handle] = []
    for handle, sequence in zip(command.handles, command.sequences, strict=False):
        session = sessions.get(handle)
        if session is None or session.refused:
            not_renewed.append(handle)
            continue
        handles.append(session.handle)  # Reuses the session's int object to save memory.
        sequences.append(sequence)
    renewed.update(zip(handles, zip(repeat(index), sequences), strict=True))
    events: list[Event] = [Renewed(index, tuple(handles), tuple(sequences), tuple(not_renewed))]
    for reported in command.progress:
        _record_progress(state, reported)
    if command.serving:
        events += serving.record_reports(state, command.serving)
    if command.taken:
        events += serving.record_taken(state, command.taken)
    return events


def _record_progress(state: State, reported: Progress) -> None:
    """Applies one element of `Renew.progress`."""
    session = state.sessions.get(reported.handle)
    if session is not None:
        group = state.groups[session.group]
        state.groups[group.name] = replace(group, progress=reported.progress)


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
    if command.cluster_uid and not txn.state.settings.cluster_uid:
        txn.state.settings = replace(txn.state.settings, cluster_uid=command.cluster_uid)
    txn.state.receipt_key = txn.state.receipt_key or command.receipt_key
    if txn.state.feature_level < STOP_PROOF_LEVEL <= command.level:
        failsafe.upgrade_successors(txn.state)
    if txn.state.feature_level < LOCK_LEVEL <= command.level:
        for name, members in list(txn.state.members.items()):
            if any(map(is_left_over, members.values())):
                txn.note_lock_use(name)
    if command.level > txn.state.feature_level:
        txn.state.feature_level = command.level
        txn.events.append(NodesChanged(txn.state.roster))
    return Outcome()


_HANDLERS: dict[type, Callable[[Transaction, Any], Outcome]] = {
    InitCluster: admin.bootstrap,
    Open: locks.open_any_session,
    Claim: claims.claim,
    EndMinHold: locks.end_min_hold,
    Transfer: transfers.transfer,
    AskRelease: transfers.ask_release,
    SetPromotable: transfers.set_promotable,
    Refuse: _refuse,
    PutGroup: admin.put_group,
    DeleteGroup: admin.delete_group,
    SetPause: admin.set_pause,
    SetDrain: admin.set_drain,
    RemoveMember: admin.remove_member,
    AddAuditEntry: admin.add_audit_entry,
    PutAppointment: admin.put_appointment,
    KeepAppointment: admin.advance_appointment,
    DropAppointment: admin.drop_appointment,
    AdvanceRestart: restarts.advance,
    CheckReceipt: rollback.check_receipt,
    SetAddresses: rollback.set_addresses,
    EndQuiet: restore.end_quiet,
    SetNodes: admin.set_nodes,
    RaiseLevel: _raise_level,
    ReportFailsafe: failsafe.report,
    EndFailsafeWait: failsafe.end_wait,
    ReportStopped: failsafe.report_stopped,
    EndWait: failsafe.end_wait_by_operator,
    Configure: configure.configure,
    ReportLoss: losses.report,
    ReportRouter: routers.report,
    EndRouterWait: routers.end_wait,
    EndPreparation: routers.end_preparation,
}
