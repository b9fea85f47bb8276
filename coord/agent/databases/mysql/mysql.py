"""The MySQL dialect of the driver in driver.py.

Every promotion writes a term marker, an empty transaction whose number is the term. It shows that
the promotion is complete even while the primary is read-only. Markers hold no data, so histories
are compared without them.
"""

import asyncio
import re
from contextlib import suppress
from typing import ClassVar, Final

from coord.agent.databases.mysql.config.settings import Mysql
from coord.agent.databases.mysql.driver import SemisyncDriver
from coord.agent.databases.mysql.server.connections import Row, error_number
from coord.agent.databases.mysql.server.control import (
    POLL_S,
    SEMISYNC_STATUS,
    ReplicationControl,
    Variables,
)
from coord.agent.databases.mysql.server.mysql_server import MysqlServer
from coord.agent.databases.mysql.server.state import (
    RELAY_LOG_ERRORS,
    UNPROVEN,
    ReplicaStatus,
    ServerState,
    with_status,
)
from coord.agent.databases.replication.history import History
from coord.agent.drivers.hooks import HookDriver
from coord.agent.process.guardian_client import Processes
from coord.agent.settings import Identity
from coord.errors import StorageError, Unavailable
from coord.interfaces import Clock
from coord.system import SystemRandomSource

MARKERS: Final = "00000000-0000-0000-0000-00000000c00d"
"""Takes the place of a server's UUID in the GTIDs of term markers."""
UUID_FILE: Final = "auto.cnf"
"""A server that starts without it generates a new UUID."""
AT_END: Final = "has read all relay log"
REPLICATION: Final = re.compile("(START|STOP|RESET|CHANGE) REPLICA")
LOCKED_FOR_BACKUP: Final = 3857
"""The error of STOP REPLICA during LOCK INSTANCE FOR BACKUP."""
BACKUP_ATTEMPTS: Final = 120
BACKUP_RETRY_S: Final = 0.25
COMMITTING: Final = "SELECT @@GLOBAL.gtid_owned AS gtids"
VARIABLES: Final = (
    "SELECT @@gtid_executed AS applied, @@server_uuid AS writer, "
    "@@sync_relay_log AS sync_period, @@init_replica AS note, "
    "NOT @@super_read_only AS writable, @@rpl_semi_sync_replica_enabled AS acks"
)


def _history(*gtid_sets: str) -> History:
    """One constant entry replaces the markers: an empty history means a member without data."""
    return History({**History.mysql(*gtid_sets).ranges, MARKERS: [(1, 1)]})


class MysqlControl(ReplicationControl):
    read_only = "super_read_only"
    source_word = "source"
    replica_word = "replica"
    required: ClassVar[Variables] = {}
    _old_uuid: tuple[int, str] = (0, "")
    """The last term that needed a new server UUID, and the UUID to replace. The server makes one
    only when it starts, so this tells the next attempt in that term whether it has."""

    async def read(self, endpoint: str = "") -> ServerState:
        # gtid_executed comes after the sets from which transactions move into it.
        queries = ("SHOW REPLICA STATUS", COMMITTING, VARIABLES, SEMISYNC_STATUS)
        channels, (committing,), (row,), status = await self._query_state(endpoint, *queries)
        replica = next((ReplicaStatus(one) for one in channels if not one["Channel_Name"]), None)
        if replica:
            pending = replica.row["Retrieved_Gtid_Set"]
        else:
            pending = re.sub(r"#\d+", "", committing["gtids"])
        markers = History.mysql(row["applied"]).ranges.get(MARKERS)
        return with_status(
            status,
            applied=_history(row["applied"]),
            history=_history(row["applied"], pending),
            writer=row["writer"],
            term=markers[-1][1] if markers else 0,
            writable=bool(row["writable"]),
            replica=replica,
            ack_enabled=bool(row["acks"]),
            syncs_relay_log=row["sync_period"] == 1,
            unproven=UNPROVEN in (row["note"] or ""),
        )

    def commits_block_clone(self, own: ServerState, session: Row) -> bool:
        return bool(session["Command"] == "clone")

    def _assignment(self, name: str, value: str) -> tuple[str, ...]:
        return (*super()._assignment(name, value), f"RESET PERSIST IF EXISTS {name}")

    async def _abort_partial_transaction(self) -> None:
        """If the relay log ends inside a transaction, STOP REPLICA waits a minute for the rest.
        An applier that is killed rolls it back at once."""
        await self.execute("STOP REPLICA IO_THREAD")
        while True:
            state = await self.read()
            if not (state.replica and state.replica.applying):
                return
            if not state.applied.contains(state.history or state.applied):
                return  # It can stop after a complete transaction.
            (committing,), sessions = await self.server.query_each(COMMITTING, "SHOW PROCESSLIST")
            at_end = AT_END in state.replica.row["Replica_SQL_Running_State"]
            if state.replica.delayed or (at_end and not committing["gtids"]):
                return
            for session in sessions:
                if session["User"] == "system user" and AT_END in (session["State"] or ""):
                    with suppress(Unavailable):  # It may have exited.
                        await self.execute(f"KILL {session['Id']}")
            await asyncio.sleep(POLL_S)

    async def detach(self) -> None:
        await self._abort_partial_transaction()
        await super().detach()

    async def change_source(self, endpoint: str) -> None:
        await self._abort_partial_transaction()
        replica = (await self.read()).replica
        delay = replica.row["SQL_Delay"] if replica else 0
        await self.execute(
            "STOP REPLICA",
            "RESET REPLICA",  # Also clears what parallel workers have left after a crash.
            f"CHANGE REPLICATION SOURCE TO {self.server.source_options(endpoint)}, "
            "SOURCE_AUTO_POSITION = 1, SOURCE_CONNECT_RETRY = 1, SOURCE_RETRY_COUNT = 0, "
            f"SOURCE_HEARTBEAT_PERIOD = 2, SOURCE_DELAY = {delay}, GET_SOURCE_PUBLIC_KEY = 1",
            "START REPLICA",
        )

    async def end_delay(self) -> None:
        await self.execute(
            "START REPLICA IO_THREAD",  # The relay log is kept only while one thread runs.
            "STOP REPLICA SQL_THREAD",
            "CHANGE REPLICATION SOURCE TO SOURCE_DELAY = 0",
        )

    async def start_applier(self) -> ServerState:
        try:
            await self.execute("START REPLICA SQL_THREAD")
        except Unavailable as error:
            if error_number(error) not in RELAY_LOG_ERRORS:
                raise
            raise StorageError(f"it cannot apply what it had received: {error.message}") from None
        return await self.read()

    async def avoid_lost_gtids(self, term: int, recorded: History) -> bool:
        uuid = (await self.read()).writer
        if self._old_uuid[0] == term and self._old_uuid[1] != uuid:
            return True
        self._old_uuid = (term, uuid)
        self.server.remove(UUID_FILE)
        return False

    async def stop_writers(self) -> None:
        """super_read_only stops all but replication channels."""
        await super().execute("STOP REPLICA")

    async def execute(self, *statements: str | bytes) -> None:
        """Without a channel, replication statements would start or delete the user's channels."""
        own = [
            f"{one} FOR CHANNEL ''" if isinstance(one, str) and REPLICATION.match(one) else one
            for one in statements
        ]
        try:
            for attempts_left in reversed(range(BACKUP_ATTEMPTS)):
                try:
                    return await super().execute(*own)
                except Unavailable as error:
                    if not attempts_left or error_number(error) != LOCKED_FOR_BACKUP:
                        raise
                self.waits_for_backup = True
                await asyncio.sleep(BACKUP_RETRY_S)
        finally:
            self.waits_for_backup = False

    async def begin_term(self, term: int) -> None:
        await self.execute(f"SET gtid_next = '{MARKERS}:{term}'", "BEGIN", "COMMIT")


class MysqlDriver(SemisyncDriver):
    def __init__(
        self,
        identity: Identity,
        settings: Mysql,
        hooks: HookDriver,
        processes: Processes,
        clock: Clock,
    ) -> None:
        server = MysqlServer(settings, identity.id, processes, SystemRandomSource())
        super().__init__(identity, MysqlControl(server, clock), hooks, clock)
