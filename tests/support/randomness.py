"""Repeatable random sources."""

import random


class SeededRandom:
    def __init__(self, seed: int) -> None:
        self._random = random.Random(seed)

    def fraction(self) -> float:
        return self._random.random()

    def token(self, size: int) -> bytes:
        return self._random.randbytes(size)


class FixedRandom:
    """Always returns the same fraction."""

    def __init__(self, fraction: float = 0.0) -> None:
        self.value = fraction

    def fraction(self) -> float:
        return self.value

    def token(self, size: int) -> bytes:
        return bytes(size)


class LcgRandom:
    """Different for each node, the same in every run."""

    def __init__(self, seed: int) -> None:
        self._state = seed

    def fraction(self) -> float:
        self._state = (self._state * 1103515245 + 12345) % 2**31
        return self._state / 2**31

    def token(self, size: int) -> bytes:
        return bytes(int(self.fraction() * 256) for _ in range(size))
