"""A snapshot preserves the state exactly, including dictionary order."""

from contextlib import suppress
from dataclasses import replace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from coord.core.ids import GroupName, Handle, LogIndex, MemberId, SessionId, SlotIndex, Term, WallMs
from coord.core.schedule import Appointment
from coord.core.state import (
    Audit,
    Cause,
    Group,
    GroupSpec,
    Member,
    Move,
    Opening,
    Outcome,
    Pause,
    ReleaseRequest,
    Session,
    Settings,
    Slot,
    State,
    Transition,
    Verdict,
)
from coord.errors import BrokenInvariant
from coord.store.v1 import record_pb2
from coord.wire.states import decode_state, encode_state, state_digest

PAYMENTS, LEDGER, QUIET = GroupName("payments"), GroupName("ledger"), GroupName("quiet")


def session(handle: int, member: str) -> Session:
    return Session(
        handle=Handle(handle),
        id=SessionId(bytes([handle]) * 16),
        group=PAYMENTS,
        member=MemberId(member),
        labels=(("rack", "7"), ("os", "")),
        priority=-5,
        ttl_ms=3000,
    )


def busy_state() -> State:
    """A state with every field set, and nothing in alphabetical or numerical order."""
    second, first = session(9, "b"), session(3, "a")
    queued = Opening(id=SessionId(b"n" * 16), group=PAYMENTS, member=MemberId("a"))
    moved = Transition(
        index=LogIndex(70),
        group=PAYMENTS,
        cause=Cause.EXPIRED,
        moves=(Move(slot=SlotIndex(0), term=Term(2**40 + 1), new=MemberId("b")),),
        verdicts=(Verdict(member=MemberId("a"), reason="drained"),),
    )
    releasing = Slot(
        term=Term(2**40 + 1), owner=Handle(9), release=ReleaseRequest(to=MemberId("a"))
    )
    return State(
        settings=Settings(cluster_id="c1", epoch=1),
        applied=LogIndex(99),
        digest=b"\x00\xff",
        highest_term=1,
        last_handle=9,
        groups={
            PAYMENTS: Group(name=PAYMENTS, slots=(releasing, Slot()), pause=Pause(reason="")),
            LEDGER: Group(name=LEDGER, spec=GroupSpec(slots=0, failback_hold_ms=0), slots=()),
        },
        members={
            PAYMENTS: {
                MemberId("b"): Member(id=MemberId("b"), session=Handle(9)),
                MemberId("a"): Member(id=MemberId("a"), session=Handle(3), queued=queued),
            },
            LEDGER: {},
        },
        sessions={Handle(9): second, Handle(3): first},
        handles={second.id: Handle(9), first.id: Handle(3)},
        renewed={Handle(9): (LogIndex(98), 2**64 - 1)},
        drained_places={"zone:b": "power", "region:a": ""},
        history={QUIET: (), PAYMENTS: (moved, replace(moved, index=LogIndex(71))), LEDGER: ()},
        audit=(Audit(index=LogIndex(5), at_ms=WallMs(7), action="pause"),),
        requests={"z": Outcome(error="NotFound"), "a": Outcome(term=Term(4))},
        groups_from_file=(PAYMENTS, LEDGER),
        drills={LEDGER: (Audit(index=LogIndex(3), action="drill", target="ledger"),)},
        appointments={
            "9": Appointment(id="9", group=LEDGER),
            "10": Appointment(id="10", group=PAYMENTS),
        },
    )


def test_a_state_survives_a_round_trip() -> None:
    assert decode_state(encode_state(busy_state())) == busy_state()
    assert decode_state(encode_state(State())) == State()


def test_dictionary_order_is_preserved() -> None:
    before, after = busy_state(), decode_state(encode_state(busy_state()))
    for name in (
        "groups",
        "members",
        "sessions",
        "handles",
        "drained_places",
        "history",
        "requests",
    ):
        assert list(getattr(after, name)) == list(getattr(before, name)), name
    assert list(after.members[PAYMENTS]) == list(before.members[PAYMENTS])


def test_equal_states_are_equal_bytes() -> None:
    data = encode_state(busy_state())
    assert data == encode_state(busy_state()) == encode_state(decode_state(data))


def test_the_digest_sees_any_difference() -> None:
    one, other = busy_state(), busy_state()
    assert state_digest(one) == state_digest(other)
    other.renewed[Handle(9)] = (LogIndex(98), 0)
    assert state_digest(one) != state_digest(other)


def test_an_inconsistent_state_is_not_written() -> None:
    lost = busy_state()
    lost.handles.popitem()
    with pytest.raises(BrokenInvariant, match="index of sessions"):
        encode_state(lost)
    stray = busy_state()
    stray.renewed[Handle(77)] = (LogIndex(1), 1)
    with pytest.raises(BrokenInvariant, match="not live"):
        encode_state(stray)


@pytest.mark.parametrize(
    "message",
    [
        record_pb2.State(sessions=[{"handle": 1}]),
        record_pb2.State(history=[{"group": "nobody"}]),
        record_pb2.State(groups=[{"name": "payments"}]),
        record_pb2.State(members=[{"members": [{"ended_cause": 99}]}]),
    ],
)
def test_an_invalid_state_raises_value_error(message: record_pb2.State) -> None:
    with pytest.raises(ValueError, match=r"state|without"):
        decode_state(message.SerializeToString())
    with pytest.raises(ValueError, match="not a state"):
        decode_state(b"\xff" + message.SerializeToString())


@settings(max_examples=100, deadline=None)
@given(st.lists(st.tuples(st.integers(0), st.integers(0, 255)), min_size=1, max_size=3))
def test_corrupt_bytes_raise_only_value_error(damage: list[tuple[int, int]]) -> None:
    data = bytearray(encode_state(busy_state()))
    for offset, value in damage:
        data[offset % len(data)] = value
    with suppress(ValueError):
        decode_state(bytes(data))
