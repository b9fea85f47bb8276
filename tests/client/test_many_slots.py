"""A member with thousands of slots: what each costs does not depend on how many there are."""

import time

import coord
from coord.client.driver import GATHER_MS, RELEASED_MAX
from coord.client.session import Action, Promote, SendHeartbeat, SendReleased
from tests.client.cluster import Cluster
from tests.client.keepers import S1, only, standby

SLOTS = 5_000


def test_slots_that_move_one_by_one_are_not_all_told_of_each_time() -> None:
    """Each is taken away and granted anew; the work under its last term stops one after the other,
    five in a millisecond."""
    tracker = standby(0)
    assert len(only(Promote, tracker.roles(1, S1, 10, dict.fromkeys(range(SLOTS), 1)))) == SLOTS
    again = tracker.roles(2, S1, 11, dict.fromkeys(range(SLOTS), 2))
    assert not only(Promote, again)
    actions: list[Action] = []
    for slot in range(SLOTS):
        actions += tracker.stopped(3 + slot // 5, slot, 1)
    assert [taken.slot for taken in only(Promote, actions)] == list(range(SLOTS))
    beats = only(SendHeartbeat, actions)
    assert len(beats) <= 2 * 1000 // 50
    # Until they are acknowledged, all are told of again, but only so often.
    tracker.acked(1010, S1, beats[-1].sequence)
    assert len(tracker.authority.terms) == SLOTS


def test_slots_that_are_asked_back_one_by_one_are_released_once_each() -> None:
    tracker = standby(0)
    tracker.roles(1, S1, 10, dict.fromkeys(range(SLOTS), 1))
    actions: list[Action] = []
    for slot in range(SLOTS):
        now = 2 + slot // 10
        actions += tracker.release_requested(now, S1, slot, 1, 10_000, "")
        actions += tracker.stopped(now, slot, 1)
    assert [given.slot for given in only(SendReleased, actions)] == list(range(SLOTS))
    assert not tracker.authority.terms


async def test_releases_travel_together_and_do_not_overrun_the_stream() -> None:
    """A message for each would fill the stream's queue, end the stream, and begin again."""
    async with (
        # One node: unlike real ones, these do not repeat release requests on another stream.
        Cluster(nodes=1, slots=SLOTS, heartbeat_ms=3000, lease_ms=60_000) as cluster,
        coord.Member("payments", "a", endpoints=cluster.endpoints) as member,
    ):
        await member.until_primary(SLOTS - 1)
        cluster.grant = lambda avoid=b"": None  # type: ignore[method-assign]
        began = time.monotonic()
        for slot in range(SLOTS):
            cluster.ask_release(slot)
        await cluster.until(lambda: not cluster.owners)
        told = [message for _, kind, message in cluster.heard if kind == "released"]
        assert sum(len(message.slot_terms) for message in told) >= SLOTS
        intervals = 1 + (time.monotonic() - began) * 1000 / (GATHER_MS - 1)  # Whole ms are read.
        assert sum(len(message.slot_terms) < RELEASED_MAX for message in told) <= intervals
        assert max(len(message.slot_terms) for message in told) <= RELEASED_MAX
