"""Python's garbage collector, as a node needs it."""

import gc
from collections.abc import Iterator
from contextlib import contextmanager

from coord.system import trim_memory


def tune_gc() -> None:
    """Lets the collector look at new objects only, and at all of them very seldom.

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
    """Meanwhile it does not look at all: what a large state is made of stays, every bit of it. Then
    the memory that only loading took goes back to the system: a third of all."""
    gc.disable()
    try:
        yield
    finally:
        gc.freeze()
        gc.enable()
        trim_memory()
