"""Shortens a program's imports, which take most of its start."""

import gc
from collections.abc import Iterator
from contextlib import contextmanager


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
