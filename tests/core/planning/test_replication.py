"""Planned handovers avoid standbys that do not replicate."""

import pytest

from coord.core.commands import SetDrain
from coord.core.planning import requests
from coord.core.planning.explain import explain
from coord.core.replication import Replication, ReplicationState
from coord.core.state import Failback
from coord.errors import Conflict

STOPPED = Replication(state=ReplicationState.STOPPED)
DISCONNECTED = Replication(state=ReplicationState.DISCONNECTED)
STREAMING = Replication(state=ReplicationState.STREAMING)


def with_stopped_standby(cluster, **spec):
    cluster.create(**spec)
    cluster.join("a")
    cluster.run_planner()
    cluster.join("b", priority=10)
    cluster.report("b", replication=STOPPED)


def test_failback_waits_for_replication(cluster):
    with_stopped_standby(cluster, failback=Failback.WHEN_HEALTHY, failback_hold_ms=500)
    cluster.advance_ms(3000, alive=["a", "b"])
    assert cluster.state.groups[cluster.group].slots[0].release is None
    cluster.report("b", replication=STREAMING)
    cluster.advance_ms(3000, alive=["a", "b"])
    assert cluster.state.groups[cluster.group].slots[0].release.to == "b"


def test_switchover_avoids_a_standby_whose_replication_has_stopped(cluster):
    with_stopped_standby(cluster)
    for target in ("b", ""):
        with pytest.raises(Conflict, match="does not replicate"):
            requests.switchover(cluster.view, cluster.group, 0, target)
    cluster.join("c")
    assert requests.switchover(cluster.view, cluster.group, 0, "").asked[0].to == "c"


@pytest.mark.parametrize(("progress", "successor"), [(5, "c"), (6, "b")])
def test_a_stopped_standby_is_preferred_only_if_it_has_more_data(cluster, progress, successor):
    with_stopped_standby(cluster, by_progress=True)
    cluster.join("c")
    cluster.report("b", replication=STOPPED, progress=progress)
    cluster.report("c", replication=STREAMING, progress=5)
    cluster.advance_ms(1100, alive=["b", "c"])
    assert cluster.primary() == successor


def streaming(lag_ms):
    return Replication(state=ReplicationState.STREAMING, lag=4096, lag_ms=lag_ms)


def with_two_standbys(cluster, *, priority=0, **spec):
    cluster.create(by_progress=True, **spec)
    cluster.join("a")
    cluster.run_planner()
    cluster.join("b", priority=priority)
    cluster.join("c")


def release(cluster):
    return cluster.state.groups[cluster.group].slots[0].release


@pytest.mark.parametrize(
    ("priority", "progress", "lag_ms", "successor"),
    [
        (0, 5, 1200, "b"),
        (0, 5, 3000, "c"),
        (9, 5, 3000, "b"),
        (9, 5, 30_000, "c"),
        (0, 6, 30_000, "b"),
    ],
)
def test_a_failover_weighs_data_priority_and_lag(cluster, priority, progress, lag_ms, successor):
    with_two_standbys(cluster, priority=priority)
    cluster.report("b", replication=streaming(lag_ms), progress=progress)
    cluster.report("c", replication=streaming(500), progress=5)
    cluster.advance_ms(1100, alive=["b", "c"])
    assert cluster.primary() == successor


def test_a_switchover_chooses_a_standby_that_keeps_up(cluster):
    with_two_standbys(cluster)
    cluster.report("b", replication=streaming(25_000), progress=6)
    cluster.report("c", replication=streaming(500), progress=5)
    assert requests.switchover(cluster.view, cluster.group, 0, "").asked[0].to == "c"
    with pytest.raises(Conflict, match=r"25.0 s behind.*coordctl failover payments --to b"):
        requests.switchover(cluster.view, cluster.group, 0, "b")
    summary = explain(cluster.view, cluster.group).summary
    assert "A planned move to b waits, because it is 25.0 s behind the primary." in summary


def test_a_switchover_needs_a_report_that_is_newer_than_the_request(cluster):
    with_two_standbys(cluster)
    cluster.report("b", replication=streaming(500))
    since_ms = cluster.view.leases.now_ms
    cluster.advance_ms(1500, alive="abc")
    with pytest.raises(Conflict, match="current lag"):
        requests.switchover(cluster.view, cluster.group, 0, "b", since_ms=since_ms)
    cluster.advance_ms(600, alive="abc")
    assert requests.switchover(cluster.view, cluster.group, 0, "b", since_ms=since_ms).asked


@pytest.mark.parametrize(
    ("standby", "primary"),
    [
        (streaming(25_000), {"health": 2}),
        (DISCONNECTED, {"health": 2}),
        (DISCONNECTED, {"replication": Replication(state=ReplicationState.STARTING)}),
    ],
)
def test_only_a_primary_that_serves_holds_up_a_switchover(pair, standby, primary):
    pair.report("b", replication=standby)
    with pytest.raises(Conflict, match="yet"):
        requests.switchover(pair.view, pair.group, 0, "b")
    pair.report("a", **primary)
    assert requests.switchover(pair.view, pair.group, 0, "b").asked


@pytest.mark.parametrize("move", ["drain", "failback"])
def test_an_automatic_move_waits_for_a_standby_to_catch_up(cluster, move):
    failback = Failback.WHEN_HEALTHY if move == "failback" else Failback.NEVER
    with_two_standbys(cluster, priority=9, failback=failback, failback_hold_ms=500)
    for member in "bc":
        cluster.report(member, replication=streaming(25_000))
    if move == "drain":
        cluster.apply(SetDrain(request_id="r", group=cluster.group, member="a", drained=True))
    cluster.advance_ms(3000, alive="abc")
    assert release(cluster) is None
    cluster.report("b", replication=streaming(500))
    cluster.advance_ms(600, alive="abc")
    assert release(cluster).to == "b"


def test_failback_under_load_does_not_need_the_newest_report(cluster):
    with_two_standbys(cluster, priority=9, failback=Failback.WHEN_HEALTHY, failback_hold_ms=500)
    cluster.report("b", replication=streaming(0), progress=5)
    cluster.report("c", replication=streaming(0), progress=6)
    cluster.advance_ms(3000, alive="abc")
    assert release(cluster).to == "b"


def test_a_drain_waits_for_a_report_of_the_lag_from_after_its_start(cluster):
    """An earlier one may predate a large transaction."""
    cluster.create()
    cluster.join("a")
    cluster.run_planner()
    cluster.join("b")
    cluster.report("b", replication=streaming(0))
    cluster.advance_ms(400, alive="ab")
    cluster.apply(SetDrain(request_id="d", group=cluster.group, member="a", drained=True))
    cluster.run_planner()
    assert release(cluster) is None
    cluster.advance_ms(3000, alive="ab")
    assert release(cluster) is not None


def test_failback_without_a_reported_lag_waits_for_the_progress_that_another_standby_had(cluster):
    with_two_standbys(cluster, priority=9, failback=Failback.WHEN_HEALTHY, failback_hold_ms=500)
    cluster.report("b", progress=5)
    cluster.report("c", progress=6)
    cluster.advance_ms(700, alive="abc")
    assert release(cluster) is None
    cluster.report("b", progress=6)
    cluster.report("c", progress=7)
    cluster.advance_ms(300, alive="abc")
    assert release(cluster).to == "b"
