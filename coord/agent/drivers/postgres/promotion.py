"""Waits for a promotion to complete, and ends the queries that hold it up.

pg_promote() itself ends a pause of replay and recovery_min_apply_delay. It does not end the wait
for conflicting queries, which has no limit with max_standby_streaming_delay = -1.
"""

import asyncio
import logging
from collections.abc import Callable
from typing import Final

from coord.agent.drivers.postgres.server import Server
from coord.agent.drivers.postgres.state import CONFLICTS
from coord.errors import Unavailable

log = logging.getLogger("coord.agent")

STALLED_S: Final = 60.0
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


async def await_promotion(server: Server, waiting: Callable[[str], None]) -> None:
    """Replay of the remaining WAL may take any time, as long as it advances. `waiting` is told what
    the promotion waits for."""
    last, loop = None, asyncio.get_running_loop()
    try:
        async with asyncio.timeout(STALLED_S) as limit:
            while True:
                ((in_recovery, position, wait_event),) = await server.query(PROGRESS)
                if not in_recovery:
                    return
                if position != last:
                    if last is not None:
                        waiting("it is replaying the WAL that it has received")
                    last = position
                    limit.reschedule(loop.time() + STALLED_S)
                elif wait_event in CONFLICTS and (ended := await server.query(END_TRANSACTIONS)):
                    log.warning("a query blocks the promotion; ended %d session(s)", len(ended))
                await asyncio.sleep(POLL_S)
    except TimeoutError:
        raise Unavailable(
            f"the promotion made no progress for {STALLED_S:g} s; see the server log"
        ) from None
