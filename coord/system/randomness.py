"""The real random source. No other module uses system randomness."""

import random
import secrets


class SystemRandomSource:
    """See `interfaces.RandomSource`."""

    def fraction(self) -> float:
        return random.random()

    def token(self, size: int) -> bytes:
        return secrets.token_bytes(size)
