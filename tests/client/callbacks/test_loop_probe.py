"""Members that are late with their renewals must not keep their own process busy."""

import asyncio
from types import SimpleNamespace

from coord.client.callbacks.overdue import OverdueCheck


async def test_a_late_member_is_checked_only_a_few_times_before_its_lease_ends():
    left_ms, checks = 1500, 0
    lease = SimpleNamespace(lease_ms=3000, left_ms=lambda: left_ms)
    check = OverdueCheck(
        lease, lambda: 0, lambda: 10_000, enabled=True, describe_stall=None, report_exit=None
    )
    while left_ms > 3000 // 8:
        left_ms, checks = left_ms - check.check(0), checks + 1
        await asyncio.sleep(0)
    assert checks <= 3
