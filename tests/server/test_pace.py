"""Who floods a node waits himself."""

from typing import Any

from coord.api.v1 import member_pb2
from coord.config.access import Access, Role
from coord.server.access import OPENING_POINTS, POINTS_MAX, Caller, Doorkeeper
from coord.server.pace import BEATS_PER_S, BURST_S, Pace
from tests.server.one_node import Clock


def pace_of(clock: Clock, sessions: int, caller: Caller = Caller()) -> Pace:
    keeper = Doorkeeper(clock, entries=[Access(name="gateway", role=Role.MEMBER)])
    return Pace(clock, keeper, caller, lambda: sessions)


def test_an_agent_with_a_thousand_members_is_never_slowed() -> None:
    clock = Clock()
    pace = pace_of(clock, 1000)
    assert not any(pace.rest_s(0) for _ in range(1000)), "all of them open their sessions at once"
    for _ in range(100):
        clock.ms += 100
        assert pace.rest_s(1000) == 0


def test_a_member_is_never_slowed_for_the_heartbeats_that_it_was_told_to_send() -> None:
    clock = Clock()
    pace = Pace(clock, Doorkeeper(clock), Caller(), lambda: 1, heartbeat_ms=10)
    for _ in range(6000):
        clock.ms += 10
        assert pace.rest_s(2) == 0


def test_a_flood_is_read_at_the_pace_that_its_sessions_need() -> None:
    clock = Clock()
    pace, read = pace_of(clock, 2), 0
    begun_ms = clock.ms
    while clock.ms < begun_ms + 60_000:
        clock.ms += 1 + int(1000 * pace.rest_s(1))
        read += 1
    assert read <= 2 * BEATS_PER_S * (60 + BURST_S) + 1


def test_who_opens_sessions_over_and_over_rests_whatever_connection_he_uses() -> None:
    clock, caller = Clock(), Caller("gateway", Role.MEMBER)
    keeper = Doorkeeper(clock)
    paces = [Pace(clock, keeper, caller, lambda: 1) for _ in range(2)]
    openings = POINTS_MAX // OPENING_POINTS
    assert not any(paces[0].rest_s(0) for _ in range(openings))
    assert paces[1].rest_s(0) > 0


async def test_one_member_floods_its_node_and_another_is_heard_at_once(serving: Any) -> None:
    async with serving() as world:
        world.node.create("payments")
        loud, calm = world.connect(), world.connect()
        opened = await loud.join("payments", "loud")
        beat = member_pb2.Beat(session_id=opened.session_id, detail="x")
        request = member_pb2.SessionRequest(beats=member_pb2.Beats(beats=[beat]))
        flood = int(3 * BURST_S * BEATS_PER_S)
        for _ in range(flood):
            await loud.call.write(request)
        other = await calm.join("payments", "calm")
        sequence = await calm.beat(other.session_id)
        assert (await calm.read("acks")).acks[0].sequence == sequence
        assert world.node.beaten < flood, "all of it was read"
