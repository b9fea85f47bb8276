"""Pauses and the cluster's time on replicas whose wall clocks are wrong."""

import pytest

from coord.core.cluster_time import SETTLE_MS
from coord.core.commands import PutGroup, SetPause
from coord.core.levels import FEATURE_LEVEL
from coord.core.spec import GroupSpec
from coord.node import replica
from coord.node.cluster_clock import ClusterClock
from coord.store.v1 import peer_pb2
from coord.wire.commands import encode_command
from tests.support.node.replicas import PAYMENTS, Replicas

HOUR_MS = 3_600_000
both_ways = pytest.mark.parametrize("step_ms", [HOUR_MS, -HOUR_MS])


class SkewedClock:
    def __init__(self, clock, skew_ms):
        self.engine_s = clock.engine_s
        self.wall_ms = lambda: clock.wall_ms() + skew_ms()


class Cluster(Replicas):
    """Its nodes exchange reports, and each has a wall clock of its own."""

    def __init__(self, skews_ms, size):
        self.skews_ms = skews_ms
        super().__init__(size)

    def pass_s(self, seconds):
        for _ in range(seconds):
            self.send_reports()
            self.run(1000)

    def send_reports(self):
        for node in (node for node in self.nodes.values() if node.alive):
            report = peer_pb2.NodeReport(
                role=node.engine.status().role.value, feature_level=FEATURE_LEVEL
            )
            node.replica.cluster_clock.add_to_report(report)
            for peer in self.others(node.name):
                self.send(
                    node.name, peer.name, peer_pb2.Envelope(node_message={"node_report": report})
                )

    def set_clocks(self, skew_ms, *nodes):
        self.skews_ms.update({node.name: skew_ms for node in nodes or self.nodes.values()})

    def restart(self, *nodes):
        for node in nodes:
            node.crash()
        if any(node.alive for node in self.nodes.values()):
            self.run(2)  # They notice the closed connections.
        for node in nodes:
            node.start()
            self.connect(node.name)
        self.pass_s(2)

    def pause_command(self, seconds, at_ms):
        until_ms = at_ms + seconds * 1000
        return SetPause(
            request_id=f"{until_ms}", group=PAYMENTS, paused=True, at_ms=at_ms, until_ms=until_ms
        )

    def pause(self, seconds, error_ms=0):
        leader = self.settle()
        at_ms = leader.replica.cluster_clock.now_ms() + error_ms
        self.submit(leader, self.pause_command(seconds, at_ms))
        self.paused_ms = self.clock.ms

    def is_paused(self):
        return self.settle().replica.state.groups[PAYMENTS].pause is not None

    def pause_length_s(self):
        while self.is_paused() and self.clock.ms - self.paused_ms < 200_000:
            self.pass_s(1)
        return pytest.approx((self.clock.ms - self.paused_ms) / 1000, abs=1.5)

    def errors_s(self):
        clocks = [node.replica.cluster_clock for node in self.nodes.values() if node.alive]
        return {round((clock.now_ms() - self.clock.wall_ms()) / 1000) for clock in clocks}

    def doubt(self, ago_ms=0):
        clock = self.settle().replica.cluster_clock
        return clock.why_doubtful(clock.now_ms() - ago_ms)


@pytest.fixture
def start(monkeypatch):
    def start(size=3, **skews_ms):
        def create_clock(name, clock):
            return ClusterClock(name, SkewedClock(clock, lambda: skews_ms.get(name, 0)))

        monkeypatch.setattr(replica, "ClusterClock", create_clock)
        cluster = Cluster(skews_ms, size)
        cluster.settle()
        cluster.pass_s(2)
        return cluster

    return start


@both_ways
@pytest.mark.parametrize("size", [1, 3])
def test_a_short_jump_of_all_clocks_changes_nothing(start, size, step_ms):
    cluster = start(size)
    cluster.pause(10)
    cluster.set_clocks(step_ms)
    cluster.pass_s(3)
    assert cluster.errors_s() == {0}
    assert "jumped" in cluster.doubt()
    cluster.set_clocks(0)
    assert cluster.pause_length_s() == 10
    assert not cluster.doubt()


@pytest.mark.slow
def test_a_minority_with_wrong_clocks_never_sets_the_time(start):
    cluster = start(5)
    leader = cluster.settle()
    cluster.set_clocks(HOUR_MS, leader, next(cluster.others(leader.name)))
    cluster.pass_s(SETTLE_MS // 1000 + 3)
    assert cluster.errors_s() == {0}
    assert not cluster.doubt()


@pytest.mark.parametrize("wrong", ["n1", "n2", "n3"])
def test_a_new_cluster_takes_the_time_of_its_majority(start, wrong):
    cluster = start(**{wrong: HOUR_MS})
    assert cluster.errors_s() == {0}
    assert not cluster.doubt()


@pytest.mark.slow
@both_ways
def test_a_lasting_step_of_all_clocks_sets_the_time_but_no_pause_notices(start, step_ms):
    cluster = start()
    cluster.pause(85)
    cluster.set_clocks(step_ms)
    cluster.pass_s(SETTLE_MS // 1000 + 3)
    assert cluster.errors_s() == {step_ms // 1000}
    for node in cluster.nodes.values():
        cluster.restart(node)
    assert cluster.pause_length_s() == 85


@both_ways
def test_nodes_that_restart_with_wrong_clocks_take_over_the_time(start, step_ms):
    cluster = start()
    cluster.pause(15)
    for node in cluster.nodes.values():
        cluster.set_clocks(step_ms, node)
        cluster.restart(node)
    assert cluster.errors_s() == {0}
    assert cluster.pause_length_s() == 15


@pytest.mark.slow
@both_ways
def test_a_pause_starts_anew_if_all_nodes_restart_with_wrong_clocks(start, step_ms):
    cluster = start()
    cluster.pause(10)
    cluster.pass_s(5)
    cluster.set_clocks(step_ms)
    cluster.restart(*cluster.nodes.values())
    assert "just started" in cluster.doubt(ago_ms=HOUR_MS // 2)
    assert cluster.pause_length_s() == 16


@pytest.mark.slow
@pytest.mark.parametrize(("down_s", "length_s"), [(20, 100), (90, 91 + SETTLE_MS // 1000)])
def test_the_downtime_of_all_nodes_counts_towards_a_pause(start, down_s, length_s):
    cluster = start(1)
    cluster.pause(100)
    cluster.nodes["n1"].crash()
    cluster.clock.ms += down_s * 1000
    cluster.restart(cluster.nodes["n1"])
    assert cluster.pause_length_s() == length_s


@both_ways
def test_a_pause_lasts_as_long_whatever_time_its_request_carries(start, step_ms):
    cluster = start()
    cluster.pause(10, error_ms=step_ms)
    cluster.pass_s(5)
    cluster.settle().crash()
    assert cluster.pause_length_s() == 10


def test_without_a_majority_of_clocks_a_pause_ends_but_the_time_is_in_doubt(start):
    cluster = start(n1=HOUR_MS, n2=-HOUR_MS)
    cluster.pause(10)
    cluster.pass_s(5)
    cluster.settle().crash()
    assert cluster.pause_length_s() == 10
    assert "do not agree" in cluster.doubt()


def test_the_end_of_a_pause_does_not_end_the_pause_that_replaces_it(start):
    cluster = start()
    cluster.pause(1)
    leader = cluster.settle()
    longer = cluster.pause_command(600, leader.replica.cluster_clock.now_ms())
    cluster.run(900)
    cluster.clock.ms += 100  # The leader sees the request and the end in the same step.
    leader.replica.submit(longer.request_id, encode_command(longer))
    cluster.pass_s(2)
    assert cluster.is_paused()


def test_a_step_of_the_time_does_not_reset_max_failovers(start):
    cluster = start(1)
    node = cluster.settle()
    spec = GroupSpec(max_failovers=1, flap_window_ms=600_000)
    cluster.submit(node, PutGroup(request_id="set", name=PAYMENTS, spec=spec, generation=1))

    def lose_primary(standby):
        session = cluster.join(node, standby)
        for sequence in range(1, 11):
            cluster.heartbeat(node, session, sequence)
            cluster.run(200)
        return cluster.primary(node)

    cluster.join(node, "a")
    assert lose_primary("b") == "b"
    cluster.set_clocks(HOUR_MS)
    cluster.pass_s(SETTLE_MS // 1000 + 2)
    assert cluster.errors_s() == {3600}
    assert lose_primary("c") == ""
