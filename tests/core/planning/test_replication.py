"""Planned handovers avoid standbys that do not replicate."""

import pytest

from coord.core.planning import requests
from coord.core.replication import Replication, ReplicationState
from coord.core.state import Failback
from coord.errors import Conflict

STOPPED = Replication(state=ReplicationState.STOPPED)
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
