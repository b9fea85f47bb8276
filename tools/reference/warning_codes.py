"""docs/reference/warnings.md: the codes of status warnings."""

import inspect
from collections.abc import Iterator

from coord.core import warnings
from tools.reference import Outdated
from tools.reference.pages import find_in_source, table


def codes_of(kind: type) -> list[warnings.Code]:
    return [one for one in vars(kind).values() if isinstance(one, warnings.Code)]


def render() -> Iterator[str]:
    used = find_in_source(r"\wCode\.([A-Z_]+)\b", "coord")
    for kind in filter(inspect.isclass, vars(warnings).values()):
        if not (codes := codes_of(kind)):
            continue
        for code in codes:
            if code.name.upper() not in used:
                raise Outdated(f"coord/core/warnings.py: {code.name} is unused or declared twice")
            used.remove(code.name.upper())
        yield f"## {kind.__name__.removesuffix('Code')} warnings\n\n{inspect.getdoc(kind)}\n"
        yield from table(("code", "meaning"), ((f"`{one.name}`", one.meaning) for one in codes))
