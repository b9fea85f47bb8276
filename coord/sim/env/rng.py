"""Randomness from one seed: each concern draws from a stream of its own, so that a change in one
leaves the others' draws as they were."""

import random
from collections.abc import Sequence
from typing import TypeVar

T = TypeVar("T")


class SimRandomSource:
    """Implements `coord.ports.RandomSource`, and more for those who write simulations."""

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
        """`high` included."""
        return self._random.randint(low, high)

    def happens(self, probability: float) -> bool:
        return self._random.random() < probability

    def one_of(self, items: Sequence[T]) -> T:
        return items[int(self._random.random() * len(items))]

    def weighted(self, items: Sequence[T], weights: Sequence[float]) -> T:
        return self._random.choices(items, weights)[0]
