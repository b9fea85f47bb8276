"""Measures how long a primary's standbys take to confirm WAL, whether or not commits wait."""

import asyncio
from typing import Final

from coord.agent.databases.postgres.server.session import SqlSession

RECHECK_MS: Final = 100
CONFIRMED: Final = """
SELECT slot_name, ((CASE WHEN applies THEN replay_lsn ELSE flush_lsn END) - '0/0')::bigint,
    coalesce(extract(epoch FROM CASE WHEN applies THEN replay_lag ELSE flush_lag END), 0)::float8
FROM pg_stat_replication JOIN pg_replication_slots ON active_pid = pid,
    (SELECT current_setting('synchronous_commit') = 'remote_apply' AS applies) mode
WHERE slot_name = application_name AND state = 'streaming'
    AND flush_lsn IS NOT NULL AND replay_lsn IS NOT NULL"""


class StandbyDelays:
    def __init__(self, session: SqlSession) -> None:
        self._session = session
        self._positions: dict[str, int] = {}
        """By slot name: what each standby had confirmed at the previous `measure`."""

    async def measure(self) -> dict[str, float]:
        """The delays in ms by slot name. Empty if no standby has confirmed anything new.

        The server's figure is that of the last confirmation, so it misses a standby that works in
        bursts. Such a one shows by still lacking, a moment later, what another has confirmed.
        """
        rows = await self._session.query(CONFIRMED)
        last, self._positions = self._positions, {name: at for name, at, _ in rows}
        delays = {name: lag_s * 1000 for name, at, lag_s in rows if at > last.get(name, at)}
        if not delays:
            return {}
        furthest, fastest = max(self._positions.values()), min(delays.values())
        if min(self._positions.values()) < furthest:
            await asyncio.sleep(RECHECK_MS / 1000)
            for name, at, lag_s in await self._session.query(CONFIRMED):
                if at < furthest:
                    delays[name] = max(delays.get(name, 0), fastest + RECHECK_MS)
                elif name not in delays:
                    delays[name] = lag_s * 1000
        return delays
