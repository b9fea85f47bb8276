"""Whether a MariaDB or MySQL server would admit an application's sessions. See `Admissions`."""

from typing import Final

from pymysql.constants import ER

from coord.agent.databases.checks.admission import ANY, FULL, SessionKind
from coord.agent.databases.mysql.checks.logins import TIMEOUT_S, read_accounts
from coord.agent.databases.mysql.config.options import identifier, is_on
from coord.agent.databases.mysql.server.connections import Row, error_number
from coord.agent.databases.mysql.server.local import Server
from coord.agent.databases.mysql.server.reserve import without_reserve
from coord.api.v1.types_pb2 import Member
from coord.errors import Unavailable

SYSTEM: Final = "('mysql', 'sys', 'information_schema', 'performance_schema')"
KINDS: Final = f"""
SELECT CONVERT(schema_name USING utf8mb4) AS name, 0 AS is_user FROM information_schema.schemata
WHERE schema_name NOT IN {SYSTEM}
UNION SELECT CONVERT(user USING utf8mb4), 1 FROM mysql.db
WHERE db NOT IN {SYSTEM} AND user != '' AND host NOT IN ('', 'localhost')"""
LIMITS: Final = """
SHOW GLOBAL VARIABLES
WHERE variable_name IN ('max_connections', 'max_user_connections', 'offline_mode')"""
CONNECTED: Final = "SHOW GLOBAL STATUS LIKE 'Threads_connected'"
NO_ACCOUNT: Final = (
    "an application's account is locked or missing there; compare mysql.user with the primary's"
)


class MysqlAdmissions:
    def __init__(self, server: Server) -> None:
        self._server = server

    async def kinds(self, own: Member, primary: Member) -> list[SessionKind]:
        return [
            SessionKind(user=row["name"]) if row["is_user"] else SessionKind(row["name"])
            for row in await self._query(primary.address, KINDS)
        ]

    async def why_refused(self, kind: SessionKind, address: str) -> str:
        if kind == ANY:
            return await self._check_limits(address)
        if kind.user:
            accounts = await read_accounts(self._server, lambda query: self._query(address, query))
            usable = any(one.usable and one.user == kind.user for one in accounts)
            return "" if usable else NO_ACCOUNT
        tables = f"SHOW TABLES FROM {identifier(kind.database)}"
        try:  # The pattern only keeps the usual answer short.
            found = await self._query(address, tables if address else f"{tables} LIKE 'coord%'")
        except Unavailable as error:
            if error_number(error) not in (ER.BAD_DB_ERROR, ER.CANT_READ_DIR):
                raise
            return (
                f"its database {kind.database} is missing or unreadable; repair its directory, or "
                f"replace this copy: coord-agent reinit"
            )
        # MariaDB lists every folder in the primary's data directory as a database.
        return "it has no tables" if address and not found else ""

    async def _check_limits(self, address: str) -> str:
        try:
            rows = [*await self._query(address, LIMITS), *await self._query(address, CONNECTED)]
        except Unavailable as error:
            if error_number(error) != ER.CON_COUNT_ERROR:
                raise
            return FULL
        values = {row["Variable_name"]: row["Value"] for row in rows}
        if is_on(values.get("offline_mode", "OFF")):
            return "it admits only administrators; set offline_mode = OFF"
        limit = without_reserve(int(values["max_connections"]), int(values["max_user_connections"]))
        return FULL if int(values["Threads_connected"]) >= limit else ""

    async def _query(self, address: str, query: str) -> list[Row]:
        """Runs a query, and keeps no remote connection."""
        if address:
            return await self._server.query(query, endpoint=address, timeout_s=TIMEOUT_S)
        return (await self._server.query_each(query, timeout_s=TIMEOUT_S))[0]
