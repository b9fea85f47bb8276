"""Finds the options that a restart would change, and the variables to compare with other members.

An option is pending if it has changed since the server last got it, and the server does not have
the new value. Comparing only with the variables would not do: servers round many values, and some
options have no variable.
"""

import asyncio
import json
import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

from coord.agent.databases.checks.examination import (
    SERVER_BINARY,
    UPDATE_NOT_IN_USE,
    Examination,
    agent_settings,
    certificate_warnings,
    replaced_binary,
)
from coord.agent.databases.mysql.checks.keyless_tables import KeylessTables
from coord.agent.databases.mysql.checks.logins import LoginReader
from coord.agent.databases.mysql.config.configuration import (
    EXPIRY,
    PERSISTED,
    PID_FILE,
    SCHEDULER,
    Configuration,
)
from coord.agent.databases.mysql.config.options import (
    Options,
    canonical,
    read_option_file,
    sql_value,
)
from coord.agent.databases.mysql.config.settings import Mysql
from coord.agent.databases.mysql.server.connections import Row
from coord.agent.databases.mysql.server.local import Server
from coord.agent.databases.mysql.server.reserve import without_reserve
from coord.api.v1.types_pb2 import PendingSetting
from coord.core.warnings import DatabaseCode, StatusWarning
from coord.wire.diagnostics import WOULD_NOT_START

TIMEOUT_S: Final = 5
COMPARED: Final = (
    *("sql_mode", "character_set_server", "collation_server", "lower_case_table_names"),
    *("explicit_defaults_for_timestamp", "default_storage_engine", "autocommit"),
    *("max_connections", "max_allowed_packet", "require_secure_transport"),
    *("binlog_format", "binlog_row_image", "sync_binlog", "innodb_flush_log_at_trx_commit"),
)
# The name of the system's zone changes with daylight saving time, and one zone has many names.
OFFSETS: Final = """
SELECT TIMESTAMPDIFF(MINUTE, d, CONVERT_TZ(d, '+00:00', @@GLOBAL.time_zone)) AS minutes
FROM (SELECT TIMESTAMP '2025-01-15 12:00:00' AS d UNION SELECT TIMESTAMP '2025-07-15 12:00:00') days
ORDER BY d"""
STARTED_WITH_PERSISTED: Final = """
SELECT VARIABLE_NAME AS name FROM performance_schema.variables_info
WHERE VARIABLE_SOURCE = 'PERSISTED'"""
SWITCHES: Final = {"ON": "1", "TRUE": "1", "YES": "1", "OFF": "0", "FALSE": "0", "NO": "0"}


class Examiner:
    def __init__(self, server: Server, member: str) -> None:
        self._server = server
        self._settings = server.settings
        self._next = Configuration(server.settings, member)
        """What the next start would use."""
        self._files: list[tuple[Path, bytes]] | None = None
        """The contents of `config_file` and its includes when they were last parsed."""
        self._file_error = False
        """That parse failed, so `_next` is outdated. Each run then parses them again."""
        self._logins = LoginReader(server)
        self._keyless = KeylessTables(server)

    async def run(self) -> Examination:
        """Raises CoordError or OSError."""
        persisted = (STARTED_WITH_PERSISTED,) if isinstance(self._settings, Mysql) else ()
        variables, offsets, *started = await self._server.query_each(
            "SHOW GLOBAL VARIABLES", OFFSETS, *persisted, timeout_s=TIMEOUT_S
        )
        running = {canonical(row["Variable_name"]): str(row["Value"] or "") for row in variables}
        logins = await self._logins.read(running)
        found = await self._examine(running, offsets, started)
        warnings = (*found.warnings, *self._logins.warnings(), *self._check_binlog(running))
        warnings += self._keyless.check(running)
        return replace(found, logins=logins, warnings=warnings)

    def _check_binlog(self, running: Options) -> Iterator[StatusWarning]:
        """A value that was configured on purpose causes no warning."""
        if (
            running.get("binlog-format", "ROW") != "ROW"
            and "binlog-format" not in self._next.explicit
        ):
            yield DatabaseCode.STATEMENT_REPLICATION(
                "it replicates by statements",
                ", which can stop a standby that restarts; compare the members' tables as the "
                'upgrade notes say, and then add "binlog-format=ROW" to the options of all',
            )
        limits = (*EXPIRY, "max-binlog-total-size")
        if not any(float(running.get(name) or 0) or name in self._next.given for name in limits):
            yield DatabaseCode.BINARY_LOG_UNLIMITED(
                "its binary logs never expire",
                f', and will fill the disk; add "{EXPIRY[1]}=864000" to its options for ten days, '
                f"or the value 0 if you purge them yourself",
            )

    async def _examine(
        self, running: Options, offsets: list[Row], started: list[list[Row]]
    ) -> Examination:
        settings = agent_settings(self._settings) | _compared(running)
        settings["time_zone"] = "/".join(dict.fromkeys(_offset(row["minutes"]) for row in offsets))
        settings["tls"] = str(self._settings.tls).lower()
        # The running value follows the role, and without a setting also the last primary.
        if (scheduler := self._server.event_scheduler()) is not None:
            settings["event_scheduler"] = "ON" if scheduler else "OFF"
        await asyncio.to_thread(self._read_option_files)
        if self._file_error:
            remedy = f": correct {self._settings.config_file}"
            warning = DatabaseCode.WOULD_NOT_START(WOULD_NOT_START, remedy)
            return Examination(settings=settings, warnings=(warning,))
        cert, ca = running.get("ssl-cert", ""), self._settings.tls_ca or running.get("ssl-ca")
        warnings = await asyncio.to_thread(certificate_warnings, self._settings.data, cert, ca)
        if (applied := self._server.applied_options) is None:
            return Examination(settings=settings, warnings=warnings)
        were_persisted = {canonical(row["name"]) for rows in started for row in rows}
        pending = await asyncio.to_thread(self._pending, applied, running, were_persisted)
        if SERVER_BINARY in pending:
            warnings += (UPDATE_NOT_IN_USE,)
        return Examination(pending=pending, settings=settings, warnings=warnings)

    def _read_option_files(self) -> None:
        """Runs the server's own parser, but only when a file has changed."""
        if (file := self._settings.config_file) is None:
            return
        files = list(_with_includes(file, set()))
        if files != self._files or self._file_error:
            self._files, self._file_error = files, False
            try:
                self._next.set_file_options(read_option_file(self._settings.server, file))
            except ValueError:  # Its text may quote the file.
                self._file_error = True

    def _pending(
        self, applied: Options, running: Options, were_persisted: set[str]
    ) -> tuple[PendingSetting, ...]:
        wanted, pid_file = self._next.effective(), self._settings.data / PID_FILE
        names = (applied.keys() | wanted.keys()) - self._next.managed().keys()
        changed = {
            name: wanted.get(name) for name in names if applied.get(name) != wanted.get(name)
        }
        persisted = self._persisted()
        changed |= {name: wanted.get(name) for name in were_persisted - persisted.keys()}
        started_us = pid_file.stat().st_mtime_ns // 1000
        for name in persisted.keys() - self._next.overriding().keys():
            changed.pop(name, None)
            if persisted[name]["Metadata"]["Timestamp"] > started_us:
                changed[name] = persisted[name]["Value"]
        if "DISABLED" not in (running.get(SCHEDULER), (changed.get(SCHEDULER) or "").upper()):
            changed.pop(SCHEDULER, None)  # Otherwise it follows the role.
        pending = [
            _changed(name, running.get(name), value)
            for name, value in sorted(changed.items())
            if value is None or name not in running or not _same(running[name], value)
        ]
        pending += replaced_binary(self._settings.server, int(pid_file.read_text()), pid_file)
        return tuple(pending)

    def _persisted(self) -> dict[str, Any]:
        """What MySQL's SET PERSIST and SET PERSIST_ONLY have saved."""
        with suppress(FileNotFoundError):
            return dict(_entries(json.loads((self._settings.data / PERSISTED).read_text())))
        return {}


def _entries(section: Mapping[str, Any]) -> Iterator[tuple[str, Any]]:
    for key, entry in section.items():
        if isinstance(entry, dict):
            yield from [(canonical(key), entry)] if "Value" in entry else _entries(entry)


def _with_includes(file: Path, seen: set[Path]) -> Iterator[tuple[Path, bytes]]:
    if file.resolve() in seen:
        return
    seen.add(file.resolve())
    with suppress(OSError):
        content = file.read_bytes()
        yield file, content
        text = content.decode(errors="surrogateescape")
        for is_directory, name in re.findall(r"^\s*!include(dir)?\s+(.*\S)", text, re.MULTILINE):
            for included in sorted(Path(name).glob("*.cnf")) if is_directory else [Path(name)]:
                yield from _with_includes(included, seen)


def _same(variable: str, option: str) -> bool:
    def normalized(value: str) -> str:
        return sql_value(SWITCHES.get(value.upper(), value))

    # Without a value, an option is either an empty string or a flag.
    return normalized(variable) == normalized(option) or (variable, option) == ("ON", "")


def _changed(option: str, old: str | None, new: str | None) -> PendingSetting:
    """Only numbers, switches and the compared variables are known not to be secret."""
    name = option.replace("-", "_")
    plain = re.compile(r"\d+(\.\d+)?[KMGT]?|ON|OFF|TRUE|FALSE", re.IGNORECASE)
    if old is not None and (
        name in COMPARED
        or (
            plain.fullmatch(old)
            and plain.fullmatch(new or "ON")
            and not re.search("pass|secret|token|auth|pin", name)
        )
    ):
        return PendingSetting(name=name, running=old, configured="default" if new is None else new)
    return PendingSetting(name=name)


def _compared(running: Options) -> dict[str, str]:
    found = {name: running[canonical(name)] for name in COMPARED if canonical(name) in running}
    isolation = running.get("transaction-isolation") or running.get("tx-isolation", "")
    found["transaction_isolation"] = isolation
    limits = (int(running[name]) for name in ("max-connections", "max-user-connections"))
    found["max_connections"] = str(without_reserve(*limits))
    found["major version"] = ".".join(running["version"].split(".")[:2])
    return found


def _offset(minutes: int) -> str:
    return f"{'-' if minutes < 0 else '+'}{abs(minutes) // 60:02}:{abs(minutes) % 60:02}"
