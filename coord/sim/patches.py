"""Code that is other than written, for a while."""

from collections.abc import Callable
from typing import Any


class Patches:
    """Attributes that are other than written, until `undo`."""

    def __init__(self) -> None:
        self._originals: list[tuple[Any, str, Any]] = []

    def replace(self, owner: Any, name: str, new: Any) -> None:
        self._originals.append((owner, name, owner.__dict__[name]))
        setattr(owner, name, new)

    def wrap(self, owner: Any, name: str, wrapper: Callable[..., Any]) -> None:
        """`wrapper(original, *arguments)` takes the place of a function or method."""
        original = owner.__dict__[name]
        self.replace(owner, name, lambda *args, **kwargs: wrapper(original, *args, **kwargs))

    def undo(self) -> None:
        for owner, name, old in reversed(self._originals):
            setattr(owner, name, old)
