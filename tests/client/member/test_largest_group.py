"""A member that owns every slot of the largest group."""

import pytest

import coord
from coord.api.v1 import member_pb2
from coord.client.lease.actions import Promote, SendHeartbeat, SendReleased
from coord.client.lease.promotions import UNCONFIRMED_MAX
from coord.client.lease.tracker import LeaseTracker
from coord.core.spec import SLOTS_MAX
from tests.support.client.fake_cluster import FakeCluster

MESSAGE_MAX = 256 << 10
OWNED = {slot: (1 << 60) + slot for slot in range(SLOTS_MAX)}  # Terms after a restore.


def grant_all(tracker, promote_ms):
    """Acknowledges every heartbeat until all slots are confirmed. Returns the time by then."""
    now, confirmed = 0, {}
    actions = tracker.opened(now, b"s", lease_ms=3000, heartbeat_ms=1000, drift_ppm=0)
    actions += tracker.roles(now, b"s", 1, OWNED)
    while confirmed != OWNED:
        assert now < 60_000
        now += 10 + promote_ms * sum(isinstance(one, Promote) for one in actions)
        heartbeats, actions = (
            [one for one in actions if isinstance(one, SendHeartbeat)],
            tracker.tick(now),
        )
        for heartbeat in heartbeats:
            taken = [{"slot": slot, "term": term} for slot, term in heartbeat.taken]
            assert member_pb2.Beat(taken=taken).ByteSize() < MESSAGE_MAX
            confirmed.update(heartbeat.taken)
            actions += tracker.acked(now, b"s", heartbeat.sequence)
    return now


@pytest.mark.parametrize("promote_ms", [0, 1])
def test_the_lease_is_renewed_while_the_slots_are_promoted(promote_ms):
    tracker = LeaseTracker(UNCONFIRMED_MAX)
    now = grant_all(tracker, promote_ms)
    assert all(tracker.is_primary(slot, now) for slot in OWNED)


@pytest.mark.slow
def test_most_releases_are_repeated_only_once_a_node_answers():
    def releases(actions):
        return sum(isinstance(one, SendReleased) for one in actions)

    tracker = LeaseTracker(UNCONFIRMED_MAX)
    now = grant_all(tracker, 0) + 3000
    for slot, term in OWNED.items():
        tracker.stopped(now, slot, term)
    assert 0 < releases(tracker.stream_lost(now + 3000)) <= SLOTS_MAX // 10
    (heartbeat,) = (one for one in tracker.tick(now + 5000) if isinstance(one, SendHeartbeat))
    tracker.acked(now + 5000, b"s", heartbeat.sequence)
    assert releases(tracker.tick(now + 6000)) == SLOTS_MAX


async def test_a_member_confirms_its_slots_in_batches():
    slots = 2 * UNCONFIRMED_MAX + 1
    async with (
        FakeCluster(slots=slots, heartbeat_ms=3000, lease_ms=60_000) as cluster,
        coord.Member("payments", "a", endpoints=cluster.endpoints) as member,
    ):
        await member.until_primary(slots - 1)
        beats = [message.beats[0] for _, kind, message in cluster.received if kind == "beats"]
        assert max(len(heartbeat.taken) for heartbeat in beats) == UNCONFIRMED_MAX
