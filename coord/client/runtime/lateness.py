"""Measures how late an event loop runs its timers, and what the process did meanwhile.

It has no timer of its own: the poll in `timers.py` reports each of its turns, so all members of a
loop share the cost. Lateness is measured on the loop's clock, which stands still while the machine
is suspended, so a suspend does not count as a stall.
"""

from collections import deque
from collections.abc import Reversible
from dataclasses import dataclass
from math import inf
from typing import NamedTuple

from coord.interfaces import Clock, MemberMs
from coord.system import process_cpu_s, thread_cpu_s

DELAY_MIN_MS = 20
"""Shorter delays are normal, and are not recorded."""
DELAYS_KEPT = 1024
"""At least two minutes, since the poll runs at most ten times a second."""


class _Delay(NamedTuple):
    end_ms: MemberMs
    length_ms: int
    cpu_ms: int
    loop_cpu_ms: int


@dataclass(frozen=True, slots=True)
class Stall:
    """The delays that overlap some period."""

    within_ms: int = 0
    """How much of the period they cover."""
    total_ms: int = 0
    """Their whole length, which the other fields refer to."""
    longest_ms: int = 0
    count: int = 0
    cpu_ms: int = 0
    """The CPU time that the process used meanwhile."""
    loop_cpu_ms: int = 0
    """The part of it that the event loop's thread used."""

    @property
    def is_single(self) -> bool:
        return self.longest_ms * 4 >= self.total_ms * 3


class LatenessMeter:
    """For one event loop, and used in its thread unless a method says otherwise."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._delays: deque[_Delay] = deque(maxlen=DELAYS_KEPT)
        self.warned_ms: MemberMs | None = None
        """When a member last warned of a stall. The loop's other members then need not."""
        self._examined: set[int] = set()
        self.ran_ms = MemberMs(0)
        """When a member last handled a timer or a message."""
        self.expect(inf)

    def expect(self, wait_s: float) -> None:
        """The loop should call `record` after this time."""
        self._read_s = self._clock.engine_s()
        self._due_s = self._read_s + wait_s
        self._cpu_s, self._loop_cpu_s = process_cpu_s(), thread_cpu_s()

    def record(self) -> None:
        """Records the delay so far, if there is one."""
        if delay := self._current_delay():
            self._delays.append(delay)
            self._examined.clear()
            self.expect(0)

    def has_new_delay(self, period_ms: int) -> bool:
        """Since any member last asked about a period of this length."""
        self.record()
        is_new = period_ms not in self._examined
        self._examined.add(period_ms)
        return is_new

    def between(self, start_ms: MemberMs, end_ms: MemberMs) -> Stall:
        self.record()  # After a stall, other timers and messages may come before the poll.
        return _sum_up(self._delays, start_ms, end_ms)

    def ongoing(self, start_ms: MemberMs) -> Stall:
        """For another thread, while the loop is held up. `loop_cpu_ms` has no meaning here."""
        delays = [*self._delays.copy(), *filter(None, [self._current_delay()])]
        return _sum_up(delays, start_ms, self._clock.member_ms())

    def blocked_ms(self) -> int:
        """For how long the loop has run neither the poll nor a member. For another thread."""
        late_ms = max(0, self._clock.engine_s() - self._due_s) * 1000
        return min(int(late_ms), self._clock.member_ms() - self.ran_ms)

    def _current_delay(self) -> _Delay | None:
        read_s, due_s, now_s = self._read_s, self._due_s, self._clock.engine_s()
        if (now_s - due_s) * 1000 < DELAY_MIN_MS:
            return None
        late_ms = round((now_s - due_s) * 1000)
        # The CPU time is known only for the wait and the delay together.
        scale = late_ms / (now_s - read_s)
        cpu_ms = round((process_cpu_s() - self._cpu_s) * scale)
        loop_cpu_ms = round((thread_cpu_s() - self._loop_cpu_s) * scale)
        return _Delay(self._clock.member_ms(), late_ms, cpu_ms, loop_cpu_ms)


def _sum_up(delays: Reversible[_Delay], start_ms: MemberMs, end_ms: MemberMs) -> Stall:
    found, within_ms = [], 0
    for delay in reversed(delays):
        if delay.end_ms <= start_ms:
            break
        overlap_ms = min(delay.end_ms, end_ms) - max(delay.end_ms - delay.length_ms, start_ms)
        if overlap_ms > 0:
            found.append(delay)
            within_ms += overlap_ms
    if not found:
        return _NONE
    _, lengths, cpu, loop_cpu = zip(*found, strict=True)
    return Stall(within_ms, sum(lengths), max(lengths), len(found), sum(cpu), sum(loop_cpu))


_NONE = Stall()
