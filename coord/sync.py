"""The SDK for programs without asyncio: `coord.sync.Member` and `coord.sync.Client`.

They have the API and guarantees of `coord.Member` and `coord.Client`, with `with` instead of
`async with` and without `await`.
"""

from coord.client.sync import Client, Member

__all__ = ["Client", "Member"]
