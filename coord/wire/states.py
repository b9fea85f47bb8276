"""A whole replicated state <-> the bytes of a snapshot (coord.store.v1.State).

A node that starts from a snapshot must go on exactly like one that replayed the log, so equality
is not enough: the order of every dictionary comes back as well. What can be derived (a session's
handle by its id) is not stored, but checked to be derivable before anything is written.
"""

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
from coord.wire.records import codec, labels_back, labels_out

T = TypeVar("T")
AT_ONCE = 100
"""Records in one part: about a millisecond's work."""
_NOT_RENEWED = (LogIndex(-1), 0)
"""Stands for a session that `State.renewed` says nothing about; no log has an index below 0."""


def encode_state(state: State) -> bytes:
    """Equal states in equal order give equal bytes.

    Raises BrokenInvariant if the state contradicts itself: such a snapshot must not reach a disk.
    """
    _check_derivable(state)
    return b"".join(_parts(state))


def _parts(state: State) -> Iterator[bytes]:
    """Messages written one after the other are read as one that has the fields of all. So a large
    state is written in small parts: nobody waits for long, and none of it is in memory twice. The
    fields come in the order of their numbers, as in one piece."""
    yield _written(
        settings=codec(Settings).fields_of(state.settings),
        applied=state.applied,
        digest=state.digest,
        highest_term=state.highest_term,
        last_handle=state.last_handle,
    )
    yield from _written_of("groups", Group, state.groups.values())
    for group, members in state.members.items():
        fields_of = codec(Member).fields_of
        yield _written(
            members=[{"group": group, "members": [fields_of(one) for one in members.values()]}]
        )
    yield from _written_of("sessions", Session, state.sessions.values())
    renewals = record_pb2.State(closed_places=labels_out(state.closed_places.items()))
    for handles in _some(state.sessions):
        renewed = [state.renewed.get(handle, _NOT_RENEWED) for handle in handles]
        renewals.renewed_index.extend([index for index, _ in renewed])
        renewals.renewed_sequence.extend([sequence for _, sequence in renewed])
    yield renewals.SerializeToString(deterministic=True)
    for transitions in state.history.values():
        yield from _written_of("history", Transition, transitions)
    yield from _written_of("audit", Audit, state.audit)
    outcome = codec(Outcome).fields_of
    for some in _some(state.requests.items()):
        answers = [{"request_id": id_, "outcome": outcome(answer)} for id_, answer in some]
        yield _written(requests=answers)
    yield _written(seeded=state.seeded, history_groups=list(state.history))
    yield from _written_of("appointments", Appointment, state.appointments.values())
    for drills in state.drills.values():
        yield from _written_of("drills", Audit, drills)
    yield _written(quiet_ms=state.quiet_ms, roster=codec(Roster).fields_of(state.roster))
    yield _written(feature_level=state.feature_level)


def decode_state(data: bytes) -> State:
    """Raises ValueError, and nothing else, for whatever is not a state."""
    try:
        return _state_of(record_pb2.State.FromString(data))
    except DecodeError as error:
        raise ValueError(f"not a state: {error}") from error
    except KeyError as error:
        raise ValueError(
            f"a state that contradicts itself, or a newer version's: {error}"
        ) from error


def stored_feature_level(data: bytes) -> int:
    """The feature level of an encoded state; 0 if `data` is not one."""
    try:
        return record_pb2.StateLevel.FromString(data).feature_level
    except DecodeError:
        return 0


def state_digest(state: State) -> bytes:
    """32 bytes that differ if anything replicated differs, order included.

    Costs as much as writing a snapshot; `State.digest` is the cheap one, kept with every command.
    """
    return sha256(encode_state(state)).digest()


def _state_of(message: record_pb2.State) -> State:
    if not len(message.sessions) == len(message.renewed_index) == len(message.renewed_sequence):
        raise ValueError("a state whose sessions and renewals do not pair up")
    sessions = {found.handle: found for found in map(codec(Session).record_of, message.sessions)}
    pairs = zip(message.renewed_index[:], message.renewed_sequence[:], strict=True)
    noted = zip(sessions, pairs, strict=True)
    member = codec(Member).record_of
    history: dict[GroupName, list[Transition]] = {
        GroupName(group): [] for group in message.history_groups
    }
    for transition in map(codec(Transition).record_of, message.history):
        history[transition.group].append(transition)
    drills: dict[GroupName, tuple[Audit, ...]] = {}
    for drill in map(codec(Audit).record_of, message.drills):
        drills[GroupName(drill.target)] = (*drills.get(GroupName(drill.target), ()), drill)
    outcome = codec(Outcome).record_of
    return State(
        settings=codec(Settings).record_of(message.settings),
        applied=LogIndex(message.applied),
        digest=message.digest,
        highest_term=message.highest_term,
        quiet_ms=message.quiet_ms,
        roster=codec(Roster).record_of(message.roster),
        feature_level=message.feature_level,
        last_handle=message.last_handle,
        groups={found.name: found for found in map(codec(Group).record_of, message.groups)},
        members={
            GroupName(part.group): {found.id: found for found in map(member, part.members)}
            for part in message.members
        },
        sessions=sessions,
        handles={session.id: handle for handle, session in sessions.items()},
        renewed={
            handle: (LogIndex(index), sequence)
            for handle, (index, sequence) in noted
            if index != _NOT_RENEWED[0]
        },
        closed_places=dict(labels_back(message.closed_places)),
        history={group: load_history(transitions) for group, transitions in history.items()},
        audit=tuple(map(codec(Audit).record_of, message.audit)),
        requests={answer.request_id: outcome(answer.outcome) for answer in message.requests},
        seeded=tuple(map(GroupName, message.seeded)),
        drills=drills,
        appointments={
            found.id: found for found in map(codec(Appointment).record_of, message.appointments)
        },
    )


def _written(**fields: Any) -> bytes:
    return record_pb2.State(**fields).SerializeToString(deterministic=True)


def _written_of(field: str, kind: type, records: Iterable[Any]) -> Iterator[bytes]:
    fields_of = codec(kind).fields_of
    for some in _some(records):
        yield _written(**{field: [fields_of(record) for record in some]})


def _some(records: Iterable[T]) -> Iterator[list[T]]:
    rest = iter(records)
    while part := list(islice(rest, AT_ONCE)):
        yield part


def _check_derivable(state: State) -> None:
    """One by one: while whole dictionaries are compared, no other thread gets a turn."""
    handles, sessions = state.handles, state.sessions
    if len(handles) != len(sessions) or any(
        handles.get(session.id) != handle for handle, session in sessions.items()
    ):
        raise BrokenInvariant("the index of sessions by id is not that of the live sessions")
    if any(handle not in sessions for handle in state.renewed):
        raise BrokenInvariant("renewals are noted for sessions that are not live")
