"""Reads what a primary's commits wait for."""

from typing import Any, Final

from coord.agent.drivers.postgres.session import SqlSession

WAITS: Final = """
WITH awaited AS (SELECT * FROM pg_stat_replication WHERE sync_state = 'sync')
SELECT pid, flush_lsn::text FROM awaited WHERE flush_lsn < pg_current_wal_flush_lsn()
UNION ALL
(SELECT pid, concat(xact_start, (SELECT min(replay_lsn - '0/0') FROM awaited))
FROM pg_stat_activity WHERE wait_event = 'SyncRep' ORDER BY xact_start, pid LIMIT 1)"""


async def read_waits(session: SqlSession) -> list[Any]:
    """For `StallTimer`: each synchronous standby that lacks WAL, and the oldest waiting commit.

    The standbys show a stall even while no client commits. The commit shows one under
    synchronous_commit = remote_apply, where a standby that has all WAL can still block it.
    """
    return await session.query(WAITS)
