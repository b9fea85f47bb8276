"""Views, including broken ones, which use a table, column or function that no longer exists."""

import re
from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass, replace
from typing import Final

import pymysql
from pymysql.constants import ER

from coord.sqldump.session import (
    QUOTED,
    STRING,
    Name,
    SqlSession,
    copying,
    identifier,
    literal,
    unquoted,
    with_local_sequences,
)

BUILT_IN: Final = ("information_schema", "performance_schema", "sys")
"""Databases that every server creates itself."""
INVALID_VIEW: Final = "1356"
NO_DEFINER: Final = "1449"
TABLE: Final = rf"(?:from|join) \(*(?:({QUOTED})\.)?({QUOTED})"
FUNCTION: Final = rf"(?:({QUOTED})\.)?({QUOTED})\("
NO_REFERENCE: Final = (
    rf"{STRING}|{QUOTED}|extract\(\w+ from|trim\((?:both|leading|trailing) .*? from"
)
MISSING: Final = "coord missing"
IGNORING_ERRORS: Final = (
    "DELIMITER ;;\nCREATE PROCEDURE coord_try() BEGIN DECLARE EXIT HANDLER FOR SQLEXCEPTION DO 0; ",
    " END;;\nDELIMITER ;\nCALL coord_try();\nDROP PROCEDURE coord_try;",
)
COLUMNS_MAX: Final = 1000
DEFINER: Final = rf" DEFINER={QUOTED}(@(?:{QUOTED}|``))?"

Use = Callable[[str], str]
"""Returns the statement that selects a database."""


@dataclass(frozen=True, slots=True)
class SqlView:
    name: Name
    text: str
    charset: str
    collation: str
    broken: bool
    exact: bool = True

    def references(self, pattern: str) -> set[Name]:
        found = re.findall(f"{pattern}|{NO_REFERENCE}", self.text)
        return {Name(unquoted(db) or self.name.database, unquoted(own)) for db, own in found if own}

    def create(self, before: str = "", after: str = "", *, with_definer: bool = True) -> str:
        text = self.text if with_definer else re.sub(DEFINER, "", self.text, count=1)
        text = with_local_sequences(text, self.name.database)
        return (
            f"SET character_set_client = {self.charset}, collation_connection = {self.collation};\n"
            f"{before}CREATE OR REPLACE{text.removeprefix('CREATE')};{after}\nSET NAMES utf8mb4;\n"
        )


def read(session: SqlSession, name: Name) -> SqlView:
    """SHOW CREATE misprints a view that it cannot resolve, such as its GROUP BY 1. The catalog has
    every view, but with ? for the characters that utf8mb3 lacks."""
    with copying(name):
        try:
            ((_, text, charset, collation),) = session.query(f"SHOW CREATE VIEW {name}")
        except pymysql.DatabaseError as error:  # As when a function of it has lost its definer.
            if error.args[0] in (ER.LOCK_WAIT_TIMEOUT, ER.LOCK_DEADLOCK, ER.QUERY_INTERRUPTED):
                raise
            return _from_catalog(session, name, broken=True)
        warnings = {code for _, code, _ in session.query("SHOW WARNINGS")}
        if not warnings & {INVALID_VIEW, NO_DEFINER}:
            return SqlView(name, text, charset, collation, broken=False)
        view = _from_catalog(session, name, broken=INVALID_VIEW in warnings)
    if view.text.count("?") <= text.count("?"):
        return view
    # A view that runs with its caller's privileges works without its definer.
    if not view.broken and " SQL SECURITY INVOKER VIEW " in text:
        return SqlView(name, text, charset, collation, broken=False)
    return replace(view, text=text, broken=True, exact=False)


def _from_catalog(session: SqlSession, name: Name, *, broken: bool) -> SqlView:
    ((query, definer, security, check, collation, *algorithm),) = session.query(
        "SELECT view_definition, definer, security_type, check_option, collation_connection "
        "/*M! , algorithm */ FROM information_schema.views "
        f"WHERE table_schema = {literal(name.database)} AND table_name = {literal(name.own)}"
    )
    account = "@".join(identifier(part) for part in definer.rsplit("@", 1) if part)
    text = (
        f"CREATE ALGORITHM={''.join(algorithm) or 'UNDEFINED'} DEFINER={account} "
        f"SQL SECURITY {security} VIEW {identifier(name.own)} AS {query}"
    )
    text += "" if check == "NONE" else f" WITH {check} CHECK OPTION"
    view = SqlView(name, text, "utf8mb4", collation or "binary", broken or not query, bool(query))
    if any(one.database != name.database for one in view.references(TABLE)):
        return view
    own = re.escape(identifier(name.database))  # A backup may be restored under another name.
    qualifier = rf"((?:from|join) \(*){own}\.|{own}\.(?={QUOTED}[.(])|({STRING}|{QUOTED})"
    return replace(view, text=re.sub(qualifier, r"\1\2", text))


def _in_order(views: list[SqlView]) -> list[SqlView]:
    """Each view comes after those that it uses, and is broken if one of those is."""
    left = {view.name: view for view in views}
    broken = {view.name for view in views if view.broken}

    def visit(name: Name) -> Iterator[SqlView]:
        if view := left.pop(name, None):
            for used in sorted(view.references(TABLE)):
                yield from visit(used)
                broken.update([name] if used in broken else [])
            yield replace(view, broken=name in broken)

    return [one for view in views for one in visit(view.name)]


def working(views: list[SqlView], use: Use, definer_functions: list[Name]) -> Iterator[str]:
    """No view can be built on a view or function whose definer is missing or lacks privileges, so
    definers take effect afterwards."""
    ordered = [view for view in _in_order(views) if not view.broken]
    called = {name.own.lower() for view in ordered for name in view.references(FUNCTION)}
    alter = [
        f"{use(name.database)}ALTER FUNCTION {identifier(name.own)} SQL SECURITY"
        for name in definer_functions
        if name.own.lower() in called
    ]
    yield from (f"{one} INVOKER;\n" for one in alter)
    yield from (use(view.name.database) + view.create(with_definer=False) for view in ordered)
    yield from (use(view.name.database) + view.create() for view in reversed(ordered))
    yield from (f"{one} DEFINER;\n" for one in alter)


def _function(view: SqlView, name: Name) -> str:
    """A placeholder with as many parameters as the view passes."""
    call = view.text.partition(f"{identifier(name.own)}(")[2]
    count, depth = int(not call.startswith(")")), 1
    for mark in re.findall(rf"{STRING}|{QUOTED}|[(),]", call):
        count += mark == "," and depth == 1
        if not (depth := depth + (mark == "(") - (mark == ")")):
            break
    parameters = ", ".join(f"p{n} TEXT" for n in range(count))
    return f"({parameters}) RETURNS TEXT DETERMINISTIC RETURN NULL"


def broken(views: list[SqlView], use: Use, databases: Collection[str]) -> Iterator[str]:
    """The server creates only valid views. So these statements run while the databases are empty,
    and create placeholders for what a view uses. If they do not suffice, the view's substitute
    remains: it fails too, keeps the definition as text, and can be dropped by replication."""
    created = set()
    for view in reversed([view for view in _in_order(views) if view.broken]):
        created.add(view.name)
        words = re.findall(rf"{STRING}|AS {QUOTED}|({QUOTED})", view.text)
        names = {word.lower(): word for word in words if re.fullmatch("`.{0,63}[^ ]`", word)}
        columns = ", ".join([f"{one} TEXT" for one in names.values()][:COLUMNS_MAX])
        used = (view.references(TABLE) - created) | {Name(view.name.database, MISSING)}
        needed = [("TABLE", name, f"({columns})") for name in used]
        needed += [("FUNCTION", name, _function(view, name)) for name in view.references(FUNCTION)]
        # Only a clone, whose statements select databases, may create other ones.
        absent = {n.database for _, n, _ in needed if use(n.database)} - {*databases, *BUILT_IN}
        free = {*databases, *absent} - {"mysql"}
        needed = [one for one in needed if one[1].database in free or one[1].own == MISSING]
        yield from (f"CREATE DATABASE {identifier(one)};\n" for one in absent)
        for kind, name, rest in needed:
            yield f"{use(name.database)}CREATE {kind} {identifier(name.own)} {rest};\n"
        yield f"{use(view.name.database)}CREATE VIEW {identifier(view.name.own)} AS "
        yield f"SELECT {literal(view.text)} AS definition FROM `{MISSING}`;\n"
        yield view.create(*IGNORING_ERRORS) if view.exact else ""
        for kind, name, _ in needed:
            yield f"{use(name.database)}DROP {kind} {identifier(name.own)};\n"
        yield from (f"DROP DATABASE {identifier(one)};\n" for one in absent)
