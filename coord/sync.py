"""The SDK for programs without asyncio: `coord.sync.Member`, `Client` and `lock`.

They have the API and guarantees of `coord.Member`, `coord.Client` and `coord.lock`, with `with`
instead of `async with` and without `await`.
"""

from coord.client.locks.sync import lock
from coord.client.sync import Client, Member

__all__ = ["Client", "Member", "lock"]
