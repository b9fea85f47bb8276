"""Validation of API requests, and conversion of records to responses."""

import pytest
from google.protobuf.duration_pb2 import Duration
from hypothesis import given, settings
from hypothesis import strategies as st

from coord.api.v1 import member_pb2, types_pb2
from coord.core.ids import GroupName, Handle, LogIndex, MemberId, SessionId, Term, WallMs
from coord.core.state import (
    Cause,
    Failback,
    FailoverMode,
    Group,
    GroupSpec,
    Member,
    Opening,
    Pause,
    ReleaseRequest,
    Session,
    Slot,
    State,
    Transition,
    ZonePreference,
)
from coord.errors import InvalidArgument
from coord.wire.api import (
    LABELS_MAX,
    LATEST_MS,
    departed_member_to_proto,
    duration_from_proto,
    duration_to_proto,
    group_to_proto,
    member_to_proto,
    opening_from_proto,
    slot_to_proto,
    spec_from_proto,
    spec_to_proto,
    transition_to_proto,
)

ID = SessionId(b"s" * 16)


def open_request(**given: object) -> member_pb2.Open:
    return member_pb2.Open(**{"group": "payments", "member": "gateway-1", **given})


def session() -> Session:
    return Session(
        handle=Handle(1),
        id=ID,
        group=GroupName("payments"),
        member=MemberId("gateway-1"),
        address="10.0.0.1:80",
    )


def test_an_empty_spec_is_the_default_one() -> None:
    assert spec_from_proto(types_pb2.GroupSpec()) == GroupSpec()


@settings(max_examples=50, deadline=None)
@given(
    st.builds(
        GroupSpec,
        slots=st.integers(1, 100),
        lease_ms=st.integers(0, 10**9),
        failback_hold_ms=st.integers(0, 10**9),
        failover=st.sampled_from(FailoverMode),
        failback=st.sampled_from(Failback),
        zone_preference=st.sampled_from(ZonePreference),
        max_lag=st.integers(0, 2**63 - 1),
        by_progress=st.booleans(),
        resume=st.booleans(),
    )
)
def test_a_spec_survives_a_round_trip(spec: GroupSpec) -> None:
    assert spec_from_proto(spec_to_proto(spec)) == spec


@pytest.mark.parametrize(
    ("message", "field"),
    [
        (types_pb2.GroupSpec(lease=Duration(seconds=-1)), "lease"),
        (types_pb2.GroupSpec(hold=Duration(seconds=10**11)), "hold"),
        (types_pb2.GroupSpec(max_lag=2**63), "max_lag"),
        (types_pb2.GroupSpec(failover=9), "failover"),
    ],
)
def test_the_error_for_an_invalid_spec_names_the_field(
    message: types_pb2.GroupSpec, field: str
) -> None:
    with pytest.raises(InvalidArgument, match=field) as raised:
        spec_from_proto(message)
    assert raised.value.facts == {"field": field}


def test_an_opening_takes_defaults_and_gives_labels_an_order() -> None:
    opening = opening_from_proto(open_request(labels={"b": "2", "a": "1"}), ID)
    assert opening == Opening(
        id=ID,
        group=GroupName("payments"),
        member=MemberId("gateway-1"),
        labels=(("a", "1"), ("b", "2")),
    )


def test_a_truncated_resume_token_is_ignored() -> None:
    assert opening_from_proto(open_request(resume_token=b"r" * 16), ID).resume == b"r" * 16
    assert opening_from_proto(open_request(resume_token=b"cut off"), ID).resume == b""


@pytest.mark.parametrize(
    ("given", "field"),
    [
        ({"group": ""}, "group"),
        ({"member": "two words"}, "member"),
        ({"member": "m" * 129}, "member"),
        ({"address": "a\nb"}, "address"),
        ({"zone": "z" * 201}, "zone"),
        ({"labels": {"": "x"}}, "label"),
        ({"labels": {"rack": "\x1b[31m"}}, "label rack"),
        ({"labels": {f"l{n}": "" for n in range(LABELS_MAX + 1)}}, "labels"),
        ({"weight": 10_001}, "weight"),
    ],
)
def test_an_opening_beyond_a_limit_names_its_field(given: dict[str, object], field: str) -> None:
    with pytest.raises(InvalidArgument, match=field) as raised:
        opening_from_proto(open_request(**given), ID)
    assert raised.value.facts == {"field": field}


@given(st.integers(0, LATEST_MS))
def test_a_duration_survives_a_round_trip(ms: int) -> None:
    assert duration_from_proto(duration_to_proto(ms)) == ms


def test_a_slot_shows_its_owner_or_why_there_is_none() -> None:
    release = ReleaseRequest(asked_at_ms=WallMs(2_000))
    owned = slot_to_proto(3, Slot(term=Term(5), owner=Handle(1), release=release), session())
    assert (owned.index, owned.term, owned.owner, owned.owner_address, owned.moving_to) == (
        3,
        5,
        "gateway-1",
        "10.0.0.1:80",
        "*",
    )
    assert owned.moving_since.ToMilliseconds() == 2_000
    left = Slot(term=Term(5), vacant_cause=Cause.EXPIRED, vacant_since_ms=WallMs(1_500))
    vacant = slot_to_proto(0, left, None)
    assert (vacant.vacant_because, vacant.vacant_since.ToMilliseconds()) == ("expired", 1_500)
    never = slot_to_proto(0, Slot(), None)
    assert not never.vacant_because
    assert not never.HasField("vacant_since")


def test_a_group_shows_whether_it_is_paused() -> None:
    group = Group(name=GroupName("payments"))
    assert not group_to_proto(State(), group).HasField("pause")
    paused = Group(name=GroupName("payments"), pause=Pause(reason="upgrade", since_ms=WallMs(1500)))
    message = group_to_proto(State(), paused).pause
    assert (message.reason, message.since.ToMilliseconds(), message.HasField("until")) == (
        "upgrade",
        1500,
        False,
    )


def test_members_show_their_role_or_how_they_left() -> None:
    member = Member(id=MemberId("gateway-1"), session=Handle(1))
    assert member_to_proto(member, session(), [0]).role == types_pb2.ROLE_PRIMARY
    assert member_to_proto(member, session(), []).role == types_pb2.ROLE_STANDBY
    assert (
        departed_member_to_proto(Member(id=MemberId("x"), ended_cause=Cause.EXPIRED)).state
        == "lost"
    )
    assert (
        departed_member_to_proto(Member(id=MemberId("x"), ended_cause=Cause.CLOSED)).state == "left"
    )


def test_an_unconfirmed_transition_has_a_partial_delay() -> None:
    transition = Transition(
        index=LogIndex(1), group=GroupName("payments"), detect_ms=900, decide_ms=100
    )
    message = transition_to_proto(transition)
    assert message.total.ToMilliseconds() == 1000
    assert not message.HasField("acknowledged")
