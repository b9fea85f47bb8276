"""coord.client.member.predecessor: telling a dead holder of a member id from a live one."""

from coord.client.member.predecessor import Observation, Predecessor
from coord.errors import AlreadyExists

REFUSAL = AlreadyExists("member 'a' is live elsewhere", lease_ms=6000)


def test_the_attempts_follow_the_lease_that_the_node_names():
    assert Predecessor(0, REFUSAL, 30_000).retry_ms == 500
    assert Predecessor(0, AlreadyExists("no session yet", lease_ms=0), 30_000).retry_ms == 100


def test_the_holder_has_one_lease_or_the_open_timeout_to_exit():
    assert not Predecessor(100, REFUSAL, 30_000).is_overdue(6099)
    assert Predecessor(100, REFUSAL, 30_000).is_overdue(6100)
    assert Predecessor(100, REFUSAL, 2_000).is_overdue(2100)


def test_a_lease_that_a_new_leader_restarts_is_not_a_renewal():
    predecessor = Predecessor(0, REFUSAL, 30_000)
    for raft_term, silent_ms in [(1, 5000), (2, 100), (2, 600), (3, 0), (3, 0), (3, 5900)]:
        assert not predecessor.is_alive(Observation(raft_term, silent_ms, 6000))
    assert predecessor.is_alive(Observation(3, 200, 6000))


def test_without_observations_three_leases_of_refusals_count_as_renewals():
    predecessor = Predecessor(0, REFUSAL, 30_000)
    verdicts = [predecessor.is_alive(None) for _ in range(18_000 // predecessor.retry_ms)]
    assert verdicts[-1]
    assert not any(verdicts[:-1])
