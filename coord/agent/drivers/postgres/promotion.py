"""Waits for a promotion to complete, and ends the queries that hold it up.

pg_promote() itself ends a pause of replay and recovery_min_apply_delay. It does not end the wait
for conflicting queries, which has no limit with max_standby_streaming_delay = -1.
"""

import asyncio
import logging
from contextlib import suppress
from typing import Final

from coord.agent.drivers.postgres.health import RecoveryProgress
from coord.agent.drivers.postgres.monitor import Context
from coord.agent.drivers.postgres.session import SqlSession
from coord.agent.drivers.postgres.state import CONFLICTS
from coord.agent.drivers.stalls import PROMOTION_STALL_MS
from coord.agent.timeouts import scaled
from coord.errors import Unavailable

log = logging.getLogger("coord.agent")

STALLED_MS: Final = 60_000
"""The limit if no other member can take over."""
SAMPLE_MS: Final = 500
QUERY_S: Final = 2.0
POLL_S: Final = 0.01
PROGRESS: Final = """
SELECT pg_is_in_recovery(), pg_last_wal_replay_lsn()::text,
    (SELECT wait_event FROM pg_stat_activity WHERE backend_type = 'startup')"""
END_TRANSACTIONS: Final = """
SELECT pg_terminate_backend(pid) FROM pg_stat_activity
WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()
    AND pid IN (SELECT pid FROM pg_locks WHERE locktype = 'virtualxid')
    AND coalesce(xact_start, '-infinity') < clock_timestamp() - interval '200 ms'"""
"""The server does not tell which transactions conflict. Short ones, such as the agents' own, end by
themselves."""


async def await_promotion(context: Context, session: SqlSession) -> None:
    """Replay of the remaining WAL may take any time, as long as it advances."""
    server, now = context.server, context.clock.node_ms
    recovery, last = RecoveryProgress(server.data), None
    advanced_ms = sampled_ms = now()
    while True:
        position, wait_event = last, None
        with suppress(TimeoutError):
            async with asyncio.timeout(scaled(QUERY_S)):
                ((in_recovery, position, wait_event),) = await session.query(PROGRESS)
            if not in_recovery:
                return
        if position != last:
            if last is not None:
                context.set_not_serving("it is replaying the WAL that it has received")
            last, advanced_ms = position, now()
        elif wait_event in CONFLICTS and (ended := await server.query(END_TRANSACTIONS)):
            log.warning("a query blocks the promotion; ended %d session(s)", len(ended))
        elif now() >= sampled_ms + SAMPLE_MS:
            sampled_ms = now()
            if await asyncio.to_thread(recovery.advanced):  # One record can be much work.
                advanced_ms = now()
            await _limit_stall(context, now() - advanced_ms, wait_event)
        await asyncio.sleep(POLL_S)


async def _limit_stall(context: Context, stalled_ms: int, wait_event: str | None) -> None:
    if stalled_ms < scaled(PROMOTION_STALL_MS):
        return
    if stalled_ms >= STALLED_MS or await context.group_record.leaves_to_successor():
        cause = "restore_command hangs" if wait_event == "RestoreCommand" else "see the server log"
        raise Unavailable(f"the promotion made no progress for {stalled_ms // 1000} s; {cause}")
