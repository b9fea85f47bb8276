"""Whether a PostgreSQL server would admit an application's sessions. See `Admissions`."""

import asyncio
import os
from contextlib import closing
from typing import Any, Final

import psycopg

from coord.agent.databases.checks.admission import ANY, FULL, SessionKind
from coord.agent.databases.postgres.server.connections import rejected, sqlstate, unavailable
from coord.agent.databases.postgres.server.health import TOO_MANY_CONNECTIONS
from coord.agent.databases.postgres.server.local import Server
from coord.agent.databases.postgres.server.login import log_in
from coord.agent.databases.postgres.server.session import SqlSession
from coord.agent.databases.sessions.client_sessions import AGENT_NAME
from coord.api.v1.types_pb2 import Member
from coord.errors import Unavailable
from coord.system.timeouts import scaled

TIMEOUT_S: Final = 5
DATABASES: Final = """
SELECT datname, pg_get_userbyid(datdba) FROM pg_database
WHERE datallowconn AND NOT datistemplate AND datconnlimit NOT IN (0, -2)"""
"""Lists the usable databases. The limit -2 marks one being dropped."""
IN_USE: Final = """
SELECT DISTINCT datname, usename FROM pg_stat_activity
WHERE backend_type = 'client backend' AND client_addr IS NOT NULL AND application_name <> %s
    AND datname IS NOT NULL AND usename IS NOT NULL"""
SERVER_FULL: Final = """
SELECT count(*) >= current_setting('max_connections')::int
    - current_setting('superuser_reserved_connections')::int
    - coalesce(current_setting('reserved_connections', true)::int, 0)
FROM pg_stat_activity WHERE backend_type = 'client backend'"""
DATABASE_FULL: Final = """
SELECT 1 FROM pg_database db JOIN pg_roles owner ON owner.oid = datdba
WHERE datname = %s AND (
    datconnlimit BETWEEN 0 AND (SELECT count(*) FROM pg_stat_activity WHERE datid = db.oid)
    OR NOT rolsuper AND rolconnlimit
        BETWEEN 1 AND (SELECT count(*) FROM pg_stat_activity WHERE usesysid = owner.oid))"""
"""Whether a database or its owner is full, which a superuser would not notice."""
NO_EVIDENCE: Final = ("25", "28", "40", "55P03", "57", TOO_MANY_CONNECTIONS)
"""The SQLSTATEs for a login trigger that writes, a rule against the agent's own role, a conflict
with replay, a lock, a start or stop, and a full server."""
ASKS_FOR_PASSWORD: Final = "no password supplied"


class PostgresAdmissions:
    def __init__(self, server: Server, session: SqlSession) -> None:
        # `session` stays open on this member's server, so it also works when that is full.
        self._server = server
        self._session = session

    async def kinds(self, own: Member, primary: Member) -> list[SessionKind]:
        owned = await self._query("", DATABASES)
        kinds = [SessionKind(database) for database, _ in owned]
        if own.settings.get("pg_hba.conf") != primary.settings.get("pg_hba.conf"):
            used = await self._query(primary.address, IN_USE, AGENT_NAME)
            logins = {*used, *(one for one in owned if one[0] != "postgres")}
            kinds += [SessionKind(*one) for one in sorted(logins)]
        return kinds

    async def why_refused(self, kind: SessionKind, address: str) -> str:
        if kind == ANY:
            return FULL if await self._is_full(address) else ""
        if kind.user:
            cause = await self._ask_rules(kind, address or self._session.address)
        elif await self._query(address, DATABASE_FULL, kind.database):
            cause = "its CONNECTION LIMIT, or that of its owner, is reached; close some sessions"
        else:
            cause = await self._open(kind.database, address or self._session.address)
        return cause and f"its database {kind.database} refuses sessions: {cause}"

    async def _is_full(self, address: str) -> bool:
        try:
            return bool((await self._query(address, SERVER_FULL))[0][0])
        except Unavailable as error:
            if sqlstate(error) != TOO_MANY_CONNECTIONS:
                raise
            return True

    async def _open(self, database: str, address: str) -> str:
        try:
            await (await self._server.connect(address, dbname=database)).close()
        except Unavailable as error:
            if not sqlstate(error) or sqlstate(error).startswith(NO_EVIDENCE):
                raise
            return error.message.split("failed: ", 1)[-1]
        return ""

    async def _ask_rules(self, kind: SessionKind, address: str) -> str:
        """Tries a login, up to the request for a password."""
        conninfo = self._server.conninfo(
            address,
            dbname=kind.database,
            user=kind.user,
            password="",
            passfile=f"{os.devnull}/none",
        )
        try:
            await (await log_in(conninfo, scaled(TIMEOUT_S))).close()
        except psycopg.Error as error:
            if rejected(failure := unavailable(address, error)):
                return "pg_hba.conf rejects a user; compare it with the primary's"
            if ASKS_FOR_PASSWORD not in str(error):
                raise failure from None
        return ""

    async def _query(self, address: str, query: str, *values: object) -> list[Any]:
        async with asyncio.timeout(scaled(TIMEOUT_S)):
            if not address:
                return await self._session.query(query, *values)
            with closing(SqlSession(self._server, address)) as session:
                return await session.query(query, *values)
