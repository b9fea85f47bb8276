"""Simulated time: the discrete-event scheduler and the drifting clock of each machine."""

import atexit
import heapq
import math
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, nullcontext

from coord.core import pauses
from coord.core.pauses import HostOffset
from coord.interfaces import MemberMs, NodeMs
from coord.system.host_clock import HostClock, PauseMeter
from tools.sim.env.rng import SimRandomSource

Call = Callable[[], object]

SECOND = 1_000_000
MS = 1_000
"""True (simulated) time is counted in whole microseconds."""
READING_S = 1e-9
"""Each reading of `engine_s` is at least this much later than the one before."""
SLOW_READING_EVERY = 500
SLOW_READING_MAX_US = 1500
"""Above a millisecond, so that the clocks with that resolution advance too."""


class World:
    """The event queue and true time of a run.

    Events with the same time run in the order in which they were scheduled. An event takes no time,
    except in a slow reading of a clock. The events that become due meanwhile run late.
    """

    def __init__(self, slow_readings: SimRandomSource | None = None) -> None:
        """`slow_readings` draws which readings are slow. None: no reading is."""
        self.now_us = 0
        self.readings_left = 1 if slow_readings else -1
        """Each reading of a clock lowers it by one. The one that reaches 0 is slow."""
        self._slow_readings = slow_readings
        self._delayed = (-1, 0)
        """The last event with a slow reading, and when it began."""
        self.events = 0
        self._queue: list[tuple[int, int, Call]] = []
        self._count = 0
        self._violations: Sequence[str] = ()
        self.environment: Callable[[], AbstractContextManager[None]] = nullcontext
        """A context that is entered while events run."""
        self._on_close: list[Call] = []

    def on_close(self, call: Call) -> None:
        if not self._on_close:
            # Until `close`, this reference keeps the garbage collector from finalizing suspended
            # coroutines.
            atexit.register(self.close)
        self._on_close.append(call)

    def close(self) -> None:
        """Ends all simulated processes. Nothing may run afterwards."""
        with self.environment():
            while self._on_close:
                self._on_close.pop()()
        atexit.unregister(self.close)

    def at(self, when_us: int, call: Call) -> None:
        self._count += 1
        if when_us < self.now_us:
            when_us = self.now_us
        heapq.heappush(self._queue, (when_us, self._count, call))

    def after(self, delay_us: float, call: Call) -> None:
        self.at(self.now_us + int(delay_us), call)

    @property
    def event_began_us(self) -> int:
        event, began_us = self._delayed
        return began_us if event == self.events else self.now_us

    def delay_reading(self) -> None:
        """Lets time pass before a clock is read, as when a process is preempted."""
        assert self._slow_readings is not None
        self._delayed = (self.events, self.event_began_us)
        self.now_us += self._slow_readings.integer(1, SLOW_READING_MAX_US)
        self.readings_left = self._slow_readings.integer(1, 2 * SLOW_READING_EVERY)

    def run_until(self, end_us: int, violations: Sequence[str] = ()) -> None:
        """Runs events up to `end_us`, or until `violations` is not empty."""
        self._violations = violations
        with self.environment():
            self.run_nested(end_us)

    def run_nested(self, end_us: int) -> None:
        """Runs events from inside an event that blocks. Returns later than `end_us` if another
        blocking event is in progress at that time."""
        queue, heappop, violations = self._queue, heapq.heappop, self._violations
        while queue and queue[0][0] <= end_us and not violations:
            due_us, _, call = heappop(queue)
            if due_us > self.now_us:
                self.now_us = due_us
            self.events += 1
            call()
        if not violations:
            self.now_us = max(self.now_us, end_us)


class MachineClock:
    """Implements `coord.interfaces.Clock` for one machine, whose oscillator is off by `rate_ppm`.

    A suspend stops CLOCK_MONOTONIC_RAW and the timers. A pause by the hypervisor also stops
    CLOCK_BOOTTIME, but not the RTC. Slewing changes the rate of CLOCK_BOOTTIME and the timers.
    """

    def __init__(self, world: World, rate_ppm: int, started_us: int, wall_offset_ms: int) -> None:
        self._world = world
        self._rate_ppm = rate_ppm
        self._started_us = started_us
        self.wall_offset_ms = wall_offset_ms
        """Changes when the wall clock is set. Safety must not depend on it."""
        self.rtc: SimRtc | None = None
        self.pauses: PauseMeter | None = None
        """The real code, after `use_rtc`."""
        self.paused = False
        self.paused_until_us = 0
        self.slew_ppm = 0
        self.slewed_us = -(1 << 62)
        """When `slew_ppm` last changed. Timers that were pending then keep their true time."""
        self._stopped_at_us: int | None = None
        self._stopped_us = 0
        """The length of all past suspends and pauses."""
        self._paused_us = 0
        self.unnoticed_us = 0
        """Pauses that `pauses` has yet to count."""
        self._lost_ms = 0
        self._jumped_us = 0
        self._slewed = (0, 0, 0)
        """The raw clock when the rate last changed, and what slewing had added and taken away."""
        # The clock is usually read several times per instant, so the last reading is cached.
        self._read_at_us = -1
        self._raw_us = self._boot_us = self._node_us = self._member_us = 0
        self._engine_s = 0.0

    def _oscillator_us(self) -> int:
        elapsed_us = self._world.now_us
        return self._started_us + elapsed_us + elapsed_us * self._rate_ppm // 1_000_000

    def _read(self) -> None:
        self._read_at_us = self._world.now_us
        now_us, stopped_at_us = self._oscillator_us(), self._stopped_at_us
        running_us = now_us if stopped_at_us is None else stopped_at_us
        raw_us = self._raw_us = running_us - self._stopped_us
        with_suspends_us = (running_us if self.paused else now_us) - self._paused_us
        added_us, taken_us = self._slew_us()
        self._boot_us = with_suspends_us + added_us - taken_us
        self._node_us, self._member_us = raw_us - taken_us, with_suspends_us + added_us
        if (engine_s := (raw_us + added_us - taken_us) / SECOND) > self._engine_s:
            self._engine_s = engine_s

    def _slew_us(self) -> tuple[int, int]:
        since_us, added_us, taken_us = self._slewed
        change_us = (self._raw_us - since_us) * abs(self.slew_ppm) // 1_000_000
        if self.slew_ppm > 0:
            return added_us + change_us, taken_us
        return added_us, taken_us + change_us

    # ---- faults ----

    def use_rtc(self, resolution_us: int) -> None:
        self.rtc = SimRtc(self._world, self, resolution_us)
        self.pauses = PauseMeter(self.rtc)

    def set_rate(self, ppm: int) -> None:
        before_us, self._rate_ppm = self._oscillator_us(), ppm
        self._started_us += before_us - self._oscillator_us()

    def slew(self, ppm: int) -> None:
        self._read()
        self._slewed = (self._raw_us, *self._slew_us())
        self.slew_ppm, self.slewed_us = ppm, self._world.now_us

    @property
    def suspended(self) -> bool:
        """Or paused."""
        return self._stopped_at_us is not None

    def suspend(self) -> None:
        if self._stopped_at_us is None:
            self._stopped_at_us = self._oscillator_us()
            self._read_at_us = -1

    def resume(self) -> None:
        if self._stopped_at_us is not None and not self.paused:
            self._stopped_us += self._oscillator_us() - self._stopped_at_us
            self._stopped_at_us = None
            self._read_at_us, self._jumped_us = -1, self._world.now_us

    def pause(self, span_us: int) -> None:
        self.suspend()
        self.paused, self.paused_until_us = True, self._world.now_us + span_us

    def end_pause(self) -> None:
        assert self._stopped_at_us is not None
        length_us = self._oscillator_us() - self._stopped_at_us
        self._paused_us += length_us
        self.unnoticed_us += length_us
        self.paused = False
        self.resume()
        until_us = self.paused_until_us

        def settle() -> None:
            """What the next tick has not shown is never counted."""
            if until_us == self.paused_until_us and not self.suspended:
                self.peek_member_ms()
                self.unnoticed_us = 0

        self._world.after(1.5 * self.rtc.resolution_us if self.rtc else 0, settle)

    # ---- what the product reads ----

    def _take_reading(self) -> None:
        world = self._world
        world.readings_left -= 1
        if not world.readings_left:
            world.delay_reading()
        if self._read_at_us != world.now_us:
            self._read()

    def node_ms(self) -> NodeMs:
        self._take_reading()
        return NodeMs(self._node_us // MS)

    def member_ms(self) -> MemberMs:
        self._take_reading()
        return self.peek_member_ms()

    def peek_member_ms(self) -> MemberMs:
        """For checkers: a reading that is never slow."""
        if self._read_at_us != self._world.now_us:
            self._read()
        if self.pauses and not self.paused and (lost_ms := self.pauses.lost_ms()) != self._lost_ms:
            self.unnoticed_us = max(0, self.unnoticed_us - (lost_ms - self._lost_ms) * MS)
            self._lost_ms, self._jumped_us = lost_ms, self._world.now_us
        return MemberMs(self._member_us // MS + self._lost_ms)

    def engine_s(self) -> float:
        world = self._world  # As `_take_reading`. A call would slow every run by some percent.
        world.readings_left -= 1
        if not world.readings_left:
            world.delay_reading()
        if self._read_at_us != world.now_us:
            self._read()
        self._engine_s += READING_S
        return self._engine_s

    def wall_ms(self) -> int:
        return 1_800_000_000_000 + self.steady_ns()[0] // 1_000_000 + self.wall_offset_ms

    def steady_ns(self) -> tuple[int, int]:
        """As `system.steady_ns`."""
        if self._read_at_us != self._world.now_us:
            self._read()
        return self._boot_us * 1000, self._raw_us * 1000

    def read_host_clock(self, name: str, since_ns: int) -> HostOffset | None:
        assert self.rtc is not None
        self.rtc.refresh()
        return self.rtc.latest(since_ns)

    # ---- true time ----

    @property
    def jumped_us(self) -> int:
        """When `member_ms` last gained on the timers."""
        return self._world.now_us if self.slew_ppm < 0 else self._jumped_us

    def true_span_us(self, span_us: float) -> int:
        """The true time in which the timers advance by at least `span_us`."""
        return int(max(0, span_us) / self._rate(self.slew_ppm)) + 3

    def true_us_after_node_ms(self, duration_ms: int) -> int:
        """The earliest true time at which `node_ms` has advanced so far. Only for checkers."""
        self._read()
        span_us = (self._node_us // MS + duration_ms) * MS - self._node_us
        return self._world.now_us + int(span_us / self._rate(0))

    def true_us_at_member_ms(self, reading_ms: int) -> int:
        """The true time at which `member_ms` reaches a value, once it counts all pauses. Only for
        checkers."""
        self.steady_ns()
        now_us = self._member_us + self._lost_ms * MS + self.unnoticed_us
        if self.paused and self._stopped_at_us is not None:
            now_us += self._oscillator_us() - self._stopped_at_us
        span_us = (reading_ms * MS - now_us) / self._rate(max(0, self.slew_ppm))
        return self._world.now_us + math.ceil(span_us)

    def _rate(self, slew_ppm: int) -> float:
        return (1 + self._rate_ppm / 1e6) * (1 + slew_ppm / 1e6)


class SimRtc(HostClock):
    """An RTC, with events in place of the thread that reads it."""

    def __init__(self, world: World, machine: MachineClock, resolution_us: int) -> None:
        super().__init__("rtc", resolution_us * 1000, lambda: machine.steady_ns()[0])
        self.resolution_us = resolution_us
        self.offset_us = 0
        self.delay_us = 0
        """How long a reading takes."""
        self.failing = False
        self._world, self._machine = world, machine
        self._started = False

    def keep_reading(self) -> None:
        if not self._started:
            self._started = True
            self._read_regularly()

    def refresh(self) -> None:
        if self._began_ns is None and not self._machine.suspended:
            self._finish(self.begin_reading(), self.delay_us)

    def _read_regularly(self) -> None:
        self.refresh()
        self._world.after(self.delay_us + pauses.READ_EVERY_NS / 1000, self._read_regularly)

    def _finish(self, began_ns: int, delay_us: int = 0) -> None:
        if delay_us or self._machine.suspended:
            wait_us = delay_us or pauses.READ_EVERY_NS / 1000
            self._world.after(wait_us, lambda: self._finish(began_ns))
        else:
            self.finish_reading(began_ns, self._read_ns)

    def _read_ns(self) -> int:
        if self.failing:
            raise OSError("the RTC does not answer")
        now_ns = (self._machine._oscillator_us() + self.offset_us) * 1000
        return now_ns - now_ns % self._resolution_ns
