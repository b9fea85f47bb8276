"""Describes the public Python API of whichever `coord` is imported.

Run as a script in the previous release's directory, it prints the description as JSON.
"""

import ast
import dataclasses
import importlib
import inspect
import json
import pkgutil
import sys
import textwrap

EXPORTS, DEFINITIONS = "__all__", "everything that the module defines"
PUBLIC = {
    "coord": EXPORTS,
    "coord.sync": EXPORTS,
    "coord.config": EXPORTS,
    "coord.config.certs": DEFINITIONS,
    "coord.errors": DEFINITIONS,
    "coord.client.aio": ["Member", "Client"],
    "coord.client.channel": ["endpoints_or_default"],
    "coord.client.witness": ["ask"],
    "coord.daemon.local": ["LocalCluster", "Place", "spawn", "LOOPBACK"],
    "coord.fencing.sqlite": ["SQLiteGuard"],
    "coord.fencing.postgres": ["PostgresGuard", "INSTALL"],
    "coord.fencing.redis": ["RedisGuard"],
    "coord.fencing.files": ["FileGuard", "ObjectGuard", "ConditionalStore"],
    "coord.fencing.web": ["TermMiddleware", "WsgiTermMiddleware"],
    "coord.fencing.rpc": ["TermInterceptor", "ThreadTermInterceptor"],
    "coord.fencing.terms": ["Fence", "Fences", "headers"],
}


def describe_api():
    """Maps "module:name" to a description, also under the module that defines each object."""
    api = {}
    for module_name, names in PUBLIC.items():
        module = importlib.import_module(module_name)
        if names == EXPORTS:
            names = module.__all__
        elif names == DEFINITIONS:
            names = defined_names(module)
        for name in names:
            value = getattr(module, name)
            api[f"{module_name}:{name}"] = describe(value)
            if inspect.isclass(value) or inspect.isfunction(value):
                api[f"{value.__module__}:{value.__name__}"] = describe(value)
    package = importlib.import_module("coord.api.v1")
    for info in pkgutil.iter_modules(package.__path__, "coord.api.v1."):
        for name, value in vars(importlib.import_module(info.name)).items():
            if name[0].isupper() and not inspect.ismodule(value):
                api[f"{info.name}:{name}"] = {}  # test_formats.py compares their contents.
    return api


def defined_names(module):
    names = []
    for node in ast.parse(inspect.getsource(module)).body:
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
            names.append(node.name)
        elif isinstance(node, ast.Assign | ast.AnnAssign):
            targets = node.targets if isinstance(node, ast.Assign) else [node.target]
            names += [target.id for target in targets if isinstance(target, ast.Name)]
    return [name for name in names if not name.startswith("_")]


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
        "api": describe_api(),
        "member_options": list(sync.MemberOptions.__annotations__),
        "client_options": list(sync.ClientOptions.__annotations__),
    }
    json.dump(description, sys.stdout)
