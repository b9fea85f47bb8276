"""Replicas whose syncs are slow, with a member that sends heartbeats to one of them."""

from dataclasses import replace
from math import inf

import pytest

from coord.api.v1 import types_pb2
from coord.core import commands as c
from coord.core.levels import FEATURE_LEVEL
from coord.core.planning.ranking import NO_REPORT, Report
from coord.core.state import Cause, Opening
from coord.core.vouching import request_for
from coord.node.vouching.exchange import Exchange
from coord.store.v1 import peer_pb2
from coord.wire.commands import encode_command
from tests.support.node.replicas import PAYMENTS, Replicas

pytestmark = pytest.mark.slow


class Cluster(Replicas):
    def __init__(self, size=3):
        super().__init__(size, lease_ms=3000)
        self.leader = self.settle()
        self.leader.engine.propose(encode_command(c.RaiseLevel(level=FEATURE_LEVEL)))
        self.near, self.far, *_ = self.others(self.leader.name)
        self.run(200)
        opening = Opening(id=b"a", group=PAYMENTS, member="a", reports_serving=True)
        self.handle = self.submit(self.near, c.Open(request_id="a", opening=opening)).handle
        self.sequence = 0
        assert self.renews(4)

    def renews(self, times, report=NO_REPORT, taken=(), **options):
        """Whether each heartbeat is acknowledged before the next one, a second later."""
        for _ in range(times):
            self.sequence += 1
            self.near.replica.heartbeat(b"a", self.sequence, report, taken, **options)
            self.near.due_ms = self.clock.ms
            self.run(1000)
            is_vouched = (self.handle, self.sequence) in self.near.vouched
            if not (is_vouched or self.sequence in self.acked(self.near, b"a")):
                return False
        return True

    def set_syncs(self, ms, *nodes):
        for node in nodes or self.nodes.values():
            node.sync_ms = ms

    def is_current(self, node):
        vouching = node.replica.vouching
        return bool(vouching.awaited_disks()) and vouching.knows_primaries(node.replica.state)


@pytest.mark.parametrize("sync_ms", [150, 400, 1000, inf])
@pytest.mark.parametrize("slow", ["leader near far", "leader far", "near far", "leader"])
def test_slow_disks_cost_no_lease(slow, sync_ms):
    cluster = Cluster()
    cluster.set_syncs(sync_ms, *(getattr(cluster, name) for name in slow.split()))
    assert cluster.renews(8)
    cluster.set_syncs(0)
    assert cluster.renews(4)
    assert cluster.primary(cluster.settle()) == "a"


@pytest.mark.parametrize("size", [3, 5])
def test_a_stall_in_which_the_leader_dies_costs_no_lease(size):
    cluster = Cluster(size)
    cluster.set_syncs(inf)
    assert cluster.renews(5)
    cluster.leader.crash()
    assert cluster.renews(25)
    assert cluster.is_current(cluster.near)
    cluster.set_syncs(0)
    assert cluster.renews(4)
    assert cluster.primary(cluster.settle()) == "a"


def test_a_stalled_minority_neither_renews_nor_calls_itself_current():
    cluster = Cluster()
    cluster.set_syncs(inf)
    assert cluster.renews(2)
    cluster.cut = {frozenset((cluster.near.name, name)) for name in cluster.names}
    assert not cluster.renews(1)
    assert not cluster.is_current(cluster.near)
    assert cluster.is_current(cluster.far)


def test_a_node_that_stalled_before_a_failover_is_not_current_and_gets_no_lease():
    cluster = Cluster()
    cluster.set_syncs(inf, cluster.near)
    assert cluster.renews(1)
    ending = c.Ending(handle=cluster.handle, cause=Cause.ASSERTED)
    cluster.submit(cluster.far, c.Transfer(request_id="now", endings=(ending,)))
    cluster.set_syncs(inf)
    cluster.far.replica.read_barrier(1 << 62)
    assert not cluster.renews(1)
    assert not cluster.is_current(cluster.near)
    assert cluster.is_current(cluster.far)


def test_with_fast_disks_nothing_is_vouched_for_even_in_an_election():
    cluster = Cluster()
    cluster.leader.crash()
    assert cluster.renews(3)
    assert not cluster.near.vouched


def test_a_session_expires_one_lease_after_its_last_vouched_heartbeat():
    cluster = Cluster()
    cluster.set_syncs(inf, cluster.near)
    assert cluster.renews(2)
    cluster.cut = {frozenset((cluster.near.name, cluster.leader.name))}
    assert cluster.renews(6)
    cluster.run(2020)
    assert cluster.primary(cluster.leader) == "a"
    cluster.run(100)
    assert not cluster.primary(cluster.leader)


def test_what_came_with_a_vouched_heartbeat_outlasts_the_node_that_received_it():
    cluster = Cluster()
    cluster.set_syncs(inf)
    assert cluster.renews(3)
    diagnostics = types_pb2.Diagnostics(failover_quorum=2).SerializeToString()
    assert cluster.renews(1, Report(progress=5, diagnostics=diagnostics), taken=[(0, 1)])
    assert cluster.renews(1, Report(progress=6))
    cluster.near.crash()
    cluster.set_syncs(0)
    cluster.run(1500)
    leader = cluster.settle().replica
    facts = leader.leader.facts(cluster.handle)
    assert (facts.report.progress, facts.diagnostics.failover_quorum) == (6, 2)
    assert not leader.state.groups[PAYMENTS].slots[0].starting
    cluster.near = cluster.far
    assert cluster.renews(8)
    assert not leader.vouching.reports


def test_a_kept_report_does_not_replace_progress_that_was_committed_since():
    cluster = Cluster()
    group = cluster.leader.replica.state.groups[PAYMENTS]
    spec = replace(group.spec, max_lag=10, by_progress=True)
    put = c.PutGroup(request_id="p", name=PAYMENTS, spec=spec, generation=group.generation)
    assert not cluster.submit(cluster.leader, put).error
    survivor, cluster.near = cluster.near, cluster.leader
    cluster.set_syncs(inf)
    assert cluster.renews(2, Report(progress=100))
    cluster.cut = {frozenset((cluster.far.name, name)) for name in cluster.names}
    cluster.set_syncs(0)
    assert cluster.renews(7, Report(progress=5000))
    cluster.leader.crash()
    survivor.crash()
    cluster.run(10)
    survivor.start()
    cluster.cut = set()
    cluster.connect(survivor.name)
    cluster.run(7000)
    assert cluster.settle().replica.state.groups[PAYMENTS].progress == 5000


@pytest.mark.parametrize("is_applied", [False, True])
def test_no_acknowledgement_comes_with_roles_that_list_a_released_slot(is_applied):
    cluster = Cluster()
    cluster.set_syncs(inf, cluster.near)
    assert cluster.renews(2, with_roles=True)
    release = c.Transfer(
        request_id="r", releases=(c.Release(handle=cluster.handle, slot=0, term=1),)
    )
    if is_applied:
        cluster.submit(cluster.far, release)
    else:  # Only a leader that has failed since may know that it is committed.
        cluster.set_syncs(inf, cluster.far)
        cluster.leader.engine.propose(encode_command(release))
        cluster.leader.due_ms = cluster.clock.ms
        cluster.run(50)
        cluster.leader.crash()
    assert not cluster.renews(1, with_roles=True)
    assert cluster.renews(1)


def test_a_node_with_entries_that_it_does_not_read_vouches_for_nothing(monkeypatch):
    cluster = Cluster()
    monkeypatch.setattr("coord.node.vouching.exchange.UNAPPLIED_MAX", 0)
    cluster.set_syncs(inf)
    assert not cluster.renews(1)


def test_a_node_vouches_for_nothing_while_it_installs_a_snapshot():
    """Its state still has the session, and its log no longer has the entry that ended it."""
    cluster = Cluster()
    far, state = cluster.far, cluster.far.replica.state

    def vouches():
        request = request_for(state, cluster.handle, 0)
        ask = peer_pb2.AskVouch(
            voters=far.replica.vouching.voter.voters.id, beats=[request._asdict()]
        )
        message = peer_pb2.Vouching(ask_vouch=ask)
        return far.replica.vouching.receive(state, cluster.near.name, message) is not None

    cluster.cut = {frozenset((far.name, name)) for name in cluster.names}
    cluster.leader.replica.disconnected(far.name)
    ending = c.Ending(handle=cluster.handle, cause=Cause.ASSERTED)
    cluster.submit(cluster.near, c.Transfer(request_id="now", endings=(ending,)))
    for number in range(150):
        cluster.create(cluster.leader, f"group-{number}")
    assert vouches()
    far.install_ms, cluster.cut = inf, set()
    cluster.connect(far.name)
    cluster.until(lambda: far.engine.status().first_index > state.applied + 1)
    assert far.replica.state is state
    assert cluster.handle in state.sessions
    assert not vouches()


def test_a_restarted_node_does_not_use_its_earlier_poll_numbers():
    cluster = Cluster()
    node, polls = cluster.near, []
    for seed in (b"first process", b"second process"):
        exchange = Exchange(
            node.name, node.engine, cluster.clock, list, list, incarnation=b"", seed=seed
        )
        exchange.follow(state := node.replica.state)
        exchange.add_heartbeat(state, cluster.handle, 99, NO_REPORT, ())
        exchange.tick(state, sync_running_ms=1000)
        polls.append(exchange.outbox[-1][1].vouching.ask_vouch.poll)
    assert abs(polls[0] - polls[1]) > 1_000_000
