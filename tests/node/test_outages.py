"""Which sessions count as unheard after an outage, on every one of several real replicas."""

from dataclasses import replace
from itertools import count

import pytest

from coord.core.state import Failsafe
from coord.node.outages import Outages
from tests.support.node.replicas import PAYMENTS, Replicas

pytestmark = pytest.mark.slow

LEASE_MS = 3000


class Cluster:
    """The member `a` is primary. Each node notes its majority as the coordinator does."""

    def __init__(self, size=3):
        self.replicas = Replicas(size, LEASE_MS)
        self.leader = self.replicas.settle()
        self.followers = list(self.replicas.others(self.leader.name))
        self.replicas.run(200)
        self.session = self.replicas.join(self.leader, "a")
        self._outages, self._sequences = {}, count(1)
        self.run(2000, via=self.leader)

    def run(self, duration_ms, via=None):
        """`via`: the node to which `a` sends heartbeats. Returns all verdicts on the way."""
        seen = set()
        for _ in range(0, duration_ms, 100):
            if via:
                self.replicas.heartbeat(via, self.session, next(self._sequences))
            self.replicas.run(100)
            seen |= set(self.verdicts().values())
        return seen

    def verdicts(self, behind=False):
        """Whether `a` is unheard, for each node that hears a majority and knows the session."""
        verdicts, now_ms = {}, self.replicas.clock.ms
        for node in (one for one in self.replicas.nodes.values() if one.alive):
            replica, status = node.replica, node.engine.status()
            outages = self._outages.setdefault(replica, Outages(replica, 1000))
            if status.quorum or replica.vouching.awaited_disks():
                outages.note_majority(now_ms)
                if session := replica.state.session_of(PAYMENTS, "a"):
                    verdicts[node.name] = outages.is_unheard(
                        session, now_ms, raft_term=status.raft_term, behind=behind
                    )
        return verdicts

    def restart(self, nodes, down_ms, via=None):
        for node in nodes:
            node.crash()
        self.run(down_ms, via)
        self.start(nodes)

    def start(self, nodes):
        for node in nodes:
            node.start()
        for node in nodes:
            self.replicas.connect(node.name)

    def everyone(self, verdict):
        return dict.fromkeys(self.replicas.names, verdict)


@pytest.mark.parametrize("size", [3, 5])
@pytest.mark.parametrize("survivor", ["leader", "follower", "none"])
def test_after_a_long_outage_a_member_is_unheard_until_its_first_heartbeat(size, survivor):
    c = Cluster(size)
    down = {"leader": c.followers, "follower": [c.leader, *c.followers[1:]]}
    c.restart(down.get(survivor, [c.leader, *c.followers]), 4000)
    assert c.run(1500) == {True}
    assert c.verdicts() == c.everyone(True)
    c.run(300, via=c.leader)
    assert c.verdicts() == c.everyone(False)


def test_a_second_election_is_no_sign_of_life():
    c = Cluster()
    c.restart(c.followers, 4000)
    c.restart([c.replicas.settle()], 800)
    assert c.run(700) == {True}
    assert c.verdicts() == c.everyone(True)


def test_a_heartbeat_that_has_waited_through_the_outage_is_no_sign_of_life():
    c = Cluster()
    for node in c.followers:
        node.crash()
    c.run(2000, via=c.leader)
    c.run(LEASE_MS)
    c.start(c.followers)
    assert c.run(1500) == {True}


def test_a_heartbeat_that_can_still_extend_the_lease_survives_a_wait_at_a_former_leader():
    c = Cluster()
    c.replicas.cut = {frozenset((c.leader.name, name)) for name in c.replicas.names}
    c.run(4000, via=c.followers[0])
    c.replicas.heartbeat(c.leader, c.session, 1000)
    c.run(1800)
    c.replicas.cut.clear()
    c.run(1500)
    assert c.replicas.primary(c.leader) == "a"
    assert 1000 in c.replicas.acked(c.leader, c.session)


def test_the_heartbeat_of_a_member_that_has_kept_sending_is_committed():
    c = Cluster()
    c.restart(c.followers, 4000, via=c.leader)
    c.run(1500)
    assert c.verdicts() == c.everyone(False)


def test_a_short_outage_and_a_rolling_restart_change_nothing():
    c = Cluster()
    c.restart(c.followers, 1200)
    seen = c.run(1200) | c.run(500, via=c.leader)
    for node in c.replicas.nodes.values():
        other = next(c.replicas.others(node.name))
        c.restart([node], 4000, via=other)
        seen |= c.run(1000, via=other)
    assert seen == {False}


def test_a_crash_without_an_outage_is_an_ordinary_failover():
    c = Cluster()
    c.leader.replica.leader.context.check_expiries = lambda *_: set()  # The expiry is late.
    assert c.run(4000) == {False}


def test_a_node_that_lacks_entries_does_not_judge():
    c = Cluster()
    c.restart(c.followers, 4000)
    c.run(1500)
    assert c.verdicts(behind=True) == c.everyone(False)
    c.session = c.replicas.join(c.replicas.settle(), "b")
    c.run(300, via=c.leader)
    assert c.verdicts(behind=True) == c.everyone(True), "the log itself shows the silence"


def test_a_vouched_heartbeat_counts():
    c = Cluster()
    c.replicas.cut = {frozenset((a, b)) for a in c.replicas.names for b in c.replicas.names}
    c.run(1500)
    for node in c.replicas.nodes.values():
        node.sync_ms = 60_000
    c.replicas.cut.clear()
    renewed = c.leader.replica.state.renewed.copy()
    c.run(5000, via=c.leader)
    assert c.leader.replica.state.renewed == renewed
    assert c.verdicts() == c.everyone(False)


@pytest.mark.parametrize("all_nodes", [False, True])
def test_a_renewal_in_the_snapshot_counts_unless_there_was_an_election(all_nodes):
    c = Cluster()
    for node in c.replicas.nodes.values():
        node.replica.snapshots.every = 1
    c.run(300, via=c.leader)
    c.run(300)
    c.restart(
        [c.leader, *c.followers] if all_nodes else c.followers[:1], 4000 if all_nodes else 100
    )
    c.run(1500)
    assert not c.followers[0].replica.renewals.latest
    assert c.verdicts() == c.everyone(all_nodes)


@pytest.mark.parametrize("all_nodes", [False, True])
def test_the_next_renewal_of_any_session_dates_those_in_the_snapshot(all_nodes):
    c = Cluster()
    other = c.replicas.join(c.leader, "b")
    c.leader.replica.snapshots.every = 1
    c.run(100, via=c.leader)
    c.run(100)
    c.leader.replica.snapshots.every = 100
    c.replicas.heartbeat(c.leader, other, 1)
    c.run(200)
    c.restart([c.leader, *c.followers] if all_nodes else [c.leader], 4000 if all_nodes else 600)
    c.run(1200)
    assert c.leader.replica.state.handles[c.session] not in c.leader.replica.renewals.latest
    assert c.verdicts() == c.everyone(all_nodes)


def test_failsafe_mode_is_exempt():
    c = Cluster()
    c.restart(c.followers, 4000)
    c.run(1500)
    state = c.leader.replica.state
    state.groups[PAYMENTS] = replace(state.groups[PAYMENTS], failsafe=Failsafe())
    assert c.verdicts()[c.leader.name] is False
