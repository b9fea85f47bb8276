"""When the process ends for code that still runs, given the times at which it was checked."""

import pytest

from coord.client.callbacks.exit_time import ExitTime

ENDS, MARGIN = 3000, 750


def exit_after(checks, margin=MARGIN, ends=ENDS, times=None):
    times = times or ExitTime()
    return [times.check(now, ends, margin, margin) for now in checks][-1]


def regular(start, end):
    return list(range(start, end + 1, 20))


@pytest.mark.parametrize(("margin", "lead"), [(100, 50), (750, 90), (3750, 250)])
def test_the_exit_comes_just_before_the_deadline(margin, lead):
    assert exit_after(regular(0, 15_000), margin, ends=15_000) == 15_000 - lead


def test_threads_that_delay_the_checks_make_it_earlier():
    assert exit_after(range(2000, 2700, 65)) == ENDS - 90 - 2 * 40
    assert exit_after(range(2000, 2800, 150)) == ENDS - 90 - 2 * 75


def test_the_long_waits_before_the_margin_and_a_single_pause_do_not():
    assert exit_after([1000, 1500, 2000, 2500]) == ENDS - 90
    assert exit_after([2260, 2280, 2700]) == ENDS - 90


@pytest.mark.parametrize("resumed", [2790, 2999, 3000, 60_000])
@pytest.mark.parametrize("before", [[], [1000], regular(2000, 2480)])
def test_a_pause_that_took_the_margin_is_followed_by_one(before, resumed):
    assert exit_after(before + regular(resumed, resumed + 1000)) == resumed + MARGIN


def test_a_pause_that_leaves_time_to_react_is_not():
    assert exit_after([1000, *regular(2780, 3000)]) == ENDS - 90


def test_code_that_has_had_a_third_of_its_margin_gets_no_more():
    assert exit_after([*regular(2000, 2500), 9000]) == ENDS - 90


def test_further_pauses_add_nothing_until_the_lease_is_renewed():
    times = ExitTime()
    assert exit_after([1000, 5000, 5600, 9000], times=times) == 5000 + MARGIN
    assert exit_after([9020], ends=12_000, times=times) == 12_000 - 90
    assert exit_after([20_000], ends=12_000, times=times) == 20_000 + MARGIN


def test_code_that_could_not_run_gets_its_margin_when_it_can():
    times = ExitTime()
    exit_after(regular(2000, 4000), times=times)
    times.count_as_paused()
    assert exit_after([4020, 4040], times=times) == 4020 + MARGIN
