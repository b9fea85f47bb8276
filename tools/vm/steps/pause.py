"""Pauses the machine of two primaries, an agent's program and an SDK member, for longer than their
lease, and measures how long they then run beside their successors.

docs/how-to/virtual-machines.md has the results. This is the only step in which two programs may
run at once.
"""

import asyncio
import json
import os
import signal
import sys
import time
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from itertools import pairwise

from tools.vm.checks import eventually, require
from tools.vm.guest import Guest
from tools.vm.layout import NO_HOST_CLOCK, SDK_REPORT_PORT, WORKSTATION
from tools.vm.observer import ClockReading, Observer, Run
from tools.vm.steps.install import LEASE_S
from tools.vm.steps.service import PROGRAMS
from tools.vm.testbed import SILENCE_S, Testbed
from tools.vm.virtual_machine import VirtualMachine

Pause = Callable[[Guest], AbstractAsyncContextManager[None]]

PAUSE_S = LEASE_S + 2
"""It lasts longer if the successors have not started by then."""
OVERLAP_MAX_S = 0.5
GROUP = "reports"
"""Of the SDK members."""


async def pause_primary(testbed: Testbed) -> None:
    """Pause the primary's machine; report its clocks and any overlap."""
    guest, unprotected = testbed.guests[0], testbed.guests[NO_HOST_CLOCK - 1]
    async with _sdk_members(testbed, [guest, unprotected]) as sdk:
        await _require_host_clock(testbed, guest)
        protected_s: list[float] = []
        for title, pause in (
            ("QEMU's process is stopped", _stopped_process),
            ("QEMU pauses the guest", _paused_guest),
            ("QEMU pauses the guest, which resumes cut off", _paused_and_cut_off),
            ("The same with a frozen agent", _paused_with_frozen_agent),
        ):
            protected_s += await _measure(testbed, sdk, guest, title, pause)
        title = "QEMU pauses a guest and its RTC, and it resumes cut off"
        overlaps_s = await _measure(testbed, sdk, unprotected, title, _paused_and_cut_off)
        require(max(protected_s) < OVERLAP_MAX_S, f"both must end within {OVERLAP_MAX_S} s")
        # The guest's own node may tell a member from messages that waited during the pause. The
        # agent's program then still runs for its stop timeout.
        require(max(overlaps_s) > LEASE_S / 5, "without a host clock, the overlap must be long")
        require(max(overlaps_s) < LEASE_S, "both must end within their lease")


@asynccontextmanager
async def _sdk_members(testbed: Testbed, guests: list[Guest]) -> AsyncIterator[Observer]:
    """One on each of these guests, and one on the workstation."""
    workstation = testbed.workstation
    await workstation.run(f"coordctl group create {GROUP}")
    reports, observer = await asyncio.get_running_loop().create_datagram_endpoint(
        Observer, (WORKSTATION, SDK_REPORT_PORT)
    )
    local = await asyncio.create_subprocess_exec(
        sys.executable, PROGRAMS / "sdk_member.py", GROUP, "workstation", cwd=workstation.directory
    )
    try:
        for guest in guests:
            await guest.receive(PROGRAMS, "sdk_member.py")
            await guest.receive(workstation.directory, "certs/anna.crt", "certs/anna.key")
            await guest.run(
                "sudo systemd-run --unit=sdk-member --collect --same-dir --property Restart=always "
                f"/opt/coord/bin/python sdk_member.py {GROUP} {guest.name}"
            )
        yield observer
    finally:
        reports.close()
        local.kill()
        await local.wait()
        for guest in guests:
            await guest.run("sudo systemctl stop sdk-member || true")
        await workstation.run(f"coordctl group delete {GROUP}")


async def _require_host_clock(testbed: Testbed, guest: Guest) -> None:
    async def check() -> None:
        for group, name in (("payments", f"gateway-{guest.number}"), (GROUP, guest.name)):
            members = (await testbed.workstation.query(f"group show {group}"))["group"]["members"]
            clocks = [member["host_clock"] for member in members if member["id"] == name]
            require(clocks == ["rtc"], f"the host clock of {group}/{name} is {clocks}")

    await eventually(check, interval_s=3)


@asynccontextmanager
async def _stopped_process(guest: Guest) -> AsyncIterator[None]:
    """As on a host that is overloaded or swapping."""
    assert isinstance(guest, VirtualMachine)
    os.kill(guest.pid, signal.SIGSTOP)
    try:
        yield
    finally:
        os.kill(guest.pid, signal.SIGCONT)


@asynccontextmanager
async def _paused_guest(guest: Guest) -> AsyncIterator[None]:
    """As with `virsh suspend`, or for a snapshot."""
    assert isinstance(guest, VirtualMachine)
    await guest.pause()
    try:
        yield
    finally:
        await guest.resume()


@asynccontextmanager
async def _paused_and_cut_off(guest: Guest) -> AsyncIterator[None]:
    """No node can tell the guest that its sessions have ended."""
    await guest.run("sudo ip route add blackhole 10.0.0.0/30")
    async with _paused_guest(guest):
        yield


@asynccontextmanager
async def _paused_with_frozen_agent(guest: Guest) -> AsyncIterator[None]:
    """Only the guardian can notice the pause."""
    command = "sudo coord-agent --config /etc/coord/agents/payments.toml status -o json || true"
    await guest.run(f"sudo kill -STOP {json.loads(await guest.run(command))['agent']}")
    async with _paused_and_cut_off(guest):
        yield


async def _move_primaries(testbed: Testbed, sdk: Observer, guest: Guest) -> list[Run]:
    async def move(observer: Observer, group: str, member: str) -> Run:
        if not (observer.runs and observer.runs[-1].member == member):
            await testbed.workstation.run(f"coordctl switchover {group} --to {member}")
        run = observer.runs[-1] if observer.runs else None
        require(run and run.member == member, f"{run} runs instead of {member}")
        return observer.runs[-1]

    await testbed.healthy_service()
    runs = [
        await eventually(lambda: move(testbed.observer, "payments", f"gateway-{guest.number}"), 3),
        await eventually(lambda: move(sdk, GROUP, guest.name), 3),
    ]
    require(await testbed.healthy_service() is runs[0], f"{runs[0]} did not stay primary")
    return runs


async def _measure(
    testbed: Testbed, sdk: Observer, guest: Guest, title: str, pause: Pause
) -> list[float]:
    """Returns the overlaps of the agent's program and of the SDK member."""
    observer = testbed.observer
    program, work = await _move_primaries(testbed, sdk, guest)
    testbed.require_no_overlap()
    require(not sdk.overlaps, f"two SDK members ran: {[str(o) for o in sdk.overlaps.values()]}")
    observer.clocks.clear()
    await guest.run(f"sudo kill -USR1 {program.pid}")  # The worst case: it ignores SIGTERM.
    await guest.run("sudo systemd-run --unit=clocks --collect $PWD/clocks.py")

    async def clocks_reported(since_s: float) -> None:
        require(observer.clocks and observer.clocks[-1].host_s > since_s, "no clock readings")

    async def sdk_successor_runs() -> None:
        require(sdk.runs[-1].term > work.term, f"nothing has succeeded {work}")

    await eventually(lambda: clocks_reported(0))
    async with pause(guest):
        for run in (program, work):
            require(time.monotonic() - run.last_s < SILENCE_S, f"{run} ended before the pause")
        new, *_ = await asyncio.gather(
            testbed.running_program(after=program),
            eventually(sdk_successor_runs, interval_s=0.1),
            asyncio.sleep(PAUSE_S),
        )
    resumed_s = time.monotonic()

    async def both_ended() -> None:
        await clocks_reported(max(resumed_s, program.last_s, work.last_s) + SILENCE_S)
        await guest.run(f"test ! -e /proc/{program.pid}")

    await eventually(both_ended)
    source = await guest.run("cat /sys/devices/system/clocksource/*/current_clocksource")
    await guest.run("sudo systemctl stop clocks; sudo ip route flush type blackhole")
    await guest.run("sudo pkill -CONT --uid coord")

    paused_s, advanced_s = _longest_gap(observer.clocks)
    overlaps_s = [max(0, run.last_s - resumed_s) for run in (program, work)]
    observer.overlaps.pop(program, None)
    sdk.overlaps.pop(work, None)
    print(f"  {title}: {paused_s:.1f} s (clock source {source}, lease {LEASE_S} s)")
    print("    " + ", ".join(f"{name} {s:+.1f} s" for name, s in advanced_s.items()))
    print("    overlap: {:.2f} s under the agent, {:.2f} s with the SDK".format(*overlaps_s))
    current = await testbed.healthy_service()
    require(current is new, f"the resumed machine replaced {new} with {current}")
    return overlaps_s


def _longest_gap(readings: list[ClockReading]) -> tuple[float, dict[str, float]]:
    """Returns its length on the host's clock, and on each of the guest's."""
    gaps_s = [later.host_s - earlier.host_s for earlier, later in pairwise(readings)]
    index = gaps_s.index(max(gaps_s))
    # The first reports after a pause may have been read before it.
    before, after = readings[index], readings[min(index + 3, len(readings) - 1)]
    advanced_s = {name: after.guest_s[name] - at for name, at in before.guest_s.items()}
    return after.host_s - before.host_s, advanced_s
