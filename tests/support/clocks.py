"""Clocks that advance only when a test sets them."""


class Clock:
    now_s = 0.0

    def engine_s(self):
        return self.now_s


class SharedClock:
    def __init__(self) -> None:
        self.ms = 0.0

    def node_ms(self) -> int:
        return int(self.ms)

    member_ms = node_ms

    def engine_s(self) -> float:
        return self.ms / 1000

    def wall_ms(self) -> int:
        return 1_700_000_000_000 + int(self.ms)
