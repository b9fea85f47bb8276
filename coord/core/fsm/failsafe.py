"""Handlers for the commands of failsafe mode. `coord.core.failsafe` has the rules.

The messages here are stored in the replicated state and cannot be reworded (see `coord.core.fsm`).
"""

from dataclasses import replace

from coord.core import failsafe
from coord.core.commands import EndFailsafeWait, EndWait, ReportFailsafe, ReportStopped
from coord.core.fsm.transaction import Transaction, rejected
from coord.core.ids import NO_SESSION, TERM_COUNTER_BITS, GroupName
from coord.core.leases import expiry_wait_ms
from coord.core.levels import STOP_PROOF_LEVEL
from coord.core.state import Failsafe, Outcome, Session, State, Successor


def report(txn: Transaction, command: ReportFailsafe) -> Outcome:
    state = txn.state
    session = state.sessions.get(command.handle)
    if session is None:
        return rejected("NotFound", "the session has already ended")
    group = state.groups[session.group]
    record = group.failsafe
    if record is None:
        return rejected("Conflict", f"group '{group.name}' is not in failsafe mode")
    if session.lock:
        return rejected("Conflict", "a lock takes no part in failsafe mode")
    if not failsafe.has_room(state, record, session.member):
        return rejected("TooMuch", failsafe.why_ineligible(state, session))
    is_owner = group.slots[0].owner == session.handle
    record, entry = _register(txn, record, session, command, is_owner=is_owner)
    if entry.since <= record.confirmed and 0 < record.former_term < command.lowest_term:
        record = failsafe.former_stopped(record)
    if is_owner:
        record = failsafe.acknowledged(record, group.spec, command.acknowledged)
        if command.tested == record.version:
            failed = [one.member for one in record.successors if one.member in command.unreachable]
            record = replace(record, tested=command.tested, unreachable=tuple(failed))
    txn.put_failsafe(group.name, record)
    return Outcome()


def _register(
    txn: Transaction, record: Failsafe, session: Session, command: ReportFailsafe, *, is_owner: bool
) -> tuple[Failsafe, Successor]:
    """Returns the record with this session's entry, and that entry."""
    new = Successor(
        member=session.member,
        session=session.handle,
        incarnation=command.incarnation,
        address=command.address,
        certificate=command.certificate,
        promise_ms=expiry_wait_ms(session.ttl_ms, session.drift_ppm),
        since=txn.index,
    )
    if txn.state.feature_level >= STOP_PROOF_LEVEL:
        new = replace(new, key_since=txn.index, witness=session.witness)
    old = failsafe.find(record, session.member)
    if old and replace(old, since=new.since, key_since=new.key_since, stopped=False) == new:
        waits = old.since > record.confirmed
        if not (waits and failsafe.takes_place(record, new, command.stopped_certificates)):
            return record, old
    record = failsafe.registered(
        txn.state, record, new, is_owner=is_owner, follows=command.stopped_certificates
    )
    return record, record.successors[-1]


def end_wait(txn: Transaction, command: EndFailsafeWait) -> Outcome:
    if txn.state.awaited.pop(command.group, None):
        txn.group_changed(command.group)
    group = txn.state.groups.get(command.group)
    if group is not None and group.failsafe and group.failsafe.former_term == command.term:
        txn.put_failsafe(group.name, failsafe.former_stopped(group.failsafe))
    return Outcome()


def report_stopped(txn: Transaction, command: ReportStopped) -> Outcome:
    group = txn.state.groups.get(command.group)
    if group is not None and (record := group.failsafe):
        for entry in failsafe.provable(record):
            if (entry.member, entry.certificate) == (command.member, command.certificate):
                record = failsafe.stopped(record, entry)
        txn.put_failsafe(group.name, record)
    return Outcome()


def upgrade_successors(state: State) -> None:
    """Fills the fields of feature level 7 for the successors that registered before it."""
    for group in list(state.groups.values()):
        if (record := group.failsafe) is None:
            continue
        successors = []
        for entry in record.successors:
            session = state.sessions.get(entry.session)
            witness = session.witness if session else ""
            successors.append(replace(entry, key_since=record.version, witness=witness))
        record = replace(record, successors=tuple(successors))
        state.groups[group.name] = replace(group, failsafe=record)


def end_wait_by_operator(txn: Transaction, command: EndWait) -> Outcome:
    name = command.group
    outcome = _end_group_wait(txn, name) if name else _end_restore_waits(txn)
    if not outcome.error:
        action = "end wait, former primary declared dead" if name else "end wait after restore"
        target = name or txn.state.settings.cluster_id
        txn.audit(command.actor, action, target, command.reason or "done")
    return outcome


def _end_group_wait(txn: Transaction, name: GroupName) -> Outcome:
    state = txn.state
    if state.awaited.pop(name, None):
        txn.group_changed(name)
        return Outcome()
    group = state.groups.get(name)
    if group is None:
        return rejected("NotFound", f"there is no group '{name}'")
    record = group.failsafe or Failsafe()
    if group.deleting and group.slots[0].owner != NO_SESSION and record.armed:
        # Its owner is not waited for either. If that is alive after all, it registers again.
        record = replace(failsafe.vacated(record), successors=(), version=txn.index)
    elif not (record.former_term or group.deleting):
        remedy = "; to end the wait after the restore, run: coordctl backup end-wait"
        message = f"group '{name}' waits for no former primary in failsafe mode"
        return rejected("Conflict", message + (remedy if state.quiet_ms else ""))
    txn.put_failsafe(name, failsafe.former_stopped(record))
    return Outcome()


def _end_restore_waits(txn: Transaction) -> Outcome:
    """Leaves the waits for primaries that this cluster has granted."""
    state = txn.state
    restore_term = state.settings.epoch << TERM_COUNTER_BITS
    waiting = {
        name: record
        for name, group in state.groups.items()
        if (record := group.failsafe) and 0 < record.former_term == restore_term
    }
    if not (state.quiet_ms or state.awaited or waiting):
        return rejected("Conflict", "nothing waits for the primaries from before a restore")
    for name in (*state.groups, *state.awaited):
        txn.group_changed(name)
    state.quiet_ms, state.awaited = 0, {}
    for name, record in waiting.items():
        txn.put_failsafe(name, failsafe.former_stopped(record))
    return Outcome()
