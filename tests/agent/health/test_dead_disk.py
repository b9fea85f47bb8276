"""When a stalled disk counts as dead."""

import pytest

from coord.agent.health.dead_disk import RECOVERY_MS, DeadDiskRule


def dead_after(working, *, silent=lambda s: s, is_primary=True):
    """In seconds. `working(seconds)` is the nodes' answer, or None if they give none."""
    rule = DeadDiskRule()
    for now in range(0, 300_000, 500):
        rule.observe_own(now, silent(now / 1000) * 1000)
        if (members := working(now / 1000)) is not None:
            rule.observe_others(now, members, is_primary=is_primary)
        if rule.dead:
            return now / 1000
    return None


def test_a_standby_fails_before_a_primary_with_the_same_fault():
    primary = dead_after(lambda _: ["b", "c"])
    assert 20 < dead_after(lambda _: ["c"], is_primary=False) < primary - 3 < 27


@pytest.mark.parametrize("meanwhile", [[], None])
def test_a_shared_stall_does_not_count(meanwhile):
    assert dead_after(lambda s: ["b"] if s < 4 else meanwhile) is None
    assert 120 <= dead_after(lambda s: meanwhile if 4 <= s < 100 else ["b"]) < 130


def test_a_busy_disk_is_not_dead():
    assert dead_after(lambda _: ["b"], silent=lambda s: s % 20) is None


def test_short_stalls_of_the_standby_only_delay_the_decision():
    assert 45 < dead_after(lambda s: ["b"] if s % 10 < 5 else []) < 55


def test_failures_are_put_down_to_the_disk_only_around_a_stall():
    rule = DeadDiskRule()
    for now, silent_ms, explained in [
        (1000, 500, False),
        (2000, 1500, True),
        (3000, 0, False),
        (9000, 5000, True),
        (10_000, 0, True),
        (9000 + RECOVERY_MS, 0, False),
    ]:
        rule.observe_own(now, silent_ms)
        assert rule.explains_failures == explained
