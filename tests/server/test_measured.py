"""The certificate is compared with what was measured, and says what to change."""

from pathlib import Path
from typing import Any

import pytest

from coord.config import load
from coord.core.ids import NodeName
from coord.server.monitoring.timing import (
    ELECTIONS_MANY,
    LEAST,
    Measured,
    Measuring,
    TimingMonitor,
    broken,
)
from coord.store.v1 import peer_pb2

CONFIG = load(Path(__file__).parents[2] / "cluster.toml")
MINUTES = 600


def watched(looks: int = MINUTES, **n2: Any) -> Measured | None:
    """n2 reports once a second; each fact may depend on the second."""
    measuring = Measuring()
    for second in range(looks):
        facts = {name: fact(second) if callable(fact) else fact for name, fact in n2.items()}
        raft_term = facts.pop("raft_term", 3)
        own = peer_pb2.NodeReport(node="n1", uptime_ms=second * 1000)
        other = peer_pb2.NodeReport(**({"node": "n2", "uptime_ms": second * 1000} | facts))
        # Reports are on their way for a while, each for another one.
        late_ms = second * 7 % 20
        measuring.look(second * 1000 + late_ms, raft_term, [(own, late_ms), (other, 0)])
    return measuring.found()


def found(node: Any, **n2: Any) -> list[str]:
    seen = watched(**n2)
    assert seen is not None
    return broken(CONFIG, node, seen)


@pytest.fixture
def node(one_node: Any) -> Any:
    return one_node()


def test_a_calm_cluster_keeps_its_certificate(node: Any) -> None:
    assert (
        found(node, sync_ms=2.0, round_trip_ms=0.3, ack_ms=40, stalls=1, worst_stall_ms=900) == []
    )


def test_nothing_is_said_about_a_node_that_has_just_started() -> None:
    assert watched(looks=LEAST - 1, sync_ms=9000) is None


def test_a_disk_that_became_slow_names_the_setting(node: Any) -> None:
    [told, *_] = found(node, sync_ms=lambda second: 300 if second % 50 == 0 else 2)
    assert "fsync 300" in told
    assert told.endswith("change timing.election_min")
    assert found(node, sync_ms=lambda second: 300 if second == 50 else 2) == []


def test_nodes_that_moved_apart_and_machines_that_stand_still_are_noticed(node: Any) -> None:
    assert "round trip 150" in found(node, round_trip_ms=149.2)[0]
    assert "busy 400" in found(node, stalls=9, worst_stall_ms=400)[0]


def test_a_group_with_a_short_lease_is_named(node: Any) -> None:
    node.create("orders", lease_ms=900)
    assert any(
        told.endswith("coordctl group set orders --lease ...") for told in found(node, sync_ms=60)
    )


def test_acks_that_come_too_late_for_the_lease_are_told(node: Any) -> None:
    [told] = found(node, ack_ms=2500)
    assert "ack 2500" in told
    assert "timing.lease_default" in told


def test_many_elections_are_told(node: Any) -> None:
    [told] = found(node, raft_term=lambda second: 3 + min(second // 60, ELECTIONS_MANY))
    assert told.startswith("4 elections in ten minutes")


def test_clocks_that_run_apart_are_told_and_reports_that_come_late_are_not(node: Any) -> None:
    assert found(node, uptime_ms=lambda second: second * 1000 + 5 * second) == []
    [told] = found(node, uptime_ms=lambda second: second * 1000 - 15 * second)
    assert "n1 and n2 ran apart by 1.5 %" in told
    assert "timing.max_clock_drift" in told


def test_a_node_that_was_started_again_has_no_strange_clock(node: Any) -> None:
    assert found(node, uptime_ms=lambda second: 1000 * (second % 300)) == []


def test_what_the_leader_says_of_it(node: Any) -> None:
    timing_monitor = TimingMonitor(node, node.clock, CONFIG)
    assert timing_monitor.told() is None
    node.reports = [peer_pb2.NodeReport(node="n1", sync_ms=400)]
    for _ in range(LEAST):
        timing_monitor.look()
    told = timing_monitor.told()
    assert told is not None
    assert told.sync.ToMilliseconds() == 400
    assert told.broken
    node.silent = dict.fromkeys(map(NodeName, ("n1", "n2")), -1)
    timing_monitor.look()
