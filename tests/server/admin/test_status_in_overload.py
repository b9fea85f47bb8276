"""GetStatus on nodes that are short of CPU."""

import asyncio
from pathlib import Path

import pytest

from coord.api.v1 import admin_pb2
from coord.config import load
from coord.server import serve
from coord.server.monitoring import timing
from coord.server.rpc import dispatch
from tests.support.server.one_node import join

CONFIG = load(Path(__file__).parents[3] / "cluster.toml")
REQUEST = admin_pb2.GetStatusRequest()


@pytest.fixture
def node(one_node, monkeypatch):
    monkeypatch.setattr(timing, "LOAD_SESSIONS_MIN", 2)
    node = one_node()
    node.create("g")
    join(node, "a")
    join(node, "b")
    for report in node.reports:
        report.busy_with_members = True
    return node


def sampled(monitor, samples=timing.SAMPLES_MIN):
    for _ in range(samples):
        monitor.sample()
    return [warning.code for warning in monitor.evaluate()[1]]


async def test_a_lease_is_named_without_a_leader_and_sessions(node, serving, monkeypatch):
    monitor = timing.TimingMonitor(node, node.clock, CONFIG)
    monkeypatch.setattr(serve, "TimingMonitor", lambda *_: monitor)
    sampled(monitor)
    node.pass_ms(20_000)
    assert not node.state.sessions
    node.leading, node.leader, node.quorum = False, None, False
    async with serving(node, config=CONFIG) as env:
        status = await env.admin.GetStatus(REQUEST)
    assert status.header.HasField("staleness")
    assert "a lease of 10s would hold" in status.warnings[1]


def test_one_warning_names_the_lease_and_outlasts_a_short_calm(node):
    node.create("other", lease_ms=1000)
    monitor = timing.TimingMonitor(node, node.clock, CONFIG)
    for report in node.reports:
        report.sync_ms, report.ack_ms = 300, 4000
    assert "lease_too_short" not in sampled(monitor)
    assert "a lease of 20s would hold" in monitor.evaluate()[1][-1].message
    for report in node.reports:
        report.busy_with_members = False
    assert "nodes_overloaded" in sampled(monitor, 3)
    assert "nodes_overloaded" not in sampled(monitor)


def test_the_last_running_node_reports_no_overload(node):
    node.silent |= {"n2": 60_000, "n3": 60_000}
    assert sampled(timing.TimingMonitor(node, node.clock, CONFIG)) == []


async def test_a_follower_waits_longer_for_a_busy_leader(node, serving, monkeypatch):
    async def slow_leader(*_, **__):
        await asyncio.sleep(0.05)
        return admin_pb2.GetStatusResponse(cluster_name="the leader's").SerializeToString()

    monkeypatch.setattr(dispatch, "LEADER_TIMEOUT_MS", 10)
    monkeypatch.setattr(dispatch, "BUSY_FACTOR", 3000)
    node.leading, node.call_leader = False, slow_leader
    async with serving(node) as env:
        assert (await env.admin.GetStatus(REQUEST)).cluster_name == "the leader's"
