"""Lets VACUUM on the primary remove the old rows that it keeps for a lost standby.

With hot_standby_feedback, a standby's slot has the oldest transactions whose rows it needs: `xmin`
for its queries, and `catalog_xmin` for its logical slots. Both stay when the standby is lost.

No SQL function clears only the first, and a new slot would keep neither the WAL nor the catalog
rows. So the agent connects to the slot, and sends the feedback of a standby without queries.
"""

import asyncio
import logging
import struct
from typing import Final, NamedTuple

import psycopg
from psycopg import pq

from coord.agent.databases.postgres.replication.slots import MEMBER_SLOT
from coord.agent.databases.postgres.server.local import Server
from coord.agent.databases.postgres.server.login import execute
from coord.agent.databases.postgres.server.session import SqlSession
from coord.errors import Unavailable
from coord.interfaces import NodeMs
from coord.system.timeouts import scaled

log = logging.getLogger("coord.agent")

ABSENT_MS: Final = 30_000
"""A standby that is cut off for a shorter time keeps the rows of its running queries."""
POLL_S: Final = 0.05
POLLS: Final = 40
HOLDS: Final = """
SELECT slot_name, xmin::text::bigint, catalog_xmin::text::bigint FROM pg_replication_slots
WHERE slot_type = 'physical' AND NOT active AND (xmin IS NOT NULL OR catalog_xmin IS NOT NULL)"""
CURRENT: Final = """
SELECT xmin IS NOT NULL, catalog_xmin::text::bigint,
    pg_snapshot_xmax(pg_current_snapshot())::text::bigint, pg_current_wal_flush_lsn()::text
FROM pg_replication_slots WHERE slot_name = %s"""
FEEDBACK: Final = struct.Struct("!cqIIII")
"""The protocol's message `h`: a time, then xmin and catalog_xmin, each followed by its epoch."""


class Hold(NamedTuple):
    slot: str
    xmin: int | None
    catalog_xmin: int | None


def feedback(catalog_xmin: int | None, recent: int) -> bytes:
    """Clears xmin. `recent`: a current transaction id of 64 bits, which gives the epoch."""
    epoch = (recent - catalog_xmin + 2**31) >> 32 if catalog_xmin else 0
    return FEEDBACK.pack(b"h", 0, 0, 0, catalog_xmin or 0, epoch)


class HeldRows:
    def __init__(self, server: Server, session: SqlSession) -> None:
        self._server = server
        self._session = session
        self._since_ms: dict[Hold, NodeMs] = {}
        """Since when each unused slot of a member has been seen with these values."""

    async def release(self, now: NodeMs) -> list[Hold]:
        """Call it repeatedly. Returns what lost standbys still hold. Raises Unavailable."""
        found = (Hold(*row) for row in await self._session.query(HOLDS))
        holds = [one for one in found if MEMBER_SLOT.fullmatch(one.slot)]
        self._since_ms = {one: self._since_ms.get(one, now) for one in holds}
        remaining = []
        for hold, since_ms in list(self._since_ms.items()):
            if now - since_ms < scaled(ABSENT_MS):
                continue
            if hold.xmin and await self._clear_xmin(hold.slot):
                log.warning(
                    "the standby of replication slot %s is away; VACUUM no longer keeps rows for "
                    "its queries, and the slot keeps its WAL",
                    hold.slot,
                )
                hold = hold._replace(xmin=None)
                self._since_ms[hold] = since_ms
            if hold.xmin or hold.catalog_xmin:
                remaining.append(hold)
        return remaining

    async def _clear_xmin(self, slot: str) -> bool:
        try:
            # pg_hba.conf treats this as an ordinary connection, so it needs no further rule.
            connection = await self._server.connect(self._session.address, replication="database")
            try:
                return await self._send_feedback(connection.pgconn, slot)
            finally:
                connection.pgconn.finish()
        except (psycopg.Error, Unavailable) as error:
            log.debug("cannot release the rows that %s holds: %s", slot, error)
            return False

    async def _send_feedback(self, pgconn: pq.abc.PGconn, slot: str) -> bool:
        """It reports no position, so the slot keeps its own."""
        for _, catalog_xmin, recent, position in await self._session.query(CURRENT, slot):
            await execute(pgconn, f"START_REPLICATION SLOT {slot} PHYSICAL {position}")
            pgconn.put_copy_data(feedback(catalog_xmin, recent))
        for _ in range(POLLS):
            pgconn.flush()
            await asyncio.sleep(scaled(POLL_S))
            if not any(has_xmin for has_xmin, *_ in await self._session.query(CURRENT, slot)):
                return True
        return False
