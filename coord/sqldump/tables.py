"""The definitions and rows of tables and sequences."""

import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from coord.sqldump import typed_json
from coord.sqldump.session import (
    STRING,
    DumpError,
    Name,
    SqlSession,
    decode,
    encode,
    identifier,
    literal,
    with_local_sequences,
)

SNAPSHOT_ENGINES: Final = ("InnoDB", "ROCKSDB")
WITHOUT_ROWS: Final = (
    "MRG_MYISAM",
    "BLACKHOLE",
    "FEDERATED",
    "SPIDER",
    "CONNECT",
    "SPHINX",
    "OQGRAPH",
)
"""Engines whose rows are in other tables, or outside the server."""
PLAIN_TYPES: Final = re.compile(
    r"(tiny|small|medium|big)?int|decimal|date|time|datetime|timestamp|year|uuid|inet\d"
)
BATCH: Final = 256 << 10
MAX_ROW: Final = (1 << 30) - (2 << 20)
"""With a batch, it fits into the largest packet that a server accepts."""
CURRENT: Final = ("'2038-01-19 03:14:07.999999'", "'2106-02-07 06:28:15.999999'")
"""The end of a system-versioned row that is not history, before and from MariaDB 11.5."""
SET_CURRENT: Final = f"SET @current = IF(FROM_UNIXTIME({2**31}) IS NULL, {', '.join(CURRENT)});\n"
PERIOD: Final = ("ROW START", "ROW END")


class Column(NamedTuple):
    name: str
    type: str
    charset: str = ""
    generated: str = ""
    """An expression, or one of PERIOD."""
    extra: str = ""

    @property
    def as_literal(self) -> str:
        """An expression by which the server writes the literal, which is faster. Empty for the
        types that `_text` or `_hex` must write, because the result could exceed a packet."""
        name = identifier(self.name)
        if self.generated == "ROW END":
            return f"IF(CONCAT({name}) IN ({', '.join(CURRENT)}), '@current', QUOTE({name}))"
        if self.type in ("float", "double"):  # The server prints only six digits of a FLOAT.
            return f"QUOTE(CAST({name} AS DOUBLE))"
        if self.type in ("enum", "set", "bit"):
            return f"IFNULL(CONCAT(CAST({name} AS UNSIGNED)), 'NULL')"
        if self.type in ("char", "varchar") and self.is_utf8:
            return rf"REPLACE(REPLACE(QUOTE(BINARY {name}), '\n', '\\n'), '\r', '\\r')"
        return f"QUOTE(CONCAT({name}))" if PLAIN_TYPES.fullmatch(self.type) else ""

    @property
    def is_utf8(self) -> bool:
        return self.charset.startswith("utf8")


def _text(value: bytes) -> str:
    return literal(decode(value))


def _hex(value: bytes) -> str:
    return f"x'{value.hex()}'"


@dataclass(slots=True)
class SqlTable:
    name: Name
    kind: str
    engine: str
    size: int
    columns: list[Column] = field(default_factory=list)

    @property
    def has_rows(self) -> bool:
        return self.engine.upper() not in WITHOUT_ROWS

    @property
    def needs_lock(self) -> bool:
        """A sequence needs none: it may be ahead of the snapshot."""
        return self.has_rows and self.engine not in SNAPSHOT_ENGINES and self.kind != "SEQUENCE"

    @property
    def versioned(self) -> bool:
        return self.kind == "SYSTEM VERSIONED"

    @property
    def source(self) -> str:
        return f"{self.name} FOR SYSTEM_TIME ALL" if self.versioned else str(self.name)


def definition(session: SqlSession, table: SqlTable) -> str:
    check_kind(session, table)
    kind = "SEQUENCE" if table.kind == "SEQUENCE" else "TABLE"
    text = session.query(f"SHOW CREATE {kind} {table.name}")[0][1]
    text = with_local_sequences(text, table.name.database)
    for column in table.columns:
        before, start, rest = text.partition(f"\n  {identifier(column.name)} ")
        line, end, after = rest.partition("\n")
        text = before + start + _exact_column(session, table, column, line) + end + after
    return f"{text};\n"


def check_kind(session: SqlSession, table: SqlTable) -> None:
    if table.engine == "S3":
        raise DumpError(f"cannot copy {table.name}: S3 tables cannot be filled; change its engine")
    if not table.versioned:
        return
    variables = "SHOW VARIABLES LIKE 'system_versioning_insert_history'"
    if any(one.generated in PERIOD and one.type != "timestamp" for one in table.columns):
        cause = "it is versioned by transaction ids; version it by timestamps"
    elif not session.query(variables):
        cause = "this server cannot load it; upgrade to MariaDB 10.11"
    elif session.query("SELECT @@secure_timestamp") == [["YES"]]:
        cause = "secure_timestamp=YES forbids loading it; change that to REPLICATION"
    else:
        return
    raise DumpError(
        f"cannot copy the history of {table.name}: {cause}, or use mariadb-backup and clone_command"
    )


def _exact_column(session: SqlSession, table: SqlTable, column: Column, line: str) -> str:
    """SHOW CREATE rounds a FLOAT's default. In defaults and in the members of an ENUM or a SET, it
    prints ? for whatever utf8mb3 lacks, such as an emoji. A temporary table reveals those."""

    def stored(value: str, shown: str) -> str:
        session.query(
            f"CREATE TEMPORARY TABLE `coord probe` "
            f"SELECT {identifier(column.name)} FROM {table.name} LIMIT 0",
            f"INSERT INTO `coord probe` ({identifier(column.name)}) VALUES ({value})",
        )
        ((found,),) = session.query(f"SELECT {name} FROM `coord probe`")
        session.query("DROP TEMPORARY TABLE `coord probe`")
        return shown if found.count("?") == shown.count("?") else _hex(encode(found))

    name = identifier(column.name)
    default = re.match(rf"(?:{STRING}|[^'])*? DEFAULT ({STRING}|-?\d[\d.e+-]*)", line)
    if default and column.type == "float" and default[1].strip("'0."):
        # The server evaluates a constant condition even if the table is empty.
        ((value,),) = session.query(
            "SET @exact = NULL",
            f"SELECT 1 FROM {table.name} WHERE (@exact := CAST(DEFAULT({name}) AS DOUBLE)) LIMIT 1",
            "SELECT @exact",
        )
        if not value:
            raise DumpError(f"cannot read the default of {table.name}.{name}: make it a DOUBLE")
        line = line[: default.start(1)] + value + line[default.end(1) :]
    elif default and "?" in default[1]:
        line = line[: default.start(1)] + stored("DEFAULT", default[1]) + line[default.end(1) :]
    if (members := re.match(rf"(enum|set)\(((?:{STRING},?)+)\)", line)) and "?" in members[2]:
        exact = (
            stored(str(1 << n if column.type == "set" else n + 1), one) if "?" in one else one
            for n, one in enumerate(re.findall(STRING, members[2]))
        )
        line = f"{column.type}({','.join(exact)}){line[members.end() :]}"
    return line


def rows(session: SqlSession, table: SqlTable, verb: str = "INSERT") -> Iterator[str]:
    columns = [one for one in table.columns if one.generated in ("", *PERIOD)]
    if table.versioned and not any(one.generated for one in columns):
        columns += [Column(end.replace(" ", "_"), "timestamp", generated=end) for end in PERIOD]
    short = [one for one in columns if one.as_literal]
    long = [one for one in columns if not one.as_literal]
    selected = [identifier(one.name) for one in long]
    formatters: list[Callable[[bytes], str]] = [_text if one.is_utf8 else _hex for one in long]
    for n, one in enumerate(long):
        if one.type == "json":  # MariaDB's JSON is text.
            selected[n] = typed_json.selection(f"{table.name}.{selected[n]}")
            formatters[n] = typed_json.expression
    if short:
        selected.append(f"CONCAT_WS(BINARY ',', {', '.join(one.as_literal for one in short)})")
        formatters.append(decode)
    names = ",".join(identifier(one.name) for one in long + short)
    insert = f"{verb} INTO {identifier(table.name.own)} ({names}) VALUES\n"
    batch, size = [], 0
    for row in session.stream(f"SELECT {','.join(selected) or 1} FROM {table.source}"):
        if short and row[-1] is None:
            raise DumpError(f"cannot copy {table.name}: raise max_allowed_packet to at least 1M")
        pairs = zip(formatters, row, strict=False)
        text = ",".join(["NULL" if value is None else show(value) for show, value in pairs])
        batch.append(f"({text})")
        size += len(text) + 4
        if size > BATCH:
            if len(encode(text)) > MAX_ROW:
                raise DumpError(
                    f"cannot copy {table.name}: a row needs over 1 GiB as SQL; split it"
                )
            yield insert + ",\n".join(batch) + ";\n"
            batch, size = [], 0
    if batch:
        yield insert + ",\n".join(batch) + ";\n"
    yield recompute(session, table, table.source)


def zoned_columns(session: SqlSession, table: SqlTable) -> list[tuple[str, str]]:
    """The stored columns that may depend on a time zone, each with its expression."""
    zoned = ["unix", *(identifier(one.name) for one in table.columns if one.type == "timestamp")]
    equal = []
    for one in table.columns:
        if "STORED" in one.extra and any(word in one.generated for word in zoned):
            value = one.generated if session.mariadb else re.sub(r"\\(.)", r"\1", one.generated)
            conversion = one.type if one.type in ("date", "time") else ""
            equal.append((identifier(one.name), f"{conversion}({value})"))
    return equal


def recompute(session: SqlSession, table: SqlTable, source: str) -> str:
    """Rows are loaded in UTC, but a stored column such as DATE(a_timestamp) was computed in the
    time zone of its writer. Returns the statements that compute it in the server's zone."""
    if not (equal := zoned_columns(session, table)):
        return ""
    ((zone,),) = session.query("SELECT @@GLOBAL.time_zone")

    def ask(zone: str, query: str) -> list[list[str]]:
        found = session.query(f"SET time_zone = {literal(zone)}", query)
        session.query("SET time_zone = '+00:00'")
        return found

    def fits(zone: str, name: str, value: str) -> bool:
        if not ask(zone, f"SELECT 1 FROM {source} WHERE NOT ({name} <=> {value}) LIMIT 1"):
            return True
        # If no zone changes the expression, the column differs only because it is rounded.
        digest = f"SELECT SUM(CRC32({value})) FROM {source}"
        return ask("-12:00", digest) == ask("+12:45", digest)

    if all(fits("+00:00", *pair) for pair in equal):
        return ""
    if all(fits(zone, *pair) for pair in equal):
        return (
            f"SET time_zone = {literal(zone)};\n"
            f"ALTER TABLE {identifier(table.name.own)} FORCE, ALGORITHM = COPY;\n"
            "SET time_zone = '+00:00';\n"
        )
    raise DumpError(
        f"cannot copy {table.name}: the values of {', '.join(dict(equal))} follow from their "
        "expression neither in UTC nor in the server's time zone; make them ordinary columns"
    )
