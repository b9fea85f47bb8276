"""No planned move goes to a member that has reported an obstacle."""

from dataclasses import replace

import pytest

from coord.core.commands import SetDrain
from coord.core.planning import requests
from coord.core.planning.view import Succession
from coord.core.state import Failback
from coord.errors import Conflict


@pytest.fixture
def obstacles(cluster, monkeypatch):
    """By member. The primary is a, and b is its preferred successor."""
    found, view = {"b": "no login", "c": "no login"}, type(cluster).view.fget

    def succession(handle):
        session = cluster.state.sessions.get(handle)
        return Succession(obstacle=found.get(session and session.member, ""))

    patched = property(lambda self: replace(view(self), succession=succession))
    monkeypatch.setattr(type(cluster), "view", patched)
    cluster.create(failback=Failback.WHEN_HEALTHY, failback_hold_ms=500)
    cluster.join("a")
    cluster.run_planner()
    cluster.join("b", priority=9)
    cluster.join("c")
    return found


def test_a_switchover_needs_force_or_another_standby(cluster, obstacles):
    for to in ("", "b"):
        with pytest.raises(Conflict, match=r"no login.*stays primary.*--force") as refusal:
            requests.switchover(cluster.view, cluster.group, 0, to)
        assert "behind" not in refusal.value.facts
    assert requests.switchover(cluster.view, cluster.group, 0, "", force=True).asked[0].to == "b"
    obstacles["a"] = obstacles.pop("c")
    assert requests.switchover(cluster.view, cluster.group, 0, "").asked[0].to == "c"


@pytest.mark.parametrize(("drained", "successor"), [(True, "c"), (False, "b")])
def test_a_drain_and_a_failback_wait(cluster, obstacles, drained, successor):
    if drained:
        cluster.apply(SetDrain(request_id="r", group=cluster.group, member="a", drained=True))
    cluster.advance_ms(3000, alive="abc")
    assert cluster.state.groups[cluster.group].slots[0].release is None
    del obstacles[successor]
    cluster.advance_ms(600, alive="abc")
    assert cluster.state.groups[cluster.group].slots[0].release.to == successor


@pytest.mark.parametrize(("of_c", "successor"), [("no login", "b"), ("", "c")])
def test_a_failover_proceeds_but_prefers_no_obstacle(cluster, obstacles, of_c, successor):
    obstacles["c"] = of_c
    cluster.state.groups[cluster.group] = replace(cluster.state.groups[cluster.group], data="1")
    cluster.advance_ms(1100, alive="bc")
    assert cluster.primary() == successor


def test_a_switchover_needs_force_to_lose_a_replication_slot(cluster, obstacles):
    slots = {cluster.session(member).handle: ("slot s",) for member in "ac"}
    view = replace(cluster.view, succession=lambda one: Succession(resources=slots.get(one, ())))
    with pytest.raises(Conflict, match="lacks slot s"):
        requests.switchover(view, cluster.group, 0, "b")
    assert requests.switchover(view, cluster.group, 0, "b", force=True).asked[0].to == "b"
    assert requests.switchover(view, cluster.group, 0, "c").asked[0].to == "c"
