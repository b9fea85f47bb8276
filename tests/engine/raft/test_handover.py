"""Leadership goes to the node with the best disk, and stays there."""

from itertools import pairwise, permutations

import pytest

from coord.engine.interface import DiskGrade, RaftRole
from coord.engine.raft.handover import LeaderHandover
from coord.engine.raft.stepper import Stepper
from coord.engine.settings import EngineSettings
from coord.store.v1 import peer_pb2
from coord.store.v1.command_pb2 import Command
from tests.support.engine.cluster import Cluster
from tests.support.engine.safeguards import fails_without, nothing

LIMIT = 1 << 20
FULL = LIMIT // 32
HUNG_S = 1e6


class Disks(Cluster):
    """Syncs take time, and the leader proposes an entry every 100 ms, as renewals would."""

    renewal_s = 0.1

    def __init__(self, size=3, seed=0):
        self.sync_s, self.commits_s, self.old = {}, [], set()
        super().__init__(size, seed=seed, settings=EngineSettings(free_bytes_min=LIMIT))
        for member in self.members.values():
            member.engine.limit_backoff(3000)
        self.first = self.wait_for_leader()
        self.others = [name for name in self.members if name != self.first]
        self.renew()
        self.run(2)

    def renew(self):
        for name, member in self.members.items():
            if member.engine and member.engine.leadership().is_leader:
                self.propose(name, b"%f" % self.now_s)
        self.at(self.renewal_s, self.renew)

    def leave_free(self, name, size):
        self.members[name].disk.free_bytes = lambda: size

    def step(self, name):
        member = self.members[name]
        ready = member.engine.step()
        for other, message in ready.early:
            self.send(name, other, message)
        started_s, polled_s = self.now_s, self.now_s

        def wait():
            nonlocal polled_s
            if ready.must_sync and self.now_s - started_s < self.sync_s.get(name, 0):
                if self.now_s - polled_s >= member.engine.poll_ms / 1000:
                    polled_s = self.now_s
                    for other, message in member.engine.poll_sync():
                        self.send(name, other, message)
                self.at(0.01, wait)
                return
            if ready.must_sync:
                member.engine.sync()
                member.engine._journal.last_sync_ms = (self.now_s - started_s) * 1000
            member.stalled_until_s, known = 0, len(self.history)
            self.use(member, ready)
            if len(self.history) > known:
                self.commits_s.append(self.now_s)
            if (leadership := member.engine.leadership()).is_leader:
                assert self.leaders.setdefault(leadership.raft_term, name) == name

        member.stalled_until_s = HUNG_S
        wait()

    def deliver(self, name, other, start_count, data):
        """Unlike a stalled node, one that syncs reads its messages."""
        message, engine = peer_pb2.Raft.FromString(data), self.members[other].engine
        if name in self.old:
            message.disk_grade = message.sync_ms = 0
        if engine and (answer := engine.receive(name, message)):
            self.send(other, name, answer)

    def longest_pause_s(self, seconds):
        """Runs, and returns the longest time without a commit."""
        self.commits_s = [self.now_s]
        self.run(seconds)
        times = [*self.commits_s, self.now_s]
        return max(later - earlier for earlier, later in pairwise(times))

    @property
    def succession(self):
        return list(self.leaders.values())


@pytest.mark.slow
@pytest.mark.parametrize("size", [3, 5])
@pytest.mark.parametrize("sync_s", [0.12, 0.3, 1.5, HUNG_S])
def test_a_slow_leader_hands_over_once(size, sync_s):
    cluster = Disks(size)
    slow = [cluster.first, *cluster.others][: size // 2]
    cluster.sync_s = dict.fromkeys(slow, sync_s)
    assert cluster.longest_pause_s(4) < 0.4
    assert len(cluster.succession) == 2
    assert cluster.succession[1] not in slow


@pytest.mark.parametrize("sync_s", [0.12, 0.3, 0.6])
def test_equally_slow_nodes_keep_their_leader_and_their_majority(sync_s):
    cluster = Disks()
    cluster.sync_s = dict.fromkeys(cluster.members, sync_s)
    cluster.run(4)
    for _ in range(60):
        cluster.run(0.07)
        assert all(status.quorum for status in cluster.statuses().values())
    cluster.sync_s = {}
    cluster.run(2)
    assert cluster.succession == [cluster.first]


@fails_without(signs_of_life=[(Stepper, "_reply_during_sync", nothing)])
def test_a_leader_keeps_a_majority_that_is_slow():
    cluster = Disks()
    cluster.sync_s = dict.fromkeys(cluster.others, 1.2)
    for _ in range(60):
        cluster.run(0.07)
        assert all(status.quorum for status in cluster.statuses().values())
    assert cluster.succession == [cluster.first]


def test_a_follower_that_is_low_on_space_has_a_majority_until_it_is_cut_off():
    cluster = Disks()
    low = cluster.others[0]
    cluster.leave_free(low, LIMIT // 2)
    cluster.run(2)
    for _ in range(10):
        cluster.run(0.07)
        status = cluster.status(low)
        assert (status.disk, status.is_current) == (DiskGrade.LOW, True)
    cluster.cut(low)
    cluster.run(2)
    assert not cluster.status(low).is_current


def test_a_majority_of_hung_disks_is_no_majority():
    cluster = Disks()
    cluster.sync_s = dict.fromkeys(cluster.others, HUNG_S)
    cluster.run(7)
    assert not any(status.quorum for status in cluster.statuses().values())


def test_a_hung_leader_knows_its_successor_and_that_it_is_stalled():
    cluster = Disks()
    cluster.sync_s[cluster.first] = HUNG_S
    cluster.run(8)
    status = cluster.status(cluster.first)
    assert (status.role, status.leader) == (RaftRole.FOLLOWER, cluster.succession[-1])
    assert (status.quorum, status.stalled, status.is_current) == (True, True, False)
    assert 7800 < status.sync_running_ms <= 8000


def test_short_stalls_of_every_disk_in_turn_do_not_rotate_the_leadership():
    cluster = Disks()
    for name in 3 * [*cluster.others, cluster.first]:
        cluster.sync_s = {name: 0.23}
        cluster.run(0.3)
        cluster.sync_s = {}
        cluster.run(0.7)
    assert not any(message.HasField("timeout_now") for _, _, message in cluster.sent)


def test_a_disk_that_has_recovered_takes_over_before_leases_suffer():
    cluster = Disks()
    for _ in range(4):
        leader = cluster.succession[-1]
        cluster.sync_s = {leader: HUNG_S}
        assert cluster.longest_pause_s(1.5) < 0.7
        assert cluster.succession[-1] != leader
        cluster.sync_s = {}
        cluster.run(1.5)


@pytest.mark.parametrize("stalls_s", [[4], 5 * [0.15]])
def test_a_stall_of_the_process_is_not_blamed_on_the_disk(stalls_s):
    cluster = Disks()
    engine = cluster.members[cluster.first].engine
    for stall_s in stalls_s:
        engine.propose(b"a")
        assert engine.step().must_sync
        cluster.now_s += stall_s
        assert engine.poll_sync() == []
        engine.sync()
    assert engine.status().disk is DiskGrade.HEALTHY


@pytest.mark.slow
@pytest.mark.parametrize("free", [LIMIT - 1, FULL])
def test_a_low_leader_hands_over_to_a_node_with_space(free):
    cluster = Disks(5)
    for name in [cluster.first, *cluster.others[1:]]:
        cluster.leave_free(name, free)
    assert cluster.longest_pause_s(6) < 0.3
    assert cluster.succession == [cluster.first, cluster.others[0]]


def test_nodes_that_are_all_low_keep_their_leader_until_its_disk_is_full():
    cluster = Disks()
    for name in cluster.members:
        cluster.leave_free(name, LIMIT // 2)
    assert cluster.longest_pause_s(5) < 0.2
    assert cluster.succession == [cluster.first]
    cluster.leave_free(cluster.first, FULL)
    cluster.run(4)
    assert len(cluster.succession) == 2


def test_a_node_of_an_earlier_release_is_judged_by_its_report_and_its_acknowledgements():
    cluster = Disks(5)
    cluster.old = set(cluster.others)
    low, slow, *healthy = cluster.others
    for name in cluster.others:
        report = peer_pb2.NodeReport(free_bytes=LIMIT // 2 if name == low else LIMIT)
        cluster.members[cluster.first].engine.observe_report(name, report)
    cluster.sync_s = {cluster.first: 0.5, slow: 0.5}
    cluster.run(2)
    assert len(cluster.succession) == 2
    assert cluster.succession[1] in healthy


def test_a_handover_that_fails_is_repeated_with_backoff(monkeypatch):
    cluster, attempts = Disks(), []
    replicator = cluster.members[cluster.first].engine._replicator
    monkeypatch.setattr(replicator, "start_transfer", attempts.append)
    cluster.leave_free(cluster.first, FULL)
    cluster.run(12)
    assert len(attempts) == 4


@pytest.mark.slow
@fails_without(deferral=[(LeaderHandover, "has_better_candidate", nothing)])
def test_a_healthy_node_wins_the_election():
    for seed in range(4):
        cluster = Disks(seed=seed)
        low, healthy = cluster.others  # The lower name would win a tie.
        cluster.leave_free(low, LIMIT // 2)
        cluster.run(1.05)
        cluster.stop(cluster.first)
        assert cluster.wait_for_leader() == healthy


@pytest.mark.parametrize("grade", [DiskGrade.LOW, DiskGrade.RECENTLY_SLOW])
def test_a_better_disk_behind_slow_links_does_not_keep_a_slow_leader(grade):
    cluster = Disks(5)
    distant, *near = cluster.others
    for name in near:
        if grade is DiskGrade.LOW:
            cluster.leave_free(name, LIMIT // 2)
        else:
            cluster.sync_s = {name: 0.25}
        cluster.run(0.4)
        cluster.sync_s = {}
        cluster.run(0.7)
    assert {cluster.status(name).disk for name in near} == {grade}
    for step in range(1, 11):
        for pair, link in cluster.links.items():
            if {cluster.first, distant} & set(pair):
                link.delay_s = 0.04 * step
        cluster.run(0.1)
    cluster.run(3)
    assert cluster.succession in [[cluster.first, name] for name in near]


def test_an_unhealthy_node_leads_if_no_other_can():
    cluster = Disks()
    low, behind = cluster.others
    cluster.leave_free(low, FULL)
    cluster.run(1.1)
    cluster.stall(behind, 0.15)
    cluster.run(0.14)
    cluster.members[behind].engine._inbox.clear()
    cluster.stop(cluster.first)
    assert cluster.wait_for_leader(1) == low


def test_a_node_that_stops_hands_over_to_the_best_disk():
    cluster = Disks()
    healthy, low = cluster.others  # The higher name would be chosen in a tie.
    cluster.leave_free(low, LIMIT // 2)
    cluster.run(1.25)
    assert cluster.members[cluster.first].engine.transfer_leadership()
    cluster.run(0.5)
    assert cluster.succession == [cluster.first, healthy]


@pytest.mark.slow
def test_a_node_that_gave_up_its_leadership_has_time_to_stop_or_be_removed():
    cluster = Disks()
    for name in cluster.others:
        cluster.leave_free(name, LIMIT // 2)
    cluster.run(3)
    assert cluster.members[cluster.first].engine.transfer_leadership()
    cluster.run(8)
    assert len(cluster.succession) == 2
    cluster.run(4)
    assert cluster.succession[2:] == [cluster.first]


def test_a_low_leader_does_not_hand_over_to_a_node_with_slow_links():
    cluster = Disks()
    cluster.renewal_s, (distant, near) = 0.7, cluster.others
    for pair, link in cluster.links.items():
        link.delay_s = 0.15 if distant in pair else link.delay_s
    for name in (cluster.first, near):
        cluster.leave_free(name, LIMIT // 2)
    cluster.run(15)
    assert cluster.succession == [cluster.first]


@pytest.mark.parametrize("leader_s", [0, 0.12])
def test_a_large_request_commits_although_the_disks_are_slow(leader_s):
    cluster, request = Disks(), Command(configure={"actor": "a" * 200_000}).SerializeToString()
    cluster.sync_s = dict.fromkeys(cluster.others, 0.12) | {cluster.first: leader_s}
    cluster.run(1)
    cluster.propose(cluster.first, request)
    cluster.until(lambda: request in cluster.acknowledged, 8)


@pytest.mark.parametrize(("sync_s", "leaders"), [(0.12, 1), (0.3, 1), (1.5, 2)])
def test_in_a_lasting_overload_only_a_sync_that_threatens_leases_moves_the_leader(sync_s, leaders):
    cluster = Disks()
    report = peer_pb2.NodeReport(overloaded=True, free_bytes=100 * LIMIT)
    for second in range(6):
        for name, peer in permutations(cluster.members, 2):
            cluster.members[name].engine.observe_report(peer, report)
        cluster.sync_s = {cluster.first: sync_s * (second >= 2)}
        cluster.run(1)
    assert len(cluster.succession) == leaders
