"""The result of a link test must be what an outage would bring."""

from dataclasses import replace
from heapq import heappop, heappush
from itertools import count

import pytest

from coord.agent.supervisor.machine import Supervisor
from coord.agent.supervisor.settings import Rules
from coord.client.failsafe.tracker import AskPromise, SendFailsafeReport
from coord.client.lease.actions import SendHeartbeat
from coord.client.lease.tracker import LeaseTracker
from tests.support.client.failsafe import OWN, TERM, VIEW, B
from tests.support.client.trackers import S1

pytestmark = pytest.mark.slow


def run(lease_ms, round_trip_ms, margin_ms):
    """Returns whether the link passed its test, and whether the work outlasted an outage."""
    tracker, answers, order, reports = LeaseTracker(), [], count(), []
    tracker.add_stop_margin(lambda: margin_ms)
    now, outage_ms = 0, 4 * lease_ms

    def handle(actions):
        for action in actions:
            if isinstance(action, AskPromise):
                heappush(answers, (now + round_trip_ms, next(order), action))
            elif isinstance(action, SendHeartbeat) and now < outage_ms:
                handle(tracker.acked(now, S1, action.sequence))
            elif isinstance(action, SendFailsafeReport) and action.tested and now < outage_ms:
                reports.append(action)

    handle(tracker.opened(0, S1, lease_ms=lease_ms, heartbeat_ms=lease_ms // 3, drift_ppm=10_000))
    handle(tracker.listening(0, OWN))
    view = replace(VIEW, peers=(B,), limit_ms=100 * lease_ms, tested=0)
    handle(tracker.roles(0, S1, 1, {0: TERM}, view))
    survives = True
    while survives and now < 2 * outage_ms:
        now = min(tracker.wake_at(), answers[0][0]) if answers else tracker.wake_at()
        survives = now < tracker.authority.until_ms - margin_ms
        if answers and answers[0][0] == now:
            ask = heappop(answers)[2]
            handle(tracker.promised(now, ask.round, ask.peer))
        else:
            handle(tracker.tick(now))
    return not reports[-1].unreachable, survives


def margin_under_agent(lease_ms):
    supervisor = Supervisor(Rules())
    supervisor.renewed(0, left_ms=lease_ms, lease_ms=lease_ms)
    return supervisor.deadlines.stop_margin_ms()


@pytest.mark.parametrize("lease_ms", [200, 1000, 3000, 60_000])
@pytest.mark.parametrize(
    "margin", [lambda _: 0, lambda ms: ms // 4, lambda ms: ms // 2, margin_under_agent]
)
def test_a_link_passes_only_if_the_work_would_outlast_an_outage(lease_ms, margin):
    percents = range(1, 120, 3)
    results = [run(lease_ms, lease_ms * percent // 100, margin(lease_ms)) for percent in percents]
    assert (True, False) not in results
    assert results[:7] == [(True, True)] * 7  # Up to a fifth of the lease.
    assert results.count((False, True)) <= 2
