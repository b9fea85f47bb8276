"""Two processes have one member id, and their generators give the same request ids."""

import pytest

from coord.client.member.registration import Registration
from coord.sim.cluster import session_handler
from coord.sim.scenario import Scenario

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def counted_request_ids(monkeypatch):
    def begin(self):
        self._open_request.request_id = str(int(self._open_request.request_id or 0) + 1)
        self.pending = True

    monkeypatch.setattr(Registration, "begin", begin)


def run_with_twin(*commands):
    scenario = Scenario()
    for command in ("a cluster of 3 nodes and 1 members, lease 3 s", *commands):
        scenario.do(command)
    (first,) = scenario.sim.members
    scenario.sim.add_member(first.name, first.group, "another host").start()
    scenario.do("wait 8 s")
    return scenario.sim


@pytest.mark.parametrize("commands", [(), ("wait 4 s",), ("wait 4 s", "kill the leader")])
def test_only_one_of_them_is_primary(commands):
    sim = run_with_twin(*commands)
    assert not sim.checker.violations
    assert sum(bool(member.primary_terms()) for member in sim.members) == 1


def test_the_simulator_notices_a_shared_session(monkeypatch):
    monkeypatch.setattr(session_handler, "check_same_process", lambda *_: None)
    assert run_with_twin("wait 4 s").checker.violations
