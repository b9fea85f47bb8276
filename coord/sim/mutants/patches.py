"""Code that is other than written, for a while."""

from collections.abc import Callable
from typing import Any


class Patches:
    """Attributes that are other than written, until `undo`."""

    def __init__(self) -> None:
        self._before: list[tuple[Any, str, Any]] = []

    def put(self, owner: Any, name: str, new: Any) -> None:
        self._before.append((owner, name, owner.__dict__[name]))
        setattr(owner, name, new)

    def around(self, owner: Any, name: str, wrapper: Callable[..., Any]) -> None:
        """`wrapper(original, *arguments)` takes the place of a function or method."""
        original = owner.__dict__[name]
        self.put(owner, name, lambda *args, **named: wrapper(original, *args, **named))

    def undo(self) -> None:
        for owner, name, old in reversed(self._before):
            setattr(owner, name, old)
