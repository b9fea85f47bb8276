"""Pauses the primary's machine for longer than its lease, and measures what follows.

docs/guarantees.md states the results. This is the only step in which two programs may run at once.
"""

import os
import signal
import time
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from itertools import pairwise

from tools.vm.checks import eventually, require
from tools.vm.guest import Guest
from tools.vm.observer import ClockReading
from tools.vm.steps.install import LEASE_S
from tools.vm.testbed import SILENCE_S, Testbed

Pause = Callable[[Guest], AbstractAsyncContextManager[None]]

KILL_DELAY_MAX_S = LEASE_S / 4
"""For a guest whose clock shows that the lease is over. It takes 100 ms on real hardware."""


async def pause_primary(testbed: Testbed) -> None:
    """Pause the primary's machine; report its clocks and any overlap."""
    await _measure(testbed, "QEMU's process is stopped", _stopped_process)
    await _measure(testbed, "QEMU pauses the guest", _paused_guest)
    await _measure(testbed, "QEMU pauses the guest, which resumes cut off", _paused_and_cut_off)


@asynccontextmanager
async def _stopped_process(guest: Guest) -> AsyncIterator[None]:
    """As on a host that is overloaded or swapping."""
    os.kill(guest.pid, signal.SIGSTOP)
    try:
        yield
    finally:
        os.kill(guest.pid, signal.SIGCONT)


@asynccontextmanager
async def _paused_guest(guest: Guest) -> AsyncIterator[None]:
    """As with `virsh suspend`, or for a snapshot."""
    await guest.pause()
    yield
    await guest.resume()


@asynccontextmanager
async def _paused_and_cut_off(guest: Guest) -> AsyncIterator[None]:
    """The worst case: no node can tell the guest that its session has ended."""
    await guest.run("sudo ip route add blackhole 10.0.0.0/30")
    async with _paused_guest(guest):
        yield


async def _measure(testbed: Testbed, title: str, pause: Pause) -> None:
    observer = testbed.observer
    old = await testbed.healthy_service()
    guest = testbed.guest_of(old)
    testbed.require_no_overlap()
    observer.clocks.clear()
    await guest.run(f"sudo kill -USR1 {old.pid}")  # The worst case: it does not stop when asked.
    await guest.run("sudo systemd-run --unit=clocks --collect $PWD/clocks.py")

    async def clocks_reported(since_s: float) -> None:
        require(observer.clocks and observer.clocks[-1].host_s > since_s, "no clock readings")

    await eventually(lambda: clocks_reported(0))
    async with pause(guest):
        new = await testbed.serving_program(after=old)
    resumed_s = time.monotonic()

    async def old_program_ended() -> None:
        await clocks_reported(max(resumed_s, old.last_s) + SILENCE_S)
        await guest.run(f"test ! -e /proc/{old.pid}")

    await eventually(old_program_ended)
    source = await guest.run("cat /sys/devices/system/clocksource/*/current_clocksource")
    await guest.run("sudo systemctl stop clocks; sudo ip route flush type blackhole")

    paused_s, advanced_s = _longest_gap(observer.clocks)
    overlap_s = max(0, old.last_s - resumed_s)
    observer.overlaps.pop(old, None)
    print(f"  {title} for {paused_s:.1f} s (clock source {source}, lease {LEASE_S} s):")
    print("    " + ", ".join(f"{name} {s:+.1f} s" for name, s in advanced_s.items()))
    print(f"    the old program then ran for {overlap_s:.1f} s beside the new one")
    noticed = advanced_s["CLOCK_BOOTTIME"] > paused_s / 2
    limit_s = KILL_DELAY_MAX_S if noticed else LEASE_S
    require(overlap_s < limit_s, f"the old program must end within {limit_s} s")
    current = await testbed.healthy_service()
    require(current is new, f"the resumed machine replaced {new} with {current}")


def _longest_gap(readings: list[ClockReading]) -> tuple[float, dict[str, float]]:
    """Returns its length on the host's clock, and on each of the guest's."""
    gaps_s = [later.host_s - earlier.host_s for earlier, later in pairwise(readings)]
    index = gaps_s.index(max(gaps_s))
    # The first reports after a pause may have been read before it.
    before, after = readings[index], readings[min(index + 3, len(readings) - 1)]
    advanced_s = {name: after.guest_s[name] - at for name, at in before.guest_s.items()}
    return after.host_s - before.host_s, advanced_s
