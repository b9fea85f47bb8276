"""docs/reference/python-api.md: the signatures and docstrings of the public API."""

import ast
import re
import textwrap
from collections.abc import Iterator

import griffe

from tools.reference.pages import code_list, table
from tools.reference.public_api import (
    MODULES,
    Definition,
    annotation,
    exports,
    find_module,
    members,
    parameters,
)

WIDTH = 88
"""A longer signature gets one line for each parameter."""
EXPLAINED_BY_DOCSTRING = ("coord.errors", "coord.testing", "coord.fencing.")
"""The docstrings of these modules address users. Those of the others describe coord's source."""
NAMES_ONLY = ("coord.config", "coord.daemon.", "coord.client.")
"""Few programs need these modules, so the page only lists their names."""


def render() -> Iterator[str]:
    seen: dict[str, str] = {}
    listed = [module for module in MODULES if module.startswith(NAMES_ONLY)]
    for module in (one for one in MODULES if one not in listed):
        yield f"## `{module}`\n"
        if module.startswith(EXPLAINED_BY_DOCSTRING):
            yield from _docstring(find_module(module))
        definitions, constants = exports(module), {}
        for name, definition in definitions.items():
            path = f"{module}.{name}"
            if (first := seen.setdefault(definition.path, path)) != path:
                yield f"`{path}` is [`{first}`](#{first.replace('.', '').lower()}).\n"
            elif isinstance(definition, griffe.Attribute):
                constants[name] = definition
            elif not _is_in_hierarchy(definition):
                yield f"### `{path}`\n"
                yield from _render_definition(path, definition)
        if constants:
            yield f"### Constants of `{module}`\n"
            yield from _attributes("constant", constants)
    yield "## Other public names\n"
    yield "Few programs need these. Python's `help()` shows their signatures and descriptions.\n"
    for module in listed:
        names = (_name_with_members(name, one) for name, one in exports(module).items())
        yield f"- `{module}`: {', '.join(names)}."


def _name_with_members(name: str, definition: Definition) -> str:
    """A class that the page describes under another name needs no list of members."""
    if not isinstance(definition, griffe.Class) or name in exports("coord"):
        return f"`{name}`"
    public = [one for one in members(definition) if not one.startswith("_")]
    return f"`{name}` ({code_list(public)})"


def _is_in_hierarchy(definition: griffe.Class | griffe.Function) -> bool:
    """Whether the tree of exceptions in the module's docstring says all there is to say."""
    if not isinstance(definition, griffe.Class) or definition.module.path != "coord.errors":
        return False
    return definition.docstring is None and members(definition).keys() <= {"code"}


def _render_definition(path: str, definition: griffe.Class | griffe.Function) -> Iterator[str]:
    if isinstance(definition, griffe.Function):
        yield _signature(definition)
        yield from _docstring(definition)
        return
    found = members(definition)
    constructor = found.get("__init__")
    if isinstance(constructor, griffe.Function):
        decorator = "@dataclass\n" if "dataclass" in definition.labels else ""
        yield _code(f"{decorator}class {definition.name}", parameters(constructor), "")
    else:
        yield _code(f"class {definition.name}", [str(base) for base in definition.bases], "")
    yield from _docstring(definition)
    yield from _docstring(constructor)
    shown = {name: one for name, one in found.items() if name[0] != "_"}
    attributes = {name: one for name, one in shown.items() if isinstance(one, griffe.Attribute)}
    if "dataclass" in definition.labels:  # The signature has the fields.
        fields = {one.name for one in definition.parameters}
        attributes = {n: one for n, one in attributes.items() if one.docstring or n not in fields}
    if attributes:
        yield from _attributes("attribute", attributes)
    # Only `coord`, `coord.sync` and `coord.testing` have classes of the same name.
    short = path.removeprefix("coord.") if path.count(".") <= 2 else definition.name
    for name, method in shown.items():
        if isinstance(method, griffe.Function):
            yield f"#### `{short}.{name}`\n"
            yield _signature(method)
            yield from _docstring(method)


def _attributes(title: str, attributes: dict[str, griffe.Attribute]) -> Iterator[str]:
    """A table of those with a docstring, and a sentence for the others."""
    rows = {
        f"`{name}{annotation(one).removesuffix(': Final')}`": " ".join(_docstring(one))
        for name, one in attributes.items()
    }
    if plain := [name for name, meaning in rows.items() if not meaning]:
        yield f"{title.capitalize()}s: {', '.join(plain)}.\n"
    if len(plain) < len(rows):
        yield from table((title, "meaning"), (row for row in rows.items() if row[1]))


def _signature(function: griffe.Function) -> str:
    start = f"{'async ' if 'async' in function.labels else ''}def {function.name}"
    names = (decorator.callable_path.rpartition(".")[2] for decorator in function.decorators)
    decorators = "".join(f"@{name}\n" for name in names)
    return _code(decorators + start, parameters(function), f" -> {function.returns}")


def _code(start: str, arguments: list[str], end: str) -> str:
    text = f"{start}({', '.join(arguments)}){end}"
    if len(text.splitlines()[-1]) > WIDTH:
        text = f"{start}(\n" + "".join(f"    {argument},\n" for argument in arguments) + f"){end}"
    return f"```python\n{text}\n```\n"


def _docstring(definition: Definition | griffe.Module | None) -> Iterator[str]:
    """The docstring as Markdown: examples and other indented paragraphs become code blocks."""
    if definition is None or definition.docstring is None:
        return
    # An indented block may contain empty lines.
    for block in re.findall(r"(?:    .*\n+)+|(?:.+\n)+", f"{definition.docstring.value}\n"):
        text = textwrap.dedent(block).strip()
        if text.startswith(">>>"):
            yield f"```pycon\n{text}\n```\n"
        elif _is_python(text):
            yield f"```python\n{text}\n```\n"
        elif block.startswith("    "):
            yield f"```text\n{text}\n```\n"
        else:
            yield re.sub(r"\bdocs/([\w/-]+\.md)", r"[\1](../\1)", block)


def _is_python(text: str) -> bool:
    """The formatter removes the indentation of an example if nothing follows it."""
    try:
        ast.parse(text)
    except SyntaxError:
        return False
    return "(" in text
