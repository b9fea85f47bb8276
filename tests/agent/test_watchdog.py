"""The watchdog device gets its writes only while a reset would come in time."""

import fcntl
import os
import signal
import sys
from pathlib import Path
from typing import Any

import pytest

from coord.agent.process import watchdog
from coord.agent.process.watchdog import Watchdog
from coord.daemon.local import spawn


@pytest.fixture
def device(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A file in its place; the clocks stand still at 0."""
    monkeypatch.setattr(watchdog, "steady_ns", lambda: (0, 0))
    monkeypatch.setattr(fcntl, "ioctl", lambda file, request, seconds: seconds)
    path = tmp_path / "watchdog"
    path.touch()
    return path


MARGIN_MS = 300


def fuse(lease_left_ms: int) -> tuple[int, int]:
    ends_ns = (lease_left_ms - MARGIN_MS) * 1_000_000
    return ends_ns, ends_ns


def test_it_is_fed_only_while_it_would_bite_before_the_lease_ends(device: Path) -> None:
    dog = Watchdog(str(device))
    for lease_left_ms in (3000, 1000, 999, 500):
        dog.feed(fuse(lease_left_ms), MARGIN_MS, armed=True)
    assert device.read_bytes() == b"\0\0"
    assert dog.timeout_ms() == [100]


def test_it_is_put_to_sleep_when_nothing_is_left_to_end(device: Path) -> None:
    dog = Watchdog(str(device))
    dog.feed(fuse(3000), MARGIN_MS, armed=True)
    dog.feed(None, 0, armed=False)
    assert device.read_bytes() == b"\0V"
    assert dog.timeout_ms() == []


def test_one_that_is_too_slow_for_the_lease_is_not_used_and_required_it_ends_all(
    device: Path,
) -> None:
    Watchdog(str(device)).feed(fuse(900), MARGIN_MS, armed=True)
    assert device.read_bytes() == b"V"
    with pytest.raises(SystemExit):
        Watchdog(str(device), required=True).feed(fuse(900), MARGIN_MS, armed=True)


WITH_A_FAKE_DEVICE = """
import fcntl, json, sys
fcntl.ioctl = lambda file, request, seconds: seconds
from coord.agent.parent import main
main(json.dumps(sys.argv[1:]))
"""
"""An agent's parent, to whom a file is a device."""


async def test_an_agent_s_device_is_fed_until_a_guardian_hangs(
    stage: Any, tmp_path: Path, until: Any, lives: Any
) -> None:
    device = tmp_path / "watchdog"
    device.touch()
    async with stage("2s") as world:
        config = tmp_path / "agent.toml"
        config.write_text(
            f'[member]\ngroup = "{world.group}"\nid = "a"\n[agent]\nstate = "state"\n'
            f'[process]\nrun = "primary"\n[watchdog]\nmode = "required"\ndevice = "{device}"\n'
        )
        agent = (sys.executable, "-m", "coord.agent.main", "--config", str(config))
        process = await spawn(
            *(sys.executable, "-c", WITH_A_FAKE_DEVICE, *agent, "--", "sleep", "1000"),
            log=tmp_path / "log",
            endpoints=world.endpoints,
        )
        kept = world.watch("a", tmp_path, process)
        state = await kept.until(role="primary")
        await until(lambda: len(device.read_bytes()) > 20)  # Longer than one lease.

        os.kill(state["guardian"], signal.SIGSTOP)
        fed = len(device.read_bytes())
        await until(lambda: b"V" in device.read_bytes()[fed:])
        assert not lives(state["pid"]), "it is disarmed only when the program is dead"
        await until(lambda: "missed its deadline" in kept.log())
        process.terminate()
        await process.wait()
        assert device.read_bytes().endswith(b"V")


async def test_a_required_device_that_is_not_there_keeps_the_program_from_starting(
    stage: Any,
) -> None:
    async with stage() as world:
        missing = '[watchdog]\nmode = "required"\ndevice = "/no/such/device"\n'
        kept = await world.agent("a", missing)
        assert await kept.process.wait() == 2
        assert "a watchdog is required, but /no/such/device is not there" in kept.log()
        assert not world.book.exists()


def test_a_new_agent_does_not_disarm_it(device):
    dog = Watchdog(str(device))
    dog.feed(fuse(3000), MARGIN_MS, armed=True)
    dog.reconfigured(str(device), required=False).feed(fuse(500), MARGIN_MS, armed=True)
    assert device.read_bytes() == b"\0"
