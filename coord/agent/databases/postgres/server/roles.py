"""The database roles as which agents log in. The primary's agent maintains them."""

import asyncio
import logging
from typing import Final

from psycopg import pq, sql

from coord.agent.databases.postgres.config.binaries import data_version
from coord.agent.databases.postgres.config.settings import Postgres
from coord.agent.databases.postgres.server.connections import Connector
from coord.agent.databases.postgres.server.local import Server
from coord.agent.drivers.findings import Finding, warning
from coord.errors import Unavailable
from coord.system.timeouts import scaled

log = logging.getLogger("coord.agent")

FUNCTIONS: Final = (
    # pg_rewind calls these.
    "pg_ls_dir(text, boolean, boolean)",
    "pg_stat_file(text, boolean)",
    "pg_read_binary_file(text)",
    "pg_read_binary_file(text, bigint, bigint, boolean)",
    # Agents read another server's timeline with these.
    "pg_ls_dir(text)",
    "pg_read_file(text, bigint, bigint, boolean)",
)
MEMBERSHIPS: Final = {"pg_monitor": 13, "pg_checkpoint": 15, "pg_use_reserved_connections": 16}
"""Each with the first supported version that has it."""
EXISTING: Final = "SELECT pg_is_in_recovery(), (SELECT rolsuper FROM pg_roles WHERE rolname = %s)"
END_REPLICATION: Final = """
SELECT pg_terminate_backend(pid) FROM pg_stat_replication
WHERE starts_with(application_name, 'coord_') AND state <> 'backup'"""
"""Ends the connections of members. Those that have the present password return at once."""
CHECK_TIMEOUT_S: Final = 10


def superuser_statements(settings: Postgres) -> list[str]:
    """Creates the role if it is missing, and gives it the current password. One line each."""
    return _ensure(settings.role, "SUPERUSER", settings.password)


def replication_statements(settings: Postgres, version: int) -> list[str]:
    name = _identifier(settings.replication_role)
    memberships = ", ".join(role for role, since in MEMBERSHIPS.items() if version >= since)
    functions = ", ".join(f"pg_catalog.{function}" for function in FUNCTIONS)
    return [
        *_ensure(settings.replication_role, "REPLICATION INHERIT", settings.replication_password),
        f"GRANT {memberships} TO {name}",
        f"GRANT EXECUTE ON FUNCTION {functions} TO {name}",
        f"GRANT CONNECT ON DATABASE postgres TO {name}",
    ]


async def maintain(server: Server) -> None:
    """For a primary. Raises Unavailable."""
    settings = server.settings
    if settings.replication_role:
        statements = replication_statements(settings, data_version(server.data) or 0)
        await server.query("; ".join(statements))
    if settings.other_password:
        await server.query(_alter(settings.role, "", settings.password))
        log.info("%s has the password in the first line of password_file", settings.role)
    await end_earlier_replication(server)


async def end_earlier_replication(server: Server) -> None:
    """During a change of a password, ends the replication that may have begun with the old one.
    A machine that has left could otherwise go on confirming commits. Raises Unavailable."""
    if server.settings.other_password or server.settings.other_replication_password:
        await server.query(END_REPLICATION)


async def check_replication_role(settings: Postgres) -> list[Finding]:
    """For `coord-agent check`, on a running server. It reports a failed login elsewhere."""
    connector, role = Connector(settings), settings.replication_role
    if not role:
        return []
    try:
        async with asyncio.timeout(scaled(CHECK_TIMEOUT_S)):
            ((standby, superuser),) = await connector.query(connector.local, EXISTING, role)
    except (Unavailable, TimeoutError):
        return []
    if superuser:
        return [warning(f"replication_role {role} is a superuser: choose another")]
    if standby and superuser is None:
        message = (
            f"replication_role {role} does not exist yet, and this standby cannot use it until "
            f"the primary's agent has created it: set the key there first"
        )
        return [warning(message)]
    return []


def _ensure(role: str, attributes: str, password: str) -> list[str]:
    missing = f"NOT EXISTS (SELECT FROM pg_roles WHERE rolname = {sql.Literal(role).as_string()})"
    create = f"BEGIN IF {missing} THEN CREATE ROLE {_identifier(role)}; END IF; END"
    return [
        f"DO {sql.Literal(create).as_string()}",
        _alter(role, f"{attributes} LOGIN VALID UNTIL 'infinity'", password),
    ]


def _alter(role: str, attributes: str, password: str) -> str:
    return f"ALTER ROLE {_identifier(role)} {attributes} PASSWORD '{_verifier(role, password)}'"


def _identifier(name: str) -> str:
    return sql.Identifier(name).as_string()


def _verifier(role: str, password: str) -> str:
    """Hashed here, so that the password is in no server log and no encoding converts it."""
    handle = pq.PGconn.connect_start(b"=")  # libpq wants a handle, but it need not be connected.
    try:
        return handle.encrypt_password(password.encode(), role.encode(), b"scram-sha-256").decode()
    finally:
        handle.finish()
