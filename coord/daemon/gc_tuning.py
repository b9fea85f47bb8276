"""Tunes Python's garbage collector so that its pauses do not delay heartbeats."""

import gc
from collections.abc import Iterator
from contextlib import contextmanager

from coord.system import trim_memory
from coord.system.imports import without_collection


def tune_gc() -> None:
    """Makes collections of the older generations rare.

    The state consists of records without cycles, which reference counting frees at once. grpcio
    leaves a short-lived cycle behind for each call, with its headers, so the youngest generation is
    collected every 2,000 objects (400 calls). Traversing the state of a thousand groups takes
    20 ms, in which no heartbeat is read. So the second generation is collected after 100,000 new
    objects (30 ms), and the third after two million, and only if a quarter of all objects is new.
    """
    gc.collect()
    gc.freeze()
    gc.set_threshold(2_000, 50, 20)


@contextmanager
def gc_disabled() -> Iterator[None]:
    """Disables collection while the state is loaded, since all of its objects stay alive. Then
    returns the memory that only loading needed, about a third of the total, to the system."""
    with without_collection():
        yield
    trim_memory()
