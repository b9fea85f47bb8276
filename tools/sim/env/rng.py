"""Seeded random streams.

Each concern has its own named stream, so that extra draws in one do not shift the others. The names
are part of the seed: changing one changes the run that a seed produces.
"""

import random
from collections.abc import Sequence
from typing import TypeVar

T = TypeVar("T")


class SimRandomSource:
    """Implements `coord.interfaces.RandomSource`, plus helpers for simulations."""

    def __init__(self, seed: str) -> None:
        self._seed = seed
        # Seeding with text goes through SHA-512: equal on every machine, whatever PYTHONHASHSEED.
        self._random = random.Random(seed)

    def child(self, name: str) -> "SimRandomSource":
        return SimRandomSource(f"{self._seed}/{name}")

    def fraction(self) -> float:
        return self._random.random()

    def token(self, size: int) -> bytes:
        return self._random.randbytes(size)

    def between(self, low: float, high: float) -> float:
        return low + (high - low) * self._random.random()

    def integer(self, low: int, high: int) -> int:
        """Both bounds are inclusive."""
        return self._random.randint(low, high)

    def happens(self, probability: float) -> bool:
        return self._random.random() < probability

    def one_of(self, items: Sequence[T]) -> T:
        return items[int(self._random.random() * len(items))]

    def weighted(self, items: Sequence[T], weights: Sequence[float]) -> T:
        return self._random.choices(items, weights)[0]
