"""Concurrent requests share a round of replication; a few requests do not wait."""

import pytest

from coord.core.commands import SetPause
from coord.node.batch_window import CONCURRENT_MIN, GAP_MS, WAIT_MAX_MS
from coord.wire.commands import encode_command

ROUND_TRIP_MS = 2


def submit(replicas, node, request_id):
    command = SetPause(request_id=request_id, group="payments", paused=True)
    send_now = node.replica.submit(request_id, encode_command(command))
    node.due_ms = replicas.clock.ms + (0 if send_now else node.replica.due_in_ms())


@pytest.fixture
def leader(replicas):
    leader = replicas.settle()
    replicas.run(2000)
    return leader


def test_a_few_concurrent_requests_are_not_delayed(replicas, leader):
    for number in range(CONCURRENT_MIN - 1):
        submit(replicas, leader, f"r{number}")
    replicas.run(ROUND_TRIP_MS + 0.5)
    assert len(leader.replica.state.requests) == CONCURRENT_MIN - 1


def test_many_requests_are_sent_soon_after_the_last_one(replicas, leader):
    for number in range(CONCURRENT_MIN):
        submit(replicas, leader, f"r{number}")
    replicas.run(GAP_MS + ROUND_TRIP_MS + 0.5)
    assert len(leader.replica.state.requests) == CONCURRENT_MIN


@pytest.mark.parametrize("interval_ms", [0.1, 0.25])
def test_a_steady_stream_of_requests_shares_syncs_and_none_waits_long(
    replicas, leader, monkeypatch, interval_ms
):
    syncs, sync = [], leader.engine.sync
    monkeypatch.setattr(leader.engine, "sync", lambda: syncs.append(sync()))
    allowed = int((WAIT_MAX_MS + ROUND_TRIP_MS + 1) / interval_ms)
    for number in range(400):
        submit(replicas, leader, f"r{number}")
        replicas.run(interval_ms)
        assert number < allowed or f"r{number - allowed}" in leader.replica.state.requests
    assert len(syncs) < 100


def test_an_open_batch_does_not_delay_heartbeats(replicas, leader):
    session = replicas.join(leader, "a")
    replicas.heartbeat(leader, session, 1)
    started_ms = replicas.clock.ms
    replicas.until(lambda: replicas.acked(leader, session) == [1], what="an ack")
    usual_ms = replicas.clock.ms - started_ms

    replicas.heartbeat(leader, session, 2)
    replicas.run(usual_ms - ROUND_TRIP_MS - 1)
    for number in range(CONCURRENT_MIN):
        submit(replicas, leader, f"r{number}")
    replicas.run(ROUND_TRIP_MS + 1)
    assert replicas.acked(leader, session) == [1, 2]
    assert "r0" not in leader.replica.state.requests
