"""The watchdog device is fed only while a reset would come before the lease expires."""

import fcntl
import os
import signal
import sys
from pathlib import Path
from typing import Any

import pytest

from coord.agent.process import watchdog
from coord.agent.process.deadline import KillDeadline
from coord.agent.process.watchdog import WatchdogDevice
from coord.daemon.local import spawn
from tools.polling import eventually


@pytest.fixture
def device(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A regular file stands in for the device. The clocks stay at 0."""
    monkeypatch.setattr(watchdog, "steady_ns", lambda: (0, 0))
    monkeypatch.setattr(fcntl, "ioctl", lambda file, request, seconds: seconds)
    path = tmp_path / "watchdog"
    path.touch()
    return path


MARGIN_MS = 300


def kill_at(lease_left_ms: int) -> tuple[int, int]:
    ends_ns = (lease_left_ms - MARGIN_MS) * 1_000_000
    return ends_ns, ends_ns


def test_it_is_fed_only_while_a_reset_would_precede_the_end_of_the_lease(device: Path) -> None:
    feeder = WatchdogDevice(str(device))
    for lease_left_ms in (3000, 1101, 1099, 1000, 500):
        feeder.feed(KillDeadline(kill_at(lease_left_ms), MARGIN_MS))
    assert device.read_bytes() == b"\0\0"
    assert feeder.timeout_ms() == [100]


def test_it_is_disarmed_when_no_process_works_under_a_lease(device: Path) -> None:
    feeder = WatchdogDevice(str(device))
    feeder.feed(KillDeadline(kill_at(3000), MARGIN_MS))
    feeder.feed(None)
    assert device.read_bytes() == b"\0V"
    assert feeder.timeout_ms() == []


def test_a_device_that_is_too_slow_is_not_used_and_is_fatal_if_required(
    device: Path,
) -> None:
    WatchdogDevice(str(device)).feed(KillDeadline(kill_at(900), MARGIN_MS))
    assert device.read_bytes() == b"V"
    with pytest.raises(SystemExit):
        WatchdogDevice(str(device), required=True).feed(KillDeadline(kill_at(900), MARGIN_MS))


WITH_A_FAKE_DEVICE = """
import fcntl, json, sys
fcntl.ioctl = lambda file, request, seconds: seconds
from coord.agent.parent import main
main(json.dumps(sys.argv[1:]))
"""
"""A parent that accepts a regular file as the device."""


@pytest.mark.slow
async def test_the_device_is_fed_until_a_guardian_hangs(
    agent_group: Any, tmp_path: Path, is_alive: Any
) -> None:
    device = tmp_path / "watchdog"
    device.touch()
    async with agent_group("2s") as agents:
        config = tmp_path / "agent.toml"
        config.write_text(
            f'[member]\ngroup = "{agents.group}"\nid = "a"\n[agent]\nstate = "state"\n'
            f'[process]\nrun = "primary"\n[watchdog]\nmode = "required"\ndevice = "{device}"\n'
        )
        agent = (sys.executable, "-m", "coord.agent.main", "--config", str(config))
        process = await spawn(
            *(sys.executable, "-c", WITH_A_FAKE_DEVICE, *agent, "--", "sleep", "1000"),
            log=tmp_path / "log",
            endpoints=agents.endpoints,
        )
        running = agents.watch("a", tmp_path, process)
        state = await running.until(role="primary")
        await eventually(lambda: len(device.read_bytes()) > 20)  # Longer than one lease.

        os.kill(state["guardian"], signal.SIGSTOP)
        fed = len(device.read_bytes())
        await eventually(lambda: b"V" in device.read_bytes()[fed:])
        assert not is_alive(state["pid"]), "it is disarmed only when the program is dead"
        await eventually(lambda: "missed its deadline" in running.log())
        process.terminate()
        await process.wait()
        assert device.read_bytes().endswith(b"V")


@pytest.mark.slow
async def test_a_missing_required_device_prevents_the_start(agent_group: Any) -> None:
    async with agent_group() as agents:
        missing = '[watchdog]\nmode = "required"\ndevice = "/no/such/device"\n'
        running = await agents.agent("a", missing)
        assert await running.process.wait() == 2
        assert "a watchdog is required, but /no/such/device is missing" in running.log()
        assert not agents.book.exists()


def test_a_new_agent_does_not_disarm_it(device):
    feeder = WatchdogDevice(str(device))
    feeder.feed(KillDeadline(kill_at(3000), MARGIN_MS))
    feeder.reconfigured(str(device), required=False).feed(KillDeadline(kill_at(500), MARGIN_MS))
    assert device.read_bytes() == b"\0"


@pytest.mark.parametrize("lease_ms", [15_000, 30_000, 60_000])
def test_a_long_lease_does_not_delay_writes_until_the_device_times_out(device, lease_ms):
    feeder = WatchdogDevice(str(device))
    feeder.feed(KillDeadline(kill_at(lease_ms), lease_ms // 10))
    [interval_ms] = feeder.timeout_ms()
    assert interval_ms <= 250
