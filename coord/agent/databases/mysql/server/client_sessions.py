"""Reads and ends the sessions of MariaDB's and MySQL's clients, which are identified by the
server's file descriptor. A session's address would not do, because the PROXY protocol replaces it.

KILL is never used. If it hit a commit that waits for a standby, the other commits of the same group
would be reported as successful.
"""

import logging
import re
from typing import Final

from coord.agent.databases.mysql.server.control import READ_TIMEOUT_S
from coord.agent.databases.mysql.server.local import PID_FILE, Row, Server
from coord.agent.databases.sessions.client_sessions import (
    AGENT_NAME,
    ClientSessions,
    Session,
    State,
    is_running,
)
from coord.agent.databases.sessions.client_sockets import ClientSocket, client_sockets
from coord.interfaces import Clock

log = logging.getLogger("coord.agent")

INSTRUMENTED: Final = """
SELECT name FROM performance_schema.setup_instruments WHERE enabled = 'YES' AND name = 'transaction'
UNION SELECT name FROM performance_schema.setup_consumers WHERE enabled = 'YES'"""
REQUIRED: Final = frozenset(
    {
        "transaction",
        "global_instrumentation",
        "thread_instrumentation",
        "events_transactions_current",
    }
)
THREADS: Final = """
SELECT thread_id AS thread, thread_os_id AS task, processlist_id AS id, processlist_user AS user,
  processlist_command AS command
FROM performance_schema.threads WHERE processlist_id IS NOT NULL"""
TRANSACTIONS: Final = """
SELECT DISTINCT owner_thread_id AS thread, 0 AS event FROM performance_schema.metadata_locks
WHERE object_type = 'TABLE'
UNION ALL SELECT thread_id, event_id FROM performance_schema.events_transactions_current
WHERE state = 'ACTIVE' AND IFNULL(xa_state, '') NOT IN ('PREPARED', 'COMMITTED')"""
"""MariaDB shows a transaction as committed once it has loaded a routine, a time zone or a table's
statistics, but its locks remain. MySQL shows an XA transaction as active after XA PREPARE has
detached it from the session, and even after its commit."""
SOCKETS: Final = """
SELECT thread_id AS thread, socket_id AS descriptor FROM performance_schema.socket_instances
WHERE event_name = 'wait/io/socket/sql/client_connection'"""
PROGRAMS: Final = f"""
SELECT processlist_id AS id FROM performance_schema.session_connect_attrs
WHERE attr_name = 'program_name' AND attr_value IN ('{AGENT_NAME}', 'mysqldump', 'mariadb-dump')"""
"""With the agent's account, a dump is the cloning of a standby."""
REPLICATION: Final = ("Binlog Dump", "Binlog Dump GTID", "clone")
INNODB_TRANSACTION: Final = re.compile(
    r"^---TRANSACTION (\S+), ACTIVE.*\n(?:(?!---).*\n)*?\w+ thread id (\d+)", re.MULTILINE
)


class MysqlSessions(ClientSessions):
    def __init__(self, server: Server, clock: Clock) -> None:
        super().__init__(clock)
        self._server = server
        self._instrumented: bool | None = None
        """Whether the performance schema shows the sessions' transactions. None before the first
        read."""

    async def _query(self, *queries: str) -> list[list[Row]]:
        return await self._server.query_each(*queries, timeout_s=READ_TIMEOUT_S)

    async def _read(self) -> dict[int, Session]:
        if self._instrumented is None:
            (enabled,) = await self._query(INSTRUMENTED)
            self._instrumented = {row["name"] for row in enabled} >= REQUIRED
        if not self._instrumented:
            return await self._read_innodb()
        threads, events, sockets, programs = await self._query(
            THREADS, TRANSACTIONS, SOCKETS, PROGRAMS
        )
        transactions = {row["thread"]: str(row["event"]) for row in events}
        descriptors = {row["thread"]: row["descriptor"] for row in sockets}
        agents = {(row["id"], self._server.settings.role) for row in programs}
        sessions = {}
        for row in threads:
            transaction = transactions.get(row["thread"])
            if row["command"] in REPLICATION or (row["id"], row["user"]) in agents:
                state = State.INTERNAL
            elif row["user"] is None or row["command"] == "Connect":
                state = State.LOGIN
            elif row["command"] == "Sleep" and (transaction or not is_running(row["task"])):
                state = State.WAITING
            else:
                state = State.RUNNING
            if row["thread"] in descriptors:
                sessions[descriptors[row["thread"]]] = Session(state, transaction)
        return sessions

    async def _read_innodb(self) -> dict[int, Session]:
        """Each of InnoDB's transactions counts as a session, so that it is at least waited for."""
        ((row,),) = await self._query("SHOW ENGINE INNODB STATUS")
        found = INNODB_TRANSACTION.findall(row["Status"])
        return {hash(one): Session(State.RUNNING, one[0]) for one in found}

    def sockets(self) -> dict[int, ClientSocket]:
        if self._instrumented is False:
            log.warning(
                "this move may cut transactions, because the performance schema does not show "
                "them. Remove the server's options that disable it, and restart the server"
            )
            return {}
        pid = int((self._server.data / PID_FILE).read_text())
        return {one.descriptor: one for one in client_sockets(pid, self._server.settings.port)}

    def _end(self, socket: ClientSocket) -> None:
        socket.shut_down()

    async def _end_without_socket(self, idle: set[int]) -> set[int]:
        """They stay open until the server stops."""
        return idle
