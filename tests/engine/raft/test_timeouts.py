"""The arithmetic of the election backoff. The shortest timeout is 2 s here, and a tick 1 s."""

import pytest

from coord.core.lease_budget import LeaseBudget
from coord.engine.raft.backoff import DELAY_WINDOW_S, Backoff
from coord.engine.settings import EngineSettings


class Node:
    def __init__(self):
        self.now_s = 100.0
        settings = EngineSettings(election_min_ms=2000, election_max_ms=4000, append_period_ms=500)
        self.backoff = Backoff(settings, self)

    def engine_s(self):
        return self.now_s

    def stall(self, seconds):
        self.now_s += seconds
        return self.backoff.observe()

    def run(self, seconds):
        for _ in range(int(seconds * 4)):
            self.stall(0.25)

    def silence(self, seconds, peer="n2"):
        self.backoff.expect(peer, self.now_s)
        self.run(seconds)
        self.backoff.received(peer)
        return self.stall(0)


@pytest.fixture
def node():
    node = Node()
    assert (node.backoff.due_s(), node.stall(0)) == (101, 0)
    return node


def test_a_stall_extends_the_timeouts_that_it_fell_into(node):
    assert (node.stall(1.5), node.backoff.timeout_s()) == (0, 2)
    assert (node.stall(1.75), node.backoff.timeout_s(), node.backoff.extra_s) == (0.75, 2.75, 0)
    node.now_s += 0.5
    assert node.backoff.due_s() == node.now_s + 0.5
    node.run(1.25)
    assert node.backoff.timeout_s() == 2.75
    node.run(0.25)
    assert node.backoff.timeout_s() == 2


def test_a_second_stall_adds_a_backoff_to_the_running_timer(node):
    node.stall(2)
    assert (node.stall(3), node.backoff.extra_s) == (2 + 4, 4)
    assert node.backoff.timeout_s() == 2 + 4 + 2 + 1
    assert node.stall(0) == 0


@pytest.mark.parametrize(("seconds", "extra_s"), [(2, 0), (2.25, 4.5), (10, 6), (10.25, 0)])
def test_repeated_silences_count_if_a_backoff_could_cover_them(node, seconds, extra_s):
    assert (node.silence(seconds), node.silence(seconds)) == (0, extra_s)
    assert node.backoff.extra_s == extra_s


def test_the_second_longest_delay_of_the_window_counts(node):
    for seconds in (2.5, 5, 2.25):
        node.silence(seconds)
    node.run(DELAY_WINDOW_S - 7.25)
    assert node.backoff.extra_s == 5
    assert (node.stall(0.25), node.backoff.extra_s) == (0, 4.5)
    node.run(5)
    assert node.backoff.extra_s == 0


@pytest.mark.parametrize(("overlap_s", "extra_s"), [(1, 4.5), (1.25, 0)])
def test_delays_that_overlap_by_more_than_a_tick_are_one(node, overlap_s, extra_s):
    node.silence(2.25)
    node.backoff.expect("n3", node.now_s - overlap_s)
    node.run(2.5 - overlap_s)
    node.backoff.received("n3")
    node.stall(0)
    assert node.backoff.extra_s == extra_s
    node.silence(9)
    assert node.backoff.extra_s == 5


def test_a_silence_counts_once_and_not_across_a_new_connection(node):
    node.silence(3)
    node.backoff.expect("n3", node.now_s)
    node.run(3)
    for _ in range(2):
        node.backoff.forget("n3")
    node.backoff.received("n3")
    node.backoff.received("n2")
    assert node.stall(0) == 0


@pytest.mark.parametrize(("lease_ms", "extra_s"), [(None, 6), (60_000, 6), (9000, 0.5), (3000, 0)])
def test_the_backoff_leaves_time_to_renew_the_shortest_lease(node, lease_ms, extra_s):
    node.backoff.limit_for_lease(1)
    node.backoff.limit_for_lease(lease_ms)
    node.silence(9)
    assert node.silence(9) == extra_s


@pytest.mark.parametrize(("reports", "extra_s"), [([1, 0], 0), ([1, 0, 1], 2), ([0, 1, 1], 6)])
def test_timeouts_are_longer_for_as_long_as_a_peer_stays_overloaded(node, reports, extra_s):
    for overloaded in reports:
        node.backoff.set_overloaded("n2", bool(overloaded))
        node.run(1)
    assert node.backoff.extra_s == extra_s
    node.run(2)
    assert node.backoff.extra_s == 0


def test_the_allowance_for_drift_is_not_part_of_the_budget(node):
    budget = LeaseBudget(election_min_ms=200, election_ms=500, drift_ppm=100_000)
    backoff = Backoff(EngineSettings(configured_budget=budget), node)
    backoff.limit_for_lease(2200)
    assert backoff.limit_s == budget.backoff_ms(2000) / 1000
