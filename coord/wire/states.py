"""Encodes and decodes snapshots of the replicated state (coord.store.v1.State).

A node that starts from a snapshot must behave exactly like one that replayed the log, so the order
of every dictionary is preserved. Derived data (the index of sessions by ID) is not stored, but it
is checked for consistency before anything is written.
"""

from collections import Counter
from collections.abc import Iterable, Iterator
from hashlib import sha256
from itertools import islice
from typing import Any, TypeVar

from google.protobuf.message import DecodeError

from coord.core.history import load_history
from coord.core.ids import GroupName, LogIndex
from coord.core.nodes import Roster
from coord.core.schedule import Appointment
from coord.core.state import (
    Audit,
    Group,
    Member,
    Outcome,
    Session,
    Settings,
    State,
    Transition,
)
from coord.errors import BrokenInvariant
from coord.store.v1 import record_pb2
from coord.wire.records import codec, decode_labels, encode_labels

T = TypeVar("T")
CHUNK_RECORDS = 100
"""Records per chunk: about a millisecond of work."""
_NOT_RENEWED = (LogIndex(-1), 0)
"""Marks a session that has no entry in `State.renewed`. Real log indexes are never negative."""


def encode_state(state: State) -> bytes:
    """Equal states with equal dictionary order give equal bytes.

    Raises BrokenInvariant if the state is inconsistent, so that it is never written to disk.
    """
    return b"".join(encode_in_chunks(state))


def encode_in_chunks(state: State) -> Iterator[bytes]:
    """Encodes the state in small chunks, so that other threads are not blocked for long and the
    state is not in memory twice. Concatenated protobuf messages decode as one merged message. The
    fields are in the order of their numbers, so the bytes equal those of a single message."""
    _check_consistent(state)
    yield _encode_fields(
        settings=codec(Settings).to_fields(state.settings),
        applied=state.applied,
        digest=state.digest,
        highest_term=state.highest_term,
        last_handle=state.last_handle,
    )
    yield from _encode_records("groups", Group, state.groups.values())
    for group, members in state.members.items():
        to_fields = codec(Member).to_fields
        yield _encode_fields(
            members=[{"group": group, "members": [to_fields(one) for one in members.values()]}]
        )
    yield from _encode_records("sessions", Session, state.sessions.values())
    renewals = record_pb2.State(drained_places=encode_labels(state.drained_places.items()))
    for handles in _batches(state.sessions):
        renewed = [state.renewed.get(handle, _NOT_RENEWED) for handle in handles]
        renewals.renewed_index.extend([index for index, _ in renewed])
        renewals.renewed_sequence.extend([sequence for _, sequence in renewed])
    yield renewals.SerializeToString(deterministic=True)
    for transitions in state.history.values():
        yield from _encode_records("history", Transition, transitions)
    yield from _encode_records("audit", Audit, state.audit)
    outcome = codec(Outcome).to_fields
    for batch in _batches(state.requests.items()):
        answers = [{"request_id": id_, "outcome": outcome(answer)} for id_, answer in batch]
        yield _encode_fields(requests=answers)
    yield _encode_fields(
        groups_from_file=state.groups_from_file, history_groups=list(state.history)
    )
    yield from _encode_records("appointments", Appointment, state.appointments.values())
    for drills in state.drills.values():
        yield from _encode_records("drills", Audit, drills)
    yield _encode_fields(quiet_ms=state.quiet_ms, roster=codec(Roster).to_fields(state.roster))
    yield _encode_fields(feature_level=state.feature_level)
    yield from _encode_records("awaited", Group, state.awaited.values())
    rollback = state.rollback and codec(Audit).to_fields(state.rollback)
    yield _encode_fields(receipt_key=state.receipt_key, marks=state.marks, rollback=rollback)
    yield _encode_fields(addresses=state.addresses, sites=state.sites)


def decode_state(data: bytes) -> State:
    """Raises only ValueError if `data` is not a valid state."""
    try:
        return _state_from_proto(record_pb2.State.FromString(data))
    except DecodeError as error:
        raise ValueError(f"not a state: {error}") from error
    except KeyError as error:
        raise ValueError(f"an inconsistent state, or one from a newer version: {error}") from error


def state_digest(state: State) -> bytes:
    """A 32-byte digest of the whole replicated state, including dictionary order.

    It costs as much as a snapshot. `State.digest` is the cheap one, updated with every command.
    """
    return sha256(encode_state(state)).digest()


def _state_from_proto(message: record_pb2.State) -> State:
    if not len(message.sessions) == len(message.renewed_index) == len(message.renewed_sequence):
        raise ValueError("a state with different numbers of sessions and renewals")
    sessions = {
        record.handle: record for record in map(codec(Session).from_proto, message.sessions)
    }
    pairs = zip(message.renewed_index[:], message.renewed_sequence[:], strict=True)
    renewals = zip(sessions, pairs, strict=True)
    member = codec(Member).from_proto
    history: dict[GroupName, list[Transition]] = {
        GroupName(group): [] for group in message.history_groups
    }
    for transition in map(codec(Transition).from_proto, message.history):
        history[transition.group].append(transition)
    drills: dict[GroupName, tuple[Audit, ...]] = {}
    for drill in map(codec(Audit).from_proto, message.drills):
        drills[GroupName(drill.target)] = (*drills.get(GroupName(drill.target), ()), drill)
    outcome = codec(Outcome).from_proto
    return State(
        settings=codec(Settings).from_proto(message.settings),
        applied=LogIndex(message.applied),
        digest=message.digest,
        highest_term=message.highest_term,
        quiet_ms=message.quiet_ms,
        roster=codec(Roster).from_proto(message.roster),
        feature_level=message.feature_level,
        receipt_key=message.receipt_key,
        marks=message.marks,
        addresses=tuple(message.addresses),
        sites=tuple(message.sites),
        rollback=codec(Audit).from_proto(message.rollback) if message.rollback.index else None,
        last_handle=message.last_handle,
        groups={record.name: record for record in map(codec(Group).from_proto, message.groups)},
        temporary_counts=Counter(one.creator for one in message.groups if one.temporary),
        awaited={record.name: record for record in map(codec(Group).from_proto, message.awaited)},
        members={
            GroupName(part.group): {record.id: record for record in map(member, part.members)}
            for part in message.members
        },
        sessions=sessions,
        handles={session.id: handle for handle, session in sessions.items()},
        renewed={
            handle: (LogIndex(index), sequence)
            for handle, (index, sequence) in renewals
            if index != _NOT_RENEWED[0]
        },
        drained_places=dict(decode_labels(message.drained_places)),
        history={group: load_history(transitions) for group, transitions in history.items()},
        audit=tuple(map(codec(Audit).from_proto, message.audit)),
        requests={answer.request_id: outcome(answer.outcome) for answer in message.requests},
        groups_from_file=tuple(map(GroupName, message.groups_from_file)),
        drills=drills,
        appointments={
            record.id: record for record in map(codec(Appointment).from_proto, message.appointments)
        },
    )


def _encode_fields(**fields: Any) -> bytes:
    return record_pb2.State(**fields).SerializeToString(deterministic=True)


def _encode_records(field: str, kind: type, records: Iterable[Any]) -> Iterator[bytes]:
    to_fields = codec(kind).to_fields
    for batch in _batches(records):
        yield _encode_fields(**{field: [to_fields(record) for record in batch]})


def _batches(records: Iterable[T]) -> Iterator[list[T]]:
    rest = iter(records)
    while part := list(islice(rest, CHUNK_RECORDS)):
        yield part


def _check_consistent(state: State) -> None:
    """Compares entry by entry, because comparing whole dictionaries would hold the GIL."""
    handles, sessions = state.handles, state.sessions
    if len(handles) != len(sessions) or any(
        handles.get(session.id) != handle for handle, session in sessions.items()
    ):
        raise BrokenInvariant("the index of sessions by id does not match the live sessions")
    if any(handle not in sessions for handle in state.renewed):
        raise BrokenInvariant("renewals are recorded for sessions that are not live")
