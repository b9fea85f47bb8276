"""The two polling functions return the awaited value, and say what they saw when it never came."""

import asyncio

import pytest

from tools.polling import eventually, wait_for


def answers(*results):
    """A condition that returns or raises each of `results` in turn, and then repeats the last."""
    left = list(results)

    def condition():
        result = left.pop(0) if len(left) > 1 else left[0]
        if isinstance(result, Exception):
            raise result
        return result

    return condition


def test_wait_for_returns_the_first_true_result_and_ignores_only_the_named_errors():
    assert wait_for(answers(0, KeyError(), 7, 8), ignoring=(KeyError,)) == 7
    with pytest.raises(ValueError, match="other"):
        wait_for(answers(ValueError("other"), 7), ignoring=(KeyError,))


def test_wait_for_describes_the_state_at_its_deadline():
    with pytest.raises(AssertionError, match=r"the log; last: \[\]"):
        wait_for(answers([]), lambda: "the log", timeout_s=0.01)


async def test_eventually_takes_plain_and_coroutine_functions():
    condition = answers(0, KeyError(), 7, 0, 8)
    assert await eventually(condition, ignoring=(KeyError,)) == 7
    assert await eventually(lambda: asyncio.to_thread(condition)) == 8


async def test_eventually_cancels_a_call_at_its_deadline():
    with pytest.raises(TimeoutError):
        await eventually(asyncio.Event().wait, timeout_s=0.01)
