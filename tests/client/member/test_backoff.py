from coord.api.v1 import member_pb2
from coord.client.member.backoff import FIRST_MS, PromotionBackoff


def test_stepping_down_from_one_of_several_slots_waits_but_stays_healthy():
    backoff, heartbeat = PromotionBackoff(), member_pb2.Beat()
    assert backoff.failed(0, 1, "stepped down", unhealthy=False) == FIRST_MS
    assert backoff.failed(1000, 1, "stepped down", unhealthy=False) == 2 * FIRST_MS
    backoff.adjust_health(1001, heartbeat, owned=3)
    assert not heartbeat.health
