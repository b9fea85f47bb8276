"""The warning that primaries may lose their roles, and the lease that it names."""

from pathlib import Path

import pytest

from coord.config import load
from coord.core.commands import Renew
from coord.server.monitoring import timing
from coord.store.v1 import peer_pb2
from tests.support.server.one_node import join

CONFIG = load(Path(__file__).parents[3] / "cluster.toml")


class Leader:
    def __init__(self, node, **spec):
        self.node, self.sequence = node, 0
        self.monitor = timing.TimingMonitor(node, node.clock, CONFIG)
        node.create("g", **spec)
        join(node, "a")
        join(node, "b")
        self.renew(*[1000] * timing.SAMPLES_MIN)

    def renew(self, *gaps_ms, member="a"):
        """Returns the warnings."""
        handle = self.node.state.session_of("g", member).handle
        for gap_ms in gaps_ms:
            self.node.clock.ms += gap_ms
            self.sequence += 1
            self.node.apply(Renew(handles=(handle,), sequences=(self.sequence,)))
            self.monitor.sample()
        return list(self.monitor.evaluate()[0].broken)


def test_recurring_delays_name_a_lease_until_they_end(one_node):
    leader = Leader(one_node())
    [warning] = leader.renew(2100, 1000, 2200, 1000, 2900)
    assert "g/a are repeatedly late, by 1200 ms at a lease of 3s" in warning
    assert 'timing.lease_default = "5s"' in warning
    assert leader.renew(*[1000] * 60) == []


def test_the_named_lease_has_room_for_the_same_delays(one_node):
    leader = Leader(one_node(), lease_ms=5000)
    assert leader.renew(*[1666 + 1200] * 5) == []
    [warning] = leader.renew(*[1666 + 2000] * 3)
    assert warning.endswith("coordctl group set g --lease 10s")


@pytest.mark.parametrize(
    "gaps_ms",
    [[1600] * 30, [2900, 2000, 1000], [2900, *[1000] * 40] * 4],
    ids=["small delays", "one fault", "rare faults"],
)
def test_other_delays_cause_no_warning(one_node, gaps_ms):
    assert Leader(one_node()).renew(*gaps_ms) == []


def test_a_late_standby_causes_no_warning(one_node):
    assert Leader(one_node()).renew(*[2500] * 5, member="b") == []


def test_the_time_of_an_election_is_no_delay(one_node, monkeypatch):
    leader = Leader(node := one_node())
    for _ in range(3):
        header = node.header()._replace(raft_term=node.header().raft_term + 1)
        monkeypatch.setattr(node, "header", lambda header=header: header)
        assert leader.renew(2500, 1000) == []


@pytest.mark.parametrize("warns", [False, True])
def test_nodes_without_spare_time_warn_before_any_delay(one_node, monkeypatch, warns):
    node = one_node()
    report = peer_pb2.NodeReport(node=node.name, busy_with_members=warns)
    monkeypatch.setattr(node, "nodes", lambda: [report])
    monkeypatch.setattr(node, "nodes_silent_ms", lambda: {node.name: 0})
    leader = Leader(node)
    assert leader.renew() == []  # So few members are not the cause.
    monkeypatch.setattr(timing, "LOAD_SESSIONS_MIN", 2)
    assert ["a lease of 10s would hold" in text for text in leader.renew()] == [True] * warns
