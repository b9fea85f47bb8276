"""The values in MySQL's JSON that its text does not keep.

JSON_OBJECT and the like store a DECIMAL, a date or a binary string with its SQL type. The server's
JSON parser also changes the last digit of some doubles.
"""

import base64
import json
from collections.abc import Iterator
from typing import Any, Final

from coord.sqldump.session import decode, literal

PATHS: Final = ("$", "$**.*", "$**[*]")
"""Together they find each value once: the document, members of objects, elements of arrays."""
CASTS: Final = {
    "DATE": "DATE",
    "TIME": "TIME(6)",
    "DATETIME": "DATETIME(6)",
    "DOUBLE": "DOUBLE",
    "INTEGER": "SIGNED",
    "UNSIGNED INTEGER": "UNSIGNED",
}
VARBINARY: Final = "base64:type15:"


def selection(column: str) -> str:
    """An expression for the document and, for each of PATHS, the values that parsing changes."""
    parsed = "CAST(CAST(j.v AS CHAR) AS JSON)"
    changed = (
        "(SELECT JSON_ARRAYAGG(JSON_ARRAY(j.n, JSON_TYPE(j.v), j.v)) "
        f"FROM JSON_TABLE({column}, '{path}' COLUMNS (n FOR ORDINALITY, v JSON PATH '$')) j "
        "WHERE JSON_TYPE(j.v) NOT IN ('OBJECT', 'ARRAY', 'STRING') "
        f"AND NOT (j.v <=> {parsed} AND JSON_TYPE(j.v) = JSON_TYPE({parsed})))"
        for path in PATHS
    )
    return f"IF({column} IS NULL, NULL, JSON_ARRAY({', '.join(changed)}, {column}))"


def expression(selected: bytes) -> str:
    """Turns a result of `selection` into SQL. Raises ValueError if no SQL gives that document."""
    text, changes = decode(selected)[1:-1], []
    decoder = json.JSONDecoder(parse_float=str, parse_int=str)
    for _ in PATHS:
        changed, end = decoder.raw_decode(text)
        changes.append(changed)
        text = text[end + len(", ") :]
    if not any(changes):
        return literal(text)
    document, arguments = decoder.decode(text), [literal(text)]
    places = ([("$", document)], list(_inside(dict, document)), list(_inside(list, document)))
    for changed, found in zip(changes, places, strict=True):
        for number, kind, value in changed or ():
            path, expected = found[int(number) - 1]
            if value != expected:
                raise ValueError(f"the server does not tell where a {kind} is in its JSON")
            arguments += [literal(path), _typed(kind, value)]
    return f"JSON_REPLACE({','.join(arguments)})"


def _inside(container: type, value: Any, path: str = "$") -> Iterator[tuple[str, Any]]:
    """The paths and values in all containers of one type, in the server's order."""
    children = []
    if isinstance(value, dict):
        children = [(f"{path}.{json.dumps(key)}", one) for key, one in value.items()]
    elif isinstance(value, list):
        children = [(f"{path}[{n}]", one) for n, one in enumerate(value)]
    if isinstance(value, container):
        yield from children
    for place, child in children:
        yield from _inside(container, child, place)


def _typed(kind: str, value: str) -> str:
    if kind in CASTS:
        return f"CAST({literal(value)} AS {CASTS[kind]})"
    if kind == "DECIMAL":
        return value if "." in value else f"CAST({value} AS DECIMAL(65))"
    if kind == "TIMESTAMP":  # Only a column has this type.
        table = f"JSON_TABLE({literal(json.dumps(value))}, '$' COLUMNS (v TIMESTAMP(6) PATH '$'))"
        return f"(SELECT CAST(v AS JSON) FROM {table} j)"
    if value.startswith(VARBINARY):
        return f"x'{base64.b64decode(value.removeprefix(VARBINARY)).hex()}'"
    raise ValueError(
        f"its JSON has a value of the type {kind}, which SQL cannot write; make that a string, "
        "as in SET doc = CAST(doc AS CHAR)"
    )
