"""A simulated member receives the same messages as the real SDK, in the same order."""

import pytest

from tools.sim.env.clock import MS
from tools.sim.scenario import Scenario

pytestmark = pytest.mark.slow


def test_a_member_that_missed_the_first_reply_gets_its_roles_with_the_second() -> None:
    scenario = Scenario()
    scenario.do("a cluster of 3 nodes and 1 members, lease 2 s")
    sim = scenario.sim
    (member,) = sim.members
    # Its first contact, which asks the nodes for their cluster, has to succeed.
    while member._member is None or not member._member._connector.directory.cluster.identity:
        sim.world.run_until(sim.world.now_us + MS // 10)
    for node in sim.nodes:
        sim.network.block(node.name, member.host)
    while not any(" -> a1, term 1" in line for line in scenario.lines):
        sim.world.run_until(sim.world.now_us + 10 * MS)
        assert sim.world.now_us < 10_000 * MS
    scenario.do("heal the network")
    scenario.do("wait 1 s")
    assert member.primary_terms() == {0: 1}
