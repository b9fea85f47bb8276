import asyncio

import pytest

from coord.errors import TooMuch
from coord.limits.quota import Quota


def test_each_limit_refuses_but_never_a_clients_first_request():
    quota = Quota("calls", per_client=2, total=3)
    quota.take("a", 2)
    with pytest.raises(TooMuch, match="2 calls per client"):
        quota.take("a")
    quota.take("b")
    with pytest.raises(TooMuch, match="3 calls in total"):
        quota.take("b")
    quota.take("c", 10)
    quota.release("c", 10)
    quota.release("a")
    quota.take("b")


async def test_waiters_are_served_in_order_and_cancelled_ones_hold_nothing():
    quota = Quota("bytes", per_client=2, total=10)
    quota.take("a", 2)
    first, second, third = (asyncio.create_task(quota.acquire("a", 2)) for _ in range(3))
    await asyncio.sleep(0)
    first.cancel()
    quota.release("a", 2)
    second.cancel()  # After it was granted the units, but before it ran.
    await asyncio.wait_for(third, 10)
    quota.release("a", 2)
    quota.take("a")
    quota.take("a")


async def test_a_waiter_continues_when_another_client_frees_the_total():
    quota = Quota("bytes", per_client=5, total=5)
    quota.take("a", 1)
    quota.take("b", 4)
    waiter = asyncio.create_task(quota.acquire("a"))
    await asyncio.sleep(0)
    quota.release("b", 4)
    await asyncio.wait_for(waiter, 10)
