"""Converts the messages of failsafe mode between the API and the replicated state."""

from collections.abc import Container

from coord.api.v1 import failsafe_pb2
from coord.core import failsafe
from coord.core.commands import ReportFailsafe, ReportStopped
from coord.core.ids import NO_SESSION, GroupName, LogIndex, MemberId, Term
from coord.core.state import Group, Session, State, Successor
from coord.errors import InvalidArgument
from coord.wire.api import duration_to_proto


def roles_to_proto(state: State, group: Group, session: Session) -> failsafe_pb2.FailsafeRoles:
    record, slot = group.failsafe, group.slots[0]
    assert record is not None
    own = next((entry for entry in record.successors if entry.session == session.handle), None)
    names, stops = failsafe.requirements(record, session.member)
    return failsafe_pb2.FailsafeRoles(
        cluster_id=state.settings.cluster_id,
        version=record.version,
        limit=duration_to_proto(group.spec.failsafe_ms),
        successors=[
            _successor_to_proto(entry)
            for entry in record.successors
            if entry.member != session.member
        ],
        registered=_successor_to_proto(own) if own else None,
        lowest_term=slot.term + (slot.owner == NO_SESSION),
        former_term=record.former_term,
        former_promise=duration_to_proto(record.former_promise_ms),
        acknowledged=record.confirmed,
        confirmed=own is not None and own.since <= record.confirmed,
        tested=record.tested,
        unreachable=record.unreachable,
        earlier_names=sorted(names),
        stopped_certificates=sorted(stops),
    )


def _successor_to_proto(entry: Successor) -> failsafe_pb2.Successor:
    return failsafe_pb2.Successor(
        member=entry.member,
        incarnation=entry.incarnation,
        address=entry.address,
        certificate=entry.certificate,
        promise=duration_to_proto(entry.promise_ms),
    )


def report_from_proto(
    state: State, session: Session, report: failsafe_pb2.FailsafeReport, request_id: str
) -> ReportFailsafe | None:
    """None if the report can have no effect. Raises InvalidArgument."""
    for name in ("incarnation", "address", "certificate"):
        if not getattr(report, name):
            raise InvalidArgument(f"a failsafe report needs {name}", field=name)
    record = state.groups[session.group].failsafe
    if record is None or not failsafe.has_room(state, record, session.member):
        return None
    return ReportFailsafe(
        request_id=request_id,
        handle=session.handle,
        incarnation=report.incarnation,
        address=report.address,
        certificate=report.certificate,
        acknowledged=LogIndex(report.acknowledged),
        lowest_term=Term(report.lowest_term),
        tested=LogIndex(report.tested),
        unreachable=tuple(MemberId(member) for member in report.unreachable),
        stopped_certificates=tuple(report.stopped_certificates),
    )


def stop_report(
    state: State,
    group: GroupName,
    member: MemberId,
    request_id: str,
    *,
    certificates: Container[str] = (),
    witness: str = "",
) -> ReportStopped | None:
    """None unless the stopped `certificates`, or the exit that `witness` saw, are news about the
    successor."""
    record = state.groups[group].failsafe if group in state.groups else None
    if record is None:
        return None
    for entry in reversed(failsafe.provable(record)):  # Those that a former primary knows first.
        if entry.member != member or entry.stopped:
            continue
        if (
            "" != witness == entry.witness
            or failsafe.fingerprint(entry.certificate) in certificates
        ):
            return ReportStopped(
                request_id=request_id, group=group, member=member, certificate=entry.certificate
            )
    return None
