"""The restart budget: which failures use it up, and what restores it."""

import pytest

from coord.agent.supervisor.failures import RestartBudget
from coord.agent.supervisor.settings import Rules

WITHIN_MS = 5000


@pytest.fixture
def budget():
    return RestartBudget(Rules(restarts=2, within_ms=WITHIN_MS))


def fail(budget, *after_ms):
    """Each failure comes this long after the last restart. Says which ones the budget covers."""
    return [budget.add_failure(budget.restart_at_ms + ms) for ms in after_ms]


@pytest.mark.parametrize("first_ms", [1, 1_000_000], ids=["just after a boot", "later"])
def test_it_covers_as_many_consecutive_failures_as_there_are_restarts(budget, first_ms):
    assert fail(budget, first_ms, *[WITHIN_MS - 1] * 3) == [True, True, False, False]


def test_rare_failures_never_use_it_up_and_are_restarted_at_once(budget):
    for now in range(WITHIN_MS, 10 * WITHIN_MS, WITHIN_MS):
        assert budget.add_failure(now)
        assert budget.restart_at_ms == now


def test_time_without_a_failure_restores_all_of_it(budget):
    for _ in range(2):
        assert fail(budget, WITHIN_MS, 1, 1) == [True, True, False]


def test_the_delay_before_a_restart_does_not_restore_it(budget):
    assert fail(budget, *[1] * 20) == [True] * 2 + [False] * 18


def test_failed_promotions_use_it_up_and_are_forgotten_like_crashes(budget):
    for now, delay_ms in ((10_000, 1000), (12_000, 2000), (14_000 + WITHIN_MS, 1000)):
        budget.add_failed_promotion(now)
        assert budget.restart_at_ms == now + delay_ms
    assert fail(budget, 1, 1) == [True, False]
