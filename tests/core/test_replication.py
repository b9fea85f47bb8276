"""Planned handovers avoid standbys that do not replicate."""

import pytest

from coord.core.planning import requests as wishes
from coord.core.replication import Replication, ReplicationState
from coord.core.state import Failback
from coord.errors import Conflict

STOPPED = Replication(state=ReplicationState.STOPPED)
STREAMING = Replication(state=ReplicationState.STREAMING)


def with_stopped_standby(rules, **spec):
    rules.create(**spec)
    rules.join("a")
    rules.act()
    rules.join("b", priority=10)
    rules.report("b", replication=STOPPED)


def test_failback_waits_for_replication(rules):
    with_stopped_standby(rules, failback=Failback.WHEN_HEALTHY, failback_hold_ms=500)
    rules.pass_ms(3000, beating=["a", "b"])
    assert rules.state.groups[rules.group].slots[0].release is None
    rules.report("b", replication=STREAMING)
    rules.pass_ms(3000, beating=["a", "b"])
    assert rules.state.groups[rules.group].slots[0].release.to == "b"


def test_switchover_avoids_a_standby_whose_replication_has_stopped(rules):
    with_stopped_standby(rules)
    for target in ("b", ""):
        with pytest.raises(Conflict, match="does not replicate"):
            wishes.switchover(rules.view, rules.group, 0, target)
    rules.join("c")
    assert wishes.switchover(rules.view, rules.group, 0, "").asked[0].to == "c"


@pytest.mark.parametrize(("progress", "successor"), [(5, "c"), (6, "b")])
def test_a_stopped_standby_is_preferred_only_if_it_has_more_data(rules, progress, successor):
    with_stopped_standby(rules, by_progress=True)
    rules.join("c")
    rules.report("b", replication=STOPPED, progress=progress)
    rules.report("c", replication=STREAMING, progress=5)
    rules.pass_ms(1100, beating=["b", "c"])
    assert rules.primary() == successor
