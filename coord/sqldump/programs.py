"""Routines, triggers and events, each with the settings under which it was created."""

import re
from collections.abc import Iterator
from typing import Final

from coord.sqldump.session import (
    QUOTED,
    STRING,
    DumpError,
    Name,
    SqlSession,
    copying,
    identifier,
    literal,
    unquoted,
)
from coord.sqldump.tables import SqlTable

LOAD_SETTINGS: Final = (
    "SET NAMES utf8mb4, time_zone = '+00:00', "
    "sql_mode = 'NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES,NO_ENGINE_SUBSTITUTION';\n"
)
"""In force between the objects of a dump."""
WORD: Final = rf'(?:{QUOTED}|"[^"]+"|[\w$]+)'
QUALIFIER: Final = re.compile(rf"(?i)(\b(?:TRIGGER|EXISTS|ON)\b\s*){WORD}\s*\.")
ROW_COLUMN: Final = re.compile(rf'(?i){STRING}|\b(?:NEW|OLD)[`"]?\.({WORD})')
REFUSED: Final = (
    "routine_type = 'FUNCTION' AND sql_data_access IN ('CONTAINS SQL', 'MODIFIES SQL DATA') "
    "AND is_deterministic = 'NO' AND @@log_bin AND NOT @@log_bin_trust_function_creators"
)
REFUSAL: Final = 'a restore would refuse it; add the option "log-bin-trust-function-creators=ON"'


class Programs:
    """Those of the session's current database."""

    def __init__(self, session: SqlSession) -> None:
        self._session = session
        ((self._database, self._collation),) = session.query(
            "SELECT DATABASE(), @@collation_database"
        )

    def routines(self) -> Iterator[str]:
        for kind, name, refused in self._list("routine", f"routine_type, routine_name, {REFUSED}"):
            if refused == "1":
                raise DumpError(f"cannot copy {Name(self._database, name)}: {REFUSAL}")
            yield self._create(kind, name)

    def definer_functions(self) -> list[Name]:
        """Those that run with their definer's privileges."""
        found = self._list("routine", "routine_name, routine_type, security_type")
        return [Name(self._database, n) for n, *rest in found if rest == ["FUNCTION", "DEFINER"]]

    def events(self) -> Iterator[str]:
        for (name,) in self._list("event", "event_name"):
            yield self._create("EVENT", name)

    def triggers(self, tables: dict[Name, SqlTable]) -> Iterator[str]:
        """A trigger that uses a dropped column gets that column while it is created."""
        for _, name, table in self._list(
            "trigger", "action_order, trigger_name, event_object_table"
        ):
            text = self._create("TRIGGER", name)
            used = {unquoted(word).lower() for word in ROW_COLUMN.findall(text) if word}
            used -= {one.name.lower() for one in tables[Name(self._database, table)].columns}
            missing = sorted(map(identifier, used - {"row_start", "row_end"}))
            yield from (f"ALTER TABLE {identifier(table)} ADD {one} TEXT;\n" for one in missing)
            yield text
            yield from (f"ALTER TABLE {identifier(table)} DROP {one};\n" for one in missing)

    def _list(self, kind: str, columns: str) -> list[list[str]]:
        found = self._session.query(
            f"SELECT {kind}_schema, {columns} FROM information_schema.{kind}s "
            f"WHERE {kind}_schema = {literal(self._database)} ORDER BY 2"
        )
        return [row for database, *row in found if database == self._database]  # = ignores case.

    def _create(self, kind: str, name: str) -> str:
        with copying(Name(self._database, name)):
            (row,) = self._session.query(f"SHOW CREATE {kind} {identifier(name)}")
        zone = row.pop(2) if kind == "EVENT" else "+00:00"
        mode, text, charset, collation, inherited = row[1:6]
        if kind == "TRIGGER":  # A backup may be restored under another name.
            head, *rest = re.split(r"(?i)(\bEACH\s+ROW\b)", text, maxsplit=1)
            if not self._session.mariadb and not head.isascii():  # MySQL has this part in UTF-8.
                ((head,),) = self._session.query(f"SELECT CONVERT({literal(head)} USING {charset})")
            text = QUALIFIER.sub(r"\1 ", head) + "".join(rest)
        delimiter = ";;"
        while delimiter in text:
            delimiter += ";"
        text = (
            f"SET sql_mode = '{mode}', time_zone = {literal(zone)}, "
            f"character_set_client = {charset}, collation_connection = {collation};\n"
            f"DELIMITER {delimiter}\n{text}\n{delimiter}\nDELIMITER ;\n{LOAD_SETTINGS}"
        )
        if inherited == self._collation:
            return text
        alter = "ALTER DATABASE COLLATE"
        return f"{alter} {inherited};\n{text}{alter} {self._collation};\n"
