"""Makes a package's public modules its attributes, without importing them before they are used."""

from importlib import import_module
from types import ModuleType
from typing import Any


def import_on_use(namespace: dict[str, Any], *names: str) -> None:
    """Call it with a package's `globals()`. Type checkers do not see these attributes, so they
    still reject a misspelt one."""
    package = namespace["__name__"]

    def get(name: str) -> ModuleType:
        if name not in names:
            raise AttributeError(f"module '{package}' has no attribute '{name}'")
        return import_module(f"{package}.{name}")

    namespace.update(__getattr__=get, __dir__=lambda: sorted({*namespace, *names}))
