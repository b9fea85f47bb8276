"""Reversible monkey patches, for mutants and for binding the product to the simulator."""

from collections.abc import Callable
from typing import Any

Original = Callable[..., Any]
"""The function that a wrapper replaces."""


class PatchError(Exception):
    """A patch no longer fits the code that it modifies."""


def _lookup(owner: Any, name: str) -> Any:
    if name not in vars(owner):
        raise PatchError(f"cannot patch {owner.__name__}.{name}: it does not exist")
    return vars(owner)[name]


class Patches:
    """Replaces attributes until `undo`. Patching a missing attribute raises PatchError."""

    def __init__(self) -> None:
        self._originals: list[tuple[Any, str, Any]] = []

    def replace(self, owner: Any, name: str, new: Any) -> None:
        self._originals.append((owner, name, _lookup(owner, name)))
        setattr(owner, name, new)

    def wrap(self, owner: Any, name: str, wrapper: Callable[..., Any]) -> None:
        """Replaces a function or method by `wrapper(original, *args, **kwargs)`."""
        original = _lookup(owner, name)
        self.replace(owner, name, lambda *args, **kwargs: wrapper(original, *args, **kwargs))

    def undo(self) -> None:
        for owner, name, old in reversed(self._originals):
            setattr(owner, name, old)
