"""Describes the public Python API of whichever `coord` is imported.

Run as a script with an earlier release on the path and that release's public names as arguments, it
prints the description as JSON. tools/reference/public_api.py defines what is public today.
"""

import ast
import dataclasses
import importlib
import inspect
import json
import pkgutil
import sys
import textwrap


def describe_api(paths):
    """Describes each "module:name", also under the module that defines it: a pickle names that."""
    api = {}
    for path in paths:
        module, name = path.split(":")
        value = getattr(importlib.import_module(module), name)
        api[path] = describe(value)
        if inspect.isclass(value) or inspect.isfunction(value):
            api[f"{value.__module__}:{value.__name__}"] = describe(value)
    package = importlib.import_module("coord.api.v1")
    for info in pkgutil.iter_modules(package.__path__, "coord.api.v1."):
        for name, value in vars(importlib.import_module(info.name)).items():
            if name[0].isupper() and not inspect.ismodule(value):
                api[f"{info.name}:{name}"] = {}  # test_formats.py compares their contents.
    return api


def describe(value):
    if inspect.isfunction(value):
        return {"parameters": parameters(value), "async": inspect.iscoroutinefunction(value)}
    if not inspect.isclass(value):
        return {}
    members = {name: {} for name in instance_attributes(value)}
    for base in reversed(own_classes(value)):
        for name in vars(base):
            is_special = name in ("__init__", "__call__") or name.endswith(("enter__", "exit__"))
            if is_special or not name.startswith("_"):
                member = getattr(value, name)
                members[name] = describe(member) if inspect.isfunction(member) else {}
    fields = dataclasses.fields(value) if dataclasses.is_dataclass(value) else ()
    return {
        "members": members,
        "fields": [field.name for field in fields],
        "bases": [base.__name__ for base in value.__mro__ if issubclass(base, Exception)],
    }


def parameters(function):
    """(name, kind, whether it is required) for each parameter."""
    return [
        (one.name, one.kind.name, one.default is one.empty and "VAR" not in one.kind.name)
        for one in inspect.signature(function).parameters.values()
    ]


def own_classes(cls):
    return [base for base in cls.__mro__ if base.__module__.startswith("coord.")]


def instance_attributes(cls):
    """The public names that the class's methods assign to `self`."""
    return {
        node.attr
        for base in own_classes(cls)
        for node in ast.walk(ast.parse(textwrap.dedent(inspect.getsource(base))))
        if isinstance(node, ast.Attribute)
        and isinstance(node.ctx, ast.Store)
        and getattr(node.value, "id", "") == "self"
        and not node.attr.startswith("_")
    }


if __name__ == "__main__":
    sync = importlib.import_module("coord.client.sync")
    description = {
        "file": sync.__file__,
        "api": describe_api(sys.argv[1:]),
        "member_options": list(sync.MemberOptions.__annotations__),
        "client_options": list(sync.ClientOptions.__annotations__),
    }
    json.dump(description, sys.stdout)
