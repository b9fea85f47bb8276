"""Elections on nodes that are starved of CPU."""

import pytest

from coord.engine.interface import RaftRole
from coord.engine.raft.backoff import DELAY_WINDOW_S
from tests.support.engine.cluster import Cluster

SEEDS = range(5)


def settled(seed, size=3):
    cluster = Cluster(size, seed=seed)
    cluster.wait_for_leader()
    cluster.run(0.5)
    return cluster


def term(cluster):
    return max(status.raft_term for status in cluster.statuses().values())


def starve(cluster, names, seconds, stall_s=0.4):
    """Each node runs for 20 to 80 ms between stalls of its own. Returns the terms consumed."""
    before, end_s = term(cluster), cluster.now_s + seconds

    def cycle(name):
        length_s = stall_s * (0.5 + cluster.rng.fraction() / 2)
        if cluster.now_s + length_s < end_s:
            cluster.stall(name, length_s)
            cluster.at(length_s + 0.02 + 0.06 * cluster.rng.fraction(), lambda: cycle(name))

    for name in names:
        cycle(name)
    cluster.run(seconds)
    return term(cluster) - before


def failover_s(cluster):
    """The leader's machine dies without closing its connections."""
    leader, start_s = cluster.wait_for_leader(), cluster.now_s
    cluster.cut(leader)
    cluster.until(lambda: cluster.leader() not in (None, leader))
    return cluster.now_s - start_s


def backoffs(cluster):
    return {status.election_backoff_ms for status in cluster.statuses().values()}


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("size", [3, 5])
def test_starved_nodes_keep_their_leader(seed, size):
    cluster = settled(seed, size)
    assert starve(cluster, cluster.members, 60) <= 2


@pytest.mark.parametrize("size", [3, 5])
def test_a_leader_of_a_bare_majority_waits_for_a_slow_follower_but_not_for_a_dead_one(size):
    cluster = settled(0, size)
    for _ in range(size // 2):
        failover_s(cluster)
    cluster.run(0.3)
    leader, before = cluster.leader(), term(cluster)
    follower = next(p.name for p in cluster.statuses()[leader].peers if p.match_index)
    cluster.stall(follower, 0.5)
    cluster.run(2)
    assert term(cluster) == before
    cluster.cut(follower)
    cluster.run(1)
    assert cluster.statuses()[leader].role is not RaftRole.LEADER


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
def test_a_leader_with_starved_followers_stays(seed):
    cluster = settled(seed)
    followers = [name for name in cluster.members if name != cluster.leader()]
    assert starve(cluster, followers, 60) <= 3


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
def test_load_that_stalls_every_leader_stops_causing_elections(seed):
    cluster = settled(seed)
    before = term(cluster)
    for _ in range(60):
        cluster.stall(cluster.wait_for_leader(), 0.45)
        cluster.run(1.0)
    assert term(cluster) - before <= 3


@pytest.mark.parametrize("seed", SEEDS)
def test_a_pause_of_all_nodes_causes_no_election_and_no_backoff(seed):
    cluster = settled(seed)
    before = term(cluster)
    for name in cluster.members:
        cluster.stall(name, 5.0)
    cluster.run(7.0)
    assert term(cluster) == before
    assert backoffs(cluster) == {0}


@pytest.mark.parametrize("seed", SEEDS)
def test_one_starved_leader_is_replaced(seed):
    cluster = settled(seed)
    slow = cluster.leader()
    cluster.stall(slow, 0.5)
    cluster.run(0.5)
    assert starve(cluster, [slow], 10) == 0
    assert cluster.leader() not in (None, slow)


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("starved_before", [False, True])
def test_killed_leaders_are_replaced_at_once_however_many(seed, starved_before):
    cluster = settled(seed)
    if starved_before:
        starve(cluster, cluster.members, 5)
        cluster.run(1.0)
    for _ in range(20):
        leader = cluster.wait_for_leader()
        cluster.stop(leader)
        cluster.wait_for_leader(limit_s=0.02)
        cluster.run(0.5)
        cluster.start(leader)
        cluster.run(1.5)
        assert starved_before or backoffs(cluster) == {0}


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
def test_machines_that_die_silently_cause_no_backoff(seed):
    cluster = settled(seed)
    for _ in range(10):
        leader = cluster.wait_for_leader()
        assert failover_s(cluster) < 0.42
        cluster.stop(leader)
        cluster.heal()
        cluster.start(leader)
        cluster.run(2.0)
        assert backoffs(cluster) == {0}


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize(
    ("lease_ms", "backoff_ms"), [(None, 600), (3000, 600), (1000, 117), (500, 0)]
)
def test_the_backoff_is_bounded_and_fits_the_shortest_lease(seed, lease_ms, backoff_ms):
    cluster = settled(seed)
    for member in cluster.members.values():
        member.engine.limit_backoff(lease_ms)
    starve(cluster, cluster.members, 10, stall_s=0.9)
    cluster.run(2.0)
    assert backoffs(cluster) == {backoff_ms}
    assert failover_s(cluster) < 0.42 + backoff_ms / 1000


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
def test_the_backoff_ends_after_a_stable_period(seed):
    cluster = settled(seed)
    starve(cluster, cluster.members, 10)
    assert 0 not in backoffs(cluster)
    cluster.run(DELAY_WINDOW_S + 1)
    assert backoffs(cluster) == {0}
    assert failover_s(cluster) < 0.42


def test_a_starved_leader_that_is_cut_off_steps_down():
    cluster = settled(0)
    leader = cluster.leader()
    cluster.cut(leader)
    starve(cluster, [leader], 4)
    assert cluster.status(leader).role is not RaftRole.LEADER


@pytest.mark.parametrize("seed", range(3))
def test_the_past_stalls_of_one_follower_do_not_delay_a_failover(seed):
    cluster = settled(seed)
    follower = next(name for name in cluster.members if name != cluster.leader())
    starve(cluster, [follower], 2)
    cluster.run(2)
    assert cluster.status(follower).election_backoff_ms == 600
    assert failover_s(cluster) < 0.45
