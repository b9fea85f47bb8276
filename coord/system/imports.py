"""Shortens a program's imports, which take most of its start."""

import gc
from collections.abc import Iterator
from contextlib import contextmanager
from importlib import import_module
from typing import Any


def import_on_use(namespace: dict[str, Any], *modules: str, **defined_in: str) -> None:
    """Makes `modules`, and names that are defined in further ones, attributes of the package with
    these `globals()`. Type checkers do not see them, so they still reject a misspelt one."""
    package = namespace["__name__"]

    def get(name: str) -> object:
        if name in modules:
            return import_module(f"{package}.{name}")
        if name in defined_in:
            return getattr(import_module(f"{package}.{defined_in[name]}"), name)
        raise AttributeError(f"module '{package}' has no attribute '{name}'")

    namespace.update(__getattr__=get, __dir__=lambda: sorted({*namespace, *modules, *defined_in}))


@contextmanager
def without_collection() -> Iterator[None]:
    """Modules stay alive, so searching them for garbage is wasted time: within the block, later,
    and at the exit."""
    gc.disable()
    try:
        yield
    finally:
        gc.freeze()
        gc.enable()
