"""The public Python API: the one list that defines it, and the record that keeps it from changing
by accident.

A name is public if it is in `__all__` of one of `MODULES`. To change the API, change that, and run
`scripts/gen_reference --accept-api`.
"""

import difflib
import inspect
from collections.abc import Iterator
from functools import cache
from importlib import import_module
from pathlib import Path

import griffe

from tools.reference import ROOT, Outdated

MODULES = (
    "coord",
    "coord.sync",
    "coord.errors",
    "coord.testing",
    "coord.fencing.sqlite",
    "coord.fencing.postgres",
    "coord.fencing.redis",
    "coord.fencing.files",
    "coord.fencing.web",
    "coord.fencing.rpc",
    "coord.fencing.terms",
    "coord.config",
    "coord.config.certs",
    "coord.daemon.local",
    "coord.client.aio",
    "coord.client.channel",
    "coord.client.witness",
)
"""In the order of the reference page. `coord.api.v1` is public too; proto/ defines it."""

RECORD = Path(__file__).with_suffix(".txt")
SPECIAL_METHODS = ("__init__", "__call__", "__enter__", "__exit__", "__aenter__", "__aexit__")

Definition = griffe.Class | griffe.Function | griffe.Attribute


@cache
def _package() -> griffe.Module:
    package = griffe.load("coord", search_paths=[ROOT], allow_inspection=False)
    assert isinstance(package, griffe.Module)
    return package


def find_module(name: str) -> griffe.Module:
    path = name.partition(".")[2]
    module: griffe.Module = _package()[path] if path else _package()
    return module


def exports(module_name: str) -> dict[str, Definition]:
    """The module's public names with their definitions, without submodules."""
    names = getattr(import_module(module_name), "__all__", None)
    if names is None:
        raise Outdated(f"{module_name} is public, so it needs __all__")
    found = {name: _find(module_name, name) for name in names}
    return {name: one for name, one in found.items() if isinstance(one, Definition)}


def members(cls: griffe.Class) -> dict[str, griffe.Function | griffe.Attribute]:
    """The public methods and attributes that the class itself defines."""
    return {
        name: member
        for name, member in cls.members.items()
        if isinstance(member, griffe.Function | griffe.Attribute)
        and (name in SPECIAL_METHODS or not name.startswith("_"))
    }


def _find(module_name: str, name: str) -> griffe.Object:
    value = getattr(import_module(module_name), name)
    if inspect.isfunction(value):  # In the source alone, `coord.config.load` is also a module.
        module_name, name = value.__module__, value.__name__
    member: griffe.Object | griffe.Alias = find_module(module_name)[name]
    return member.final_target if isinstance(member, griffe.Alias) else member


def parameters(function: griffe.Function) -> list[str]:
    """The parameters as in the source, without `self`, `cls` and private ones."""
    kinds, parts = griffe.ParameterKind, []
    previous = None
    for one in function.parameters:
        if one.name in ("self", "cls") or one.name.startswith("_"):
            continue
        if previous is kinds.positional_only and one.kind is not previous:
            parts.append("/")
        if one.kind is kinds.keyword_only and previous not in (one.kind, kinds.var_positional):
            parts.append("*")
        stars = {kinds.var_positional: "*", kinds.var_keyword: "**", None: ""}.get(one.kind, "")
        default = "" if stars or one.default is None else f" = {one.default}"
        parts.append(f"{stars}{one.name}{annotation(one)}{default}")
        previous = one.kind
    return [*parts, "/"] if previous is kinds.positional_only else parts


def annotation(one: griffe.Parameter | griffe.Attribute) -> str:
    return f": {one.annotation}" if one.annotation else ""


def describe() -> Iterator[str]:
    """One line for each public name, member and parameter."""
    seen: dict[str, str] = {}
    for module in MODULES:
        for name, definition in sorted(exports(module).items()):
            path = f"{module}.{name}"
            first = seen.setdefault(definition.path, path)
            yield from _describe(path, definition) if first == path else [f"{path} = {first}"]


def _describe(path: str, definition: Definition) -> Iterator[str]:
    if isinstance(definition, griffe.Attribute):
        yield f"{path}{annotation(definition)}"
    elif isinstance(definition, griffe.Function):
        kind = "async def" if "async" in definition.labels else "def"
        yield f"{path}: {kind} -> {definition.returns}"
        yield from (f"{path}({parameter})" for parameter in parameters(definition))
        yield from _describe_options(path, definition)
    else:
        yield f"{path}: class({', '.join(map(str, definition.bases))})"
        public = {one.path for module in MODULES for one in exports(module).values()}
        inherited = [base for base in reversed(definition.mro()) if base.path not in public]
        found = {
            name: one for cls in (*inherited, definition) for name, one in members(cls).items()
        }
        for name, member in sorted(found.items()):
            yield from _describe(f"{path}.{name}", member)


def _describe_options(path: str, function: griffe.Function) -> Iterator[str]:
    """The keywords behind `**options: Unpack[SomeTypedDict]`."""
    for parameter in function.parameters:
        hint = parameter.annotation
        if isinstance(hint, griffe.ExprSubscript) and str(hint.left) == "Unpack":
            options = members(function.module[str(hint.slice)])
            for name, option in options.items():
                assert isinstance(option, griffe.Attribute)
                yield f"{path}(**{name}{annotation(option)})"


def write_record() -> None:
    RECORD.write_text("".join(f"{line}\n" for line in describe()))


def check_record() -> None:
    """Raises Outdated, with the differences, unless the API is the recorded one."""
    recorded = RECORD.read_text().splitlines()
    changes = difflib.unified_diff(recorded, list(describe()), n=0, lineterm="")
    if lines := [line for line in changes if not line.startswith(("---", "+++", "@@"))]:
        raise Outdated(
            f"the public Python API differs from tools/reference/{RECORD.name}:\n"
            + "".join(f"  {line}\n" for line in lines)
            + "If the change is deliberate, run scripts/gen_reference --accept-api and commit the "
            "result. One that breaks a program of the last release needs a step in the changelog."
        )
