"""The timing checks with measured values, and the settings that they suggest changing."""

from pathlib import Path
from typing import Any

import pytest

from coord.config import load
from coord.core.ids import NodeName
from coord.server.monitoring.timing import (
    ELECTIONS_WARNING,
    SAMPLES_MIN,
    Measurements,
    SampleWindow,
    TimingMonitor,
    find_violations,
)
from coord.store.v1 import peer_pb2

CONFIG = load(Path(__file__).parents[3] / "cluster.toml")
TEN_MINUTES = 600


def measure(samples: int = TEN_MINUTES, **n2: Any) -> Measurements | None:
    """Simulates one report per second from n2. A field may be a function of the second."""
    window = SampleWindow()
    for second in range(samples):
        fields = {name: value(second) if callable(value) else value for name, value in n2.items()}
        raft_term = fields.pop("raft_term", 3)
        own = peer_pb2.NodeReport(node="n1", uptime_ms=second * 1000)
        other = peer_pb2.NodeReport(**({"node": "n2", "uptime_ms": second * 1000} | fields))
        # Each report has a different network delay.
        late_ms = second * 7 % 20
        window.add(second * 1000 + late_ms, raft_term, [(own, late_ms), (other, 0)])
    return window.summarize()


def violations(node: Any, **n2: Any) -> list[str]:
    measured = measure(**n2)
    assert measured is not None
    return list(map(str, find_violations(CONFIG, node, measured)))


@pytest.fixture
def node(one_node: Any) -> Any:
    return one_node()


def test_normal_latencies_cause_no_violation(node: Any) -> None:
    assert (
        violations(node, sync_ms=2.0, round_trip_ms=0.3, ack_ms=40, stalls=1, worst_stall_ms=900)
        == []
    )


def test_there_is_no_result_before_enough_samples() -> None:
    assert measure(samples=SAMPLES_MIN - 1, sync_ms=9000) is None


def test_a_slow_disk_names_the_setting_to_change(node: Any) -> None:
    [message, *_] = violations(node, sync_ms=lambda second: 300 if second % 50 == 0 else 2)
    assert message == (
        "the nodes may replace a leader that is only slow: a disk write takes up to 300 ms, a "
        "round trip 1 ms, and a node may be busy for 40 ms; raise timing.election_min"
    )
    assert violations(node, sync_ms=lambda second: 300 if second == 50 else 2) == []


def test_long_round_trips_and_repeated_stalls_are_reported(node: Any) -> None:
    assert "round trip 150" in violations(node, round_trip_ms=149.2)[0]
    assert "busy for 400 ms" in violations(node, stalls=9, worst_stall_ms=400)[0]


def test_no_warning_is_a_formula(node: Any) -> None:
    node.create("orders", objective_ms=4000)
    messages = violations(node, sync_ms=900, round_trip_ms=900, ack_ms=2500)
    assert len(set(messages)) == 6
    assert [message for message in messages if {"<", "+"} & set(message)] == []


def test_a_group_with_a_short_lease_is_named(node: Any) -> None:
    node.create("orders", lease_ms=900)
    assert any(
        message.endswith("coordctl group set orders --lease 2s")
        for message in violations(node, sync_ms=60)
    )


@pytest.mark.parametrize(("syncs_ms", "named"), [((2, 2, 500), False), ((2, 500, 500), True)])
def test_only_a_majority_of_slow_disks_calls_for_a_longer_lease(node, syncs_ms, named):
    window = SampleWindow()
    reports = [(peer_pb2.NodeReport(node=f"n{n}", sync_ms=ms), 0) for n, ms in enumerate(syncs_ms)]
    for second in range(SAMPLES_MIN):
        window.add(1000 * second, 3, reports)
    messages = list(map(str, find_violations(CONFIG, node, window.summarize())))
    assert any("a lease of 5s would hold" in message for message in messages) == named


def test_acks_too_slow_for_the_lease_are_reported(node: Any) -> None:
    [message] = violations(node, ack_ms=2500)
    assert "a renewal takes up to 2500 ms" in message
    assert "timing.lease_default" in message


def test_frequent_elections_are_reported(node: Any) -> None:
    [message] = violations(node, raft_term=lambda second: 3 + min(second // 60, ELECTIONS_WARNING))
    assert message.startswith("4 elections in ten minutes")


def test_requested_handovers_are_not_frequent_elections(node):
    def term(second):
        return 3 + second // 60

    assert violations(node, raft_term=term, handover_terms=lambda s: [term(s) - 1]) == []
    [message] = violations(node, raft_term=term, handover_terms=[1, 2, 5])
    assert message.startswith("8 elections")


def test_the_elections_before_a_nodes_start_do_not_count(node):
    assert violations(node, raft_term=lambda second: 50 if second else 0) == []


def test_clock_drift_is_reported_and_report_delay_is_not(node: Any) -> None:
    assert violations(node, uptime_ms=lambda second: second * 1000 + 5 * second) == []
    [message] = violations(node, uptime_ms=lambda second: second * 1000 - 15 * second)
    assert "n1 and n2 drifted apart by 1.5 %" in message
    assert "timing.max_clock_drift" in message


def test_a_restart_is_not_mistaken_for_clock_drift(node: Any) -> None:
    assert violations(node, uptime_ms=lambda second: 1000 * (second % 300)) == []


def test_the_monitor_converts_its_results_to_protobuf(node: Any) -> None:
    timing_monitor = TimingMonitor(node, node.clock, CONFIG)
    assert timing_monitor.evaluate()[0] is None
    node.reports = [peer_pb2.NodeReport(node="n1", sync_ms=400)]
    for _ in range(SAMPLES_MIN):
        timing_monitor.sample()
    timing = timing_monitor.evaluate()[0]
    assert timing is not None
    assert timing.sync.ToMilliseconds() == 400
    assert timing.broken
    node.silent = dict.fromkeys(map(NodeName, ("n1", "n2")), -1)
    timing_monitor.sample()
