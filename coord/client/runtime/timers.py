"""Timers on the member's clock.

The event loop's own timers would be late for a lease: they stop while the machine is suspended or
paused, and a time daemon may slow them down. So while a timer is pending, one poll for each clock
compares it with the loop's, and sets the timers again if it has gained. The poll also measures
how late the loop is.
"""

import asyncio
from collections.abc import Callable
from math import inf
from weakref import WeakValueDictionary

from coord.client.runtime.lateness import LatenessMeter
from coord.core.pauses import Interruption
from coord.interfaces import Clock, MemberMs
from coord.system.logqueue import sdk_logger

log = sdk_logger("coord.client")

POLL_MS = 100
GAIN_MIN_MS = 3
"""Less may be rounding."""
LOGGED_MS = 250
STALL_POLLS = 4
"""A loop that has not run for this many polls was interrupted."""


class DeadlineTimer:
    """Calls `callback` in the running loop when `clock.member_ms` has reached `at_ms`, and at most
    POLL_MS after the clock has jumped past it."""

    def __init__(self, clock: Clock, at_ms: MemberMs, callback: Callable[[], object]) -> None:
        self.at_ms, self._callback = at_ms, callback
        self._poll = _Poll.of(clock)
        self._handle: asyncio.TimerHandle | None = None
        self.schedule(clock.member_ms())
        self._poll.timers[self] = None

    def cancel(self) -> None:
        self._poll.timers.pop(self, None)
        if self._handle is not None:
            self._handle.cancel()

    def schedule(self, now: MemberMs) -> None:
        if self._handle is not None:
            self._handle.cancel()
        self._handle = self._poll.loop.call_later(max(0, self.at_ms - now) / 1000, self._fire)

    def _fire(self) -> None:
        self._poll.timers.pop(self, None)
        self._callback()


def lateness_meter(clock: Clock) -> LatenessMeter:
    """That of the running loop. It measures while a `DeadlineTimer` is pending."""
    key = (id(asyncio.get_running_loop()), id(clock))
    if (meter := _meters.get(key)) is None:
        meter = _meters[key] = LatenessMeter(clock)
    return meter


def last_interruption(clock: Clock) -> Interruption | None:
    """That of the running loop, up to this instant. It is known while a `DeadlineTimer` is
    pending."""
    if (poll := _polls.get((id(asyncio.get_running_loop()), id(clock)))) is None:
        return None
    poll.follow_clock()
    return poll.interruption


class _Poll:
    """Ends when it finds no timer."""

    def __init__(self, clock: Clock) -> None:
        self.loop = asyncio.get_running_loop()
        self.timers: dict[DeadlineTimer, None] = {}
        self._clock = clock
        self._meter = lateness_meter(clock)
        self.interruption: Interruption | None = None
        self._seen_ms = clock.member_ms()
        self._lead_ms = self._read()[2]
        """The smallest lead since the timers were last set."""
        self._wait()

    @staticmethod
    def of(clock: Clock) -> "_Poll":
        key = (id(asyncio.get_running_loop()), id(clock))
        if (poll := _polls.get(key)) is None:
            poll = _polls[key] = _Poll(clock)
        return poll

    def _read(self) -> tuple[MemberMs, float, float]:
        """The member's clock, and the least and the most that it is ahead of the loop's."""
        clock = self._clock
        before_s, now, after_s = clock.engine_s(), clock.member_ms(), clock.engine_s()
        return now, int(now) - after_s * 1000, int(now) - before_s * 1000

    def _wait(self) -> None:
        # All polls of a loop wake it at the same times.
        wait_s = (POLL_MS - self.loop.time() * 1000 % POLL_MS + 1) / 1000
        self._meter.expect(wait_s)
        self.loop.call_later(wait_s, self._check)

    def _check(self) -> None:
        self._meter.record()
        if not self.timers:
            self._meter.expect(inf)
            del _polls[id(self.loop), id(self._clock)]
            return
        self._wait()
        self.follow_clock()

    def follow_clock(self) -> None:
        now, least_ms, most_ms = self._read()
        gained_ms = least_ms - self._lead_ms
        if (is_pause := gained_ms >= POLL_MS) or now - self._seen_ms >= STALL_POLLS * POLL_MS:
            self.interruption = Interruption(self._seen_ms, now, is_pause)
        self._seen_ms = now
        if gained_ms >= GAIN_MIN_MS:
            for timer in self.timers:
                timer.schedule(now)
        if gained_ms >= GAIN_MIN_MS or most_ms < self._lead_ms:
            self._lead_ms = most_ms
        if gained_ms >= LOGGED_MS:
            log.warning(
                "%d ms are taken off the lease: this machine was paused or suspended, or its host "
                "clock was set forward",
                gained_ms,
            )


_polls: WeakValueDictionary[tuple[int, int], _Poll] = WeakValueDictionary()
"""By the ids of loop and clock, which a poll keeps alive."""
_meters: WeakValueDictionary[tuple[int, int], LatenessMeter] = WeakValueDictionary()
"""Likewise. A meter outlasts the polls for as long as a member has it."""
