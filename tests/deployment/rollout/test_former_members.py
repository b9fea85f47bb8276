"""Which members a deployment removes from their groups."""

import json
from pathlib import Path
from types import SimpleNamespace

import pytest

from coord.deployment.model import Deployment, Host, Unit
from coord.deployment.remote.survey import Survey
from coord.deployment.rollout.former_members import find_former_members
from coord.deployment.rollout.gate import HealthGate, Status


def former(*, before="abc", now="ab", listed="ab", active="inactive", owner="a", b=None, c="left"):
    """`before` and `now` are the service's hosts, and `listed` has all those of the directory."""
    units = {n: (Unit("agent", "db", (), "db", n, "postgres"),) for n in now}
    hosts = tuple(Host(name, name, units.get(name, ())) for name in listed)
    origin = json.dumps({"inventory": f"[[service]]\nname = 'db'\nhosts = {list(before)}"})
    survey = Survey({"host": {"origin": origin}, "active": {"coord-agent@db.service": active}})
    members = [
        {"id": "a", "state": "live", "slots": [0]},
        {"id": "b", "state": "live", **(b or {"replication": {"lag_ms": 0}})},
        {"id": "c", "state": c},
    ]
    gate = HealthGate(SimpleNamespace(timeout_ms=1), None)
    gate.status = Status(groups=[{"name": "db", "slots": [{"owner": owner}], "members": members}])
    return list(find_former_members(Deployment(Path(), hosts), dict.fromkeys(hosts, survey), gate))


@pytest.mark.parametrize(
    "case", [{}, {"listed": "abc", "c": "lost"}, {"now": "abd", "listed": "abd"}], ids=str
)
def test_a_member_whose_host_was_taken_out_is_removed(case):
    assert former(**case) == [("db", "c")]


@pytest.mark.parametrize(
    "case",
    [
        {"now": "abc", "listed": "abc"},
        {"before": "ab"},
        {"now": ""},
        {"c": "live"},
        {"c": "lost"},
        {"listed": "abc", "active": "active"},
        {"owner": ""},
        {"b": {"state": "lost"}},
        {"b": {"replication": {"lag_ms": 60_000}}},
    ],
    ids=str,
)
def test_a_member_stays_if_it_may_return_or_have_needed_data(case):
    assert former(**case) == []
