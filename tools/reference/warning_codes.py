"""docs/reference/warnings.md: the codes of status warnings, each with a link to its remedy."""

import inspect
from collections.abc import Iterator

from coord.core import warnings
from coord.manual.remedies import PAGE, anchor_of, read_remedies
from tools.reference import Outdated
from tools.reference.pages import find_in_source


def codes_of(kind: type) -> list[warnings.Code]:
    return [one for one in vars(kind).values() if isinstance(one, warnings.Code)]


def describe_missing(name: str) -> str:
    """Tells a developer how to give a code or an alert its remedy."""
    return (
        f"{name} has no remedy. In docs/{PAGE}, add the line\n"
        f"    - **`{name}`**: WHAT IT MEANS.\n"
        "to the section with the same remedy, and check that its Impact, Diagnosis and Remedy "
        "cover it. If none fits, add a `###` section with those parts. Then run "
        "scripts/gen_reference."
    )


def render() -> Iterator[str]:
    used, remedies = find_in_source(r"\wCode\.([A-Z_]+)\b", "coord"), read_remedies()
    for kind in filter(inspect.isclass, vars(warnings).values()):
        if not (codes := codes_of(kind)):
            continue
        yield f"## {kind.__name__.removesuffix('Code')} warnings\n\n{inspect.getdoc(kind)}\n"
        for code in sorted(one.name for one in codes):
            if code.upper() not in used:
                raise Outdated(f"coord/core/warnings.py: {code} is unused or declared twice")
            if code not in remedies:
                raise Outdated(describe_missing(code))
            used.remove(code.upper())
            yield f"- [`{code}`](../{PAGE}#{anchor_of(remedies[code].title)})"
        yield ""
