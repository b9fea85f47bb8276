"""Two processes have one member id, and their generators give the same request ids."""

from dataclasses import replace

import pytest

from coord.client.member.registration import Registration
from coord.wire.api import opening_from_proto
from tools.sim.cluster import session_handler
from tools.sim.scenario import Scenario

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


def run_identical(*commands):
    """Both start at the same moment, and the nodes see no difference between them."""
    scenario = Scenario()
    scenario.do("a cluster of 3 nodes and 0 members, lease 3 s")
    scenario.do("wait 4 s")
    for host in ("one host", "another host"):
        scenario.sim.add_member("twin", "a", host).start()
    for command in (*commands, "wait 12 s"):
        scenario.do(command)
    return scenario.sim


@pytest.fixture
def identical_requests(monkeypatch):
    def describe(request, session):
        opening = opening_from_proto(request, session)
        return replace(opening, incarnation="", address="", zone="", region="", witness="")

    monkeypatch.setattr(session_handler, "opening_from_proto", describe)


LATE_MAJORITY = ("freeze n2", "freeze n3", "wait 1.5 s", "thaw n2", "thaw n3")
SLOW_DISKS = tuple(f"set the sync time of n{number} to 0.1 s" for number in (1, 2, 3))


@pytest.mark.parametrize("commands", [(), LATE_MAJORITY, SLOW_DISKS])
def test_only_one_is_primary_if_their_requests_are_identical(identical_requests, commands):
    sim = run_identical(*commands)
    assert not sim.checker.violations
    assert sum(bool(member.primary_terms()) for member in sim.members) == 1


def test_the_simulator_notices_a_shared_session(identical_requests, monkeypatch):
    monkeypatch.setattr(session_handler, "id_for_copy", lambda state, found, opening: found.id)
    assert run_identical().checker.violations
