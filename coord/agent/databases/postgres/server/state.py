"""Reads the role, WAL positions and recovery state of a running server."""

import asyncio
from dataclasses import dataclass
from typing import Final

from coord.agent.databases.postgres.server.session import SqlSession
from coord.agent.databases.replication.history import History
from coord.agent.databases.storage.flags import Flag

REPLAY_POLL_S: Final = 0.02
REPLAY_STALLED_POLLS: Final = 50
CONFLICTS: Final = (
    *("RecoveryConflictSnapshot", "RecoveryConflictTablespace"),
    *("BufferPin", "BufferCleanup", "relation"),
)
"""The wait events of a startup process that a query on the standby blocks."""
END_TRANSACTIONS: Final = """
SELECT pg_terminate_backend(pid) FROM pg_stat_activity
WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()
    AND pid IN (SELECT pid FROM pg_locks WHERE locktype = 'virtualxid')
    AND coalesce(xact_start, '-infinity') < clock_timestamp() - interval '200 ms'"""
"""Ends long transactions, because the server does not tell which conflict. Short ones end by
themselves."""

# A standby's timeline is that of its newest segment: pg_control trails until the next restartpoint.
# History tolerates only a timeline that is too new. So `newest` selects from `positions`, which
# makes the server read those first.
STATE: Final = f"""
WITH positions AS MATERIALIZED (SELECT pg_is_in_recovery() AS standby,
    ((CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn()
        ELSE pg_current_wal_flush_lsn() END) - '0/0')::bigint,
    CASE WHEN pg_is_in_recovery() THEN (pg_last_wal_receive_lsn() - '0/0')::bigint END,
    CASE WHEN NOT pg_is_in_recovery() THEN (pg_current_wal_insert_lsn() - '0/0')::bigint END,
    CASE WHEN pg_is_in_recovery() THEN pg_is_wal_replay_paused() ELSE false END,
    EXISTS (SELECT FROM pg_stat_wal_receiver WHERE status = 'streaming'),
    coalesce((SELECT wait_event FROM pg_stat_activity WHERE backend_type = 'startup'), ''),
    current_setting('restore_command') <> '',
    (pg_stat_file('{Flag.REWIND}', true)).size IS NOT NULL,
    coalesce(extract(epoch FROM now() - pg_last_xact_replay_timestamp()) * 1000, 0)::bigint),
newest AS MATERIALIZED (SELECT left(CASE WHEN pg_is_in_recovery()
    THEN (SELECT max(name COLLATE "C") FROM pg_ls_dir('pg_wal') name
        WHERE name ~ '^[0-9A-F]{{24}}$' AND standby)
    ELSE pg_walfile_name(pg_current_wal_lsn()) END, 8) AS id FROM positions)
SELECT positions.*, ('x' || id)::bit(32)::int,
    coalesce(pg_read_file('pg_wal/' || id || '.history', 0, 1000000, true), ''),
    extract(epoch FROM pg_conf_load_time())::float8
FROM positions, newest"""
IDENTIFIER: Final = "SELECT system_identifier FROM pg_control_system()"


@dataclass(frozen=True, slots=True)
class ServerState:
    """The fields are in the order of the columns of STATE."""

    in_recovery: bool
    applied_lsn: int
    """Replayed on a standby, flushed on a primary."""
    received_lsn: int | None
    """None until replay has used up the local WAL and tried to stream."""
    inserted_lsn: int | None
    """The end of a primary's WAL, flushed or not. None on a standby."""
    paused: bool
    streaming: bool
    wait_event: str
    """Of the startup process, which replays WAL."""
    has_archive: bool
    needs_rewind: bool
    last_commit_ms: int
    """The age of the last commit that was replayed."""
    timeline: int
    history_file: str
    loaded_at_s: float = 0
    """When the session last read the configuration files. Only that changes its settings."""

    @property
    def stored_lsn(self) -> int:
        return max(self.applied_lsn, self.received_lsn or 0)

    @property
    def applied(self) -> History:
        return self.history_at(self.applied_lsn)

    @property
    def stored(self) -> History:
        return self.history_at(self.stored_lsn)

    @property
    def unflushed(self) -> History:
        """A standby's position can lie in this part of its primary's WAL without any divergence:
        replay of a WAL switch skips to the end of the segment, which the primary is still filling.
        """
        return self.history_at(self.inserted_lsn or self.applied_lsn) - self.applied

    def history_at(self, position: int) -> History:
        return History.postgres(self.timeline, position, self.history_file)

    @property
    def knows_ancestry(self) -> bool:
        """Whether the timeline's ancestors are known. Otherwise it would seem unrelated to all."""
        return self.timeline == 1 or bool(self.history_file)

    @property
    def delayed(self) -> bool:
        return self.wait_event == "RecoveryApplyDelay"

    @property
    def replay_is_held(self) -> bool:
        """Whether `release_replay` would let replay continue."""
        return self.paused or self.wait_event in CONFLICTS

    @property
    def waits_for_archive(self) -> bool:
        return self.wait_event == "RestoreCommand"

    @property
    def waits_for_wal(self) -> bool:
        """Replay has reached the end of what is on this server's disk."""
        return self.wait_event in ("RecoveryRetrieveRetryInterval", "RecoveryWalStream")


async def read_state(session: SqlSession) -> ServerState:
    return ServerState(*(await session.query(STATE))[0])


async def read_final_state(session: SqlSession) -> ServerState:
    """Waits until the end of the server's WAL is known, or replay stands still. A standby accepts
    queries before it has replayed its own disk, and reports too low a position until then."""
    last, unchanged = -1, 0
    while True:
        state = await read_state(session)
        if not state.in_recovery or state.received_lsn is not None:
            return state
        unchanged = unchanged + 1 if state.applied_lsn == last else 0
        if (unchanged and state.waits_for_wal) or unchanged >= REPLAY_STALLED_POLLS:
            return state
        last = state.applied_lsn
        await asyncio.sleep(REPLAY_POLL_S)


async def release_replay(session: SqlSession, state: ServerState) -> None:
    await session.query("SELECT pg_wal_replay_resume()" if state.paused else END_TRANSACTIONS)


async def read_identifier(session: SqlSession) -> str:
    """The system identifier, unsigned as in pg_control."""
    return str((await session.query(IDENTIFIER))[0][0] % 2**64)
