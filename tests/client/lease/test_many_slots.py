"""A member with thousands of slots: the cost per slot does not grow with their number."""

import time

import pytest

import coord
from coord.client.lease.actions import Action, Promote, SendHeartbeat, SendReleased
from coord.client.member.releases import RELEASE_BATCH_MS, RELEASED_MAX
from tests.support.client.fake_cluster import FakeCluster
from tests.support.client.trackers import S1, only, standby
from tests.support.waiting import until

SLOTS = 5_000


def test_confirmations_of_slots_that_move_one_by_one_are_batched() -> None:
    """Each slot is revoked and granted again. The old work stops slot by slot, five per ms."""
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
    # Unacknowledged terms are resent, but at a limited rate.
    tracker.acked(1010, S1, beats[-1].sequence)
    assert len(tracker.authority.terms) == SLOTS


def test_slots_that_are_requested_one_by_one_are_released_once_each() -> None:
    tracker = standby(0)
    tracker.roles(1, S1, 10, dict.fromkeys(range(SLOTS), 1))
    actions: list[Action] = []
    for slot in range(SLOTS):
        now = 2 + slot // 10
        actions += tracker.release_requested(now, S1, slot, 1, 10_000, "")
        actions += tracker.stopped(now, slot, 1)
    assert [release.slot for release in only(SendReleased, actions)] == list(range(SLOTS))
    assert not tracker.authority.terms


@pytest.mark.slow
async def test_releases_are_batched_and_do_not_overflow_the_stream() -> None:
    """One message per slot would fill the stream's queue and drop the stream, again and again."""
    async with (
        # One node: unlike real ones, these do not repeat release requests on another stream.
        FakeCluster(nodes=1, slots=SLOTS, heartbeat_ms=3000, lease_ms=60_000) as cluster,
        coord.Member("payments", "a", endpoints=cluster.endpoints) as member,
    ):
        await member.until_primary(SLOTS - 1)
        cluster.grant = lambda avoid=b"": None  # type: ignore[method-assign]
        started = time.monotonic()
        for slot in range(SLOTS):
            cluster.request_release(slot)
        await until(lambda: not cluster.owners)
        messages = [message for _, kind, message in cluster.received if kind == "released"]
        assert sum(len(message.slot_terms) for message in messages) >= SLOTS
        intervals = 1 + (time.monotonic() - started) * 1000 / (
            RELEASE_BATCH_MS - 1
        )  # Whole ms are read.
        assert sum(len(message.slot_terms) < RELEASED_MAX for message in messages) <= intervals
        assert max(len(message.slot_terms) for message in messages) <= RELEASED_MAX
