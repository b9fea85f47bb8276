"""The part of `coord-agent check` that warns of writers that do not follow the role."""

import re
from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import Final

from coord.agent.databases.mysql.config.configuration import Configuration
from coord.agent.databases.mysql.config.options import TOOL_TIMEOUT_S, quoted
from coord.agent.databases.mysql.config.settings import Mysql, ServerSettings
from coord.agent.databases.mysql.events.scheduler import SCHEDULER, STATUSES, events_query
from coord.agent.databases.mysql.server.connections import Connections, Row
from coord.agent.databases.mysql.server.state import is_read_only
from coord.agent.drivers.findings import Finding, warning

MAX_NAMES: Final = 10
WRITE: Final = re.compile(
    r"(?:^|;)\s*(?:INSERT|UPDATE|DELETE|REPLACE|LOAD\s+DATA|TRUNCATE|CALL|GRANT|REVOKE|RENAME|ALTER"
    r"|(?:CREATE|DROP)(?!\s+TEMPORARY))\b",
    re.IGNORECASE | re.MULTILINE,
)
MEMORY_TABLES: Final = (
    "SELECT table_schema AS db, table_name AS name FROM information_schema.tables "
    "WHERE engine = 'MEMORY' AND table_type = 'BASE TABLE'"
)
ADMINISTRATORS: Final = (
    "SELECT DISTINCT grantee FROM information_schema.user_privileges WHERE privilege_type IN "
    "('READ_ONLY ADMIN', IF(VERSION() RLIKE '^10[.]([5-9]|10)[.]', 'SUPER', '')) "
    "UNION SELECT QUOTE(user) FROM mysql.global_priv WHERE "
    "JSON_VALUE(priv, '$.is_role') IN ('1', 'true') AND JSON_VALUE(priv, '$.access') & 1 << 33"
)
"""MariaDB's accounts and roles that read_only does not restrict."""


def check_options(configuration: Configuration) -> Iterator[Finding]:
    given = configuration.given
    for name in ("init-slave", "init-replica"):
        if WRITE.search(given.get(name, "")):
            yield warning(
                f"{name} writes on a standby whenever replication starts, and each time the "
                f"standby is cloned again: remove the statements that write"
            )
    if WRITE.search(given.get("init-connect", "")):
        yield warning(
            "init-connect writes, so a standby will disconnect ordinary clients: write only if "
            "@@read_only is off"
        )
    with suppress(OSError):  # Another check reports that.
        if WRITE.search(configuration.init_statements()):
            yield warning(
                "init-file writes on each member at each start, and that is not replicated: "
                "run such statements on the primary, for example in an on_promote hook"
            )


async def check_server(settings: ServerSettings, configuration: Configuration) -> list[Finding]:
    """Raises Unavailable."""
    mysql = isinstance(settings, Mysql)
    (state,), events, tables, prepared, administrators = await Connections(settings).poll(
        f"{settings.host}:{settings.port}",
        *(SCHEDULER, events_query(settings), MEMORY_TABLES, "XA RECOVER"),
        "DO 0" if mysql else ADMINISTRATORS,
        timeout_s=TOOL_TIMEOUT_S,
    )
    findings = []
    dormant = [one for one in events if one["status"] not in STATUSES]
    if dormant and not is_read_only(state["read_only"]):
        findings.append(
            f"these events are disabled as on a replica, and no member will run them: "
            f"{_qualified(dormant)}. Run ALTER EVENT with ENABLE or DISABLE, and their DEFINER"
        )
    unsaved = not mysql and configuration.adopting() and configuration.event_scheduler() is None
    if events and state["scheduler"] == "ON" and unsaved:
        findings.append("events will stop: add event-scheduler=ON to config_file or options")
    if tables:
        findings.append(
            f"every restart and clone empties a member's MEMORY tables, which can stop its "
            f"replication; convert to InnoDB: {_qualified(tables)}"
        )
    if prepared:
        findings.append(
            "XA transactions are prepared (see XA RECOVER): complete them on the primary only"
            + ("" if mysql else ", and before a member is cloned")
        )
    local = ("root", settings.role, settings.account or "mysql")
    own = {f"{quoted(settings.role)}@'%'", *(f"{quoted(user)}@'localhost'" for user in local)}
    if accounts := [one["grantee"] for one in administrators if one["grantee"] not in own]:
        findings.append(
            f"these accounts can write to a standby, which is then cloned again: "
            f"{_listed(accounts)}. Revoke READ_ONLY ADMIN, and before MariaDB 10.11 also SUPER"
        )
    return list(map(warning, findings))


def _qualified(rows: Iterable[Row]) -> str:
    return _listed([f"{row['db']}.{row['name']}" for row in rows])


def _listed(names: list[str]) -> str:
    return ", ".join(sorted(names)[:MAX_NAMES]) + (", ..." if len(names) > MAX_NAMES else "")
