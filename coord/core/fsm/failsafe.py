"""Handlers for the commands of failsafe mode. `coord.core.failsafe` has the rules.

The messages here are stored in the replicated state and cannot be reworded (see `coord.core.fsm`).
"""

from dataclasses import replace

from coord.core import failsafe
from coord.core.commands import EndFailsafeWait, ReportFailsafe
from coord.core.fsm.transaction import Transaction, rejected
from coord.core.leases import expiry_wait_ms
from coord.core.state import Failsafe, Outcome, Session, Successor


def report(txn: Transaction, command: ReportFailsafe) -> Outcome:
    state = txn.state
    session = state.sessions.get(command.handle)
    if session is None:
        return rejected("NotFound", "the session has already ended")
    group = state.groups[session.group]
    record = group.failsafe
    if record is None:
        return rejected("Conflict", f"group '{group.name}' is not in failsafe mode")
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
    old = failsafe.find(record, session.member)
    if old is not None and replace(old, since=new.since) == new:
        return record, old
    record = failsafe.registered(txn.state, record, new, is_owner=is_owner)
    return record, record.successors[-1]


def end_wait(txn: Transaction, command: EndFailsafeWait) -> Outcome:
    if txn.state.awaited.pop(command.group, None):
        txn.group_changed(command.group)
    group = txn.state.groups.get(command.group)
    if group is not None and group.failsafe and group.failsafe.former_term == command.term:
        txn.put_failsafe(group.name, failsafe.former_stopped(group.failsafe))
    return Outcome()
