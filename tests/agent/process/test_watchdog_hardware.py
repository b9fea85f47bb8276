"""The watchdog with the drivers of real hardware, simulated on a regular file."""

import errno
import fcntl
import os
import struct

import pytest

from coord.agent.process import watchdog, watchdog_driver
from coord.agent.process.deadline import KillDeadline
from coord.agent.process.watchdog import WatchdogDevice

LEASE_MS = 12_000
STEP_MS = 100


class Hardware:
    """Has a clock, and raises AssertionError if that passes the time of a reset."""

    def __init__(self, path):
        self.path = str(path)
        self.now_ms = 0
        self.fed_ms = None
        self.timeout_s, self.pretimeout_s = 30, 0
        self.shortest_s, self.longest_s, self.unit_s = 1, 600, 1
        self.identity = b"test"
        self.nowayout, self.writes_back = False, True
        self.lacks = ()
        self.failing_writes = 0

    def ioctl(self, file, request, argument):
        name, (value,) = request & 0xFF, struct.unpack_from("i", argument)
        if name in self.lacks:
            raise OSError(errno.EOPNOTSUPP, "not supported")
        match name:
            case 0:
                return bytes(8) + self.identity.ljust(32, b"\0")
            case 4 if self.nowayout:
                raise OSError(errno.EBUSY, "busy")
            case 4:
                self.fed_ms = None
            case 6 if not self.shortest_s <= value <= self.longest_s:
                raise OSError(errno.EINVAL, "invalid")
            case 6:
                self.timeout_s, self.fed_ms = -(-value // self.unit_s) * self.unit_s, self.now_ms
                value = self.timeout_s if self.writes_back else value
            case 7:
                value = self.timeout_s
            case 8:
                self.pretimeout_s = value
            case 9:
                value = self.pretimeout_s
        return struct.pack("i", value)

    def write(self, data):
        if self.failing_writes:
            self.failing_writes -= 1
            raise OSError(errno.EIO, "no answer")
        self.fed_ms = None if data == b"V" and not self.nowayout else self.now_ms

    def tick(self):
        self.now_ms += STEP_MS
        if self.fed_ms is not None:
            assert self.now_ms < self.fed_ms + (self.timeout_s - self.pretimeout_s) * 1000, "reset"


SET_TIMEOUT, GET_TIMEOUT, SET_PRETIMEOUT = 6, 7, 8
KINDS = {
    "minimum": {"shortest_s": 3},
    "rounds": {"unit_s": 4},
    "rounds silently": {"unit_s": 4, "writes_back": False},
    "fixed": {"timeout_s": 5, "lacks": (SET_TIMEOUT,)},
    "fixed, and calls others invalid": {"timeout_s": 5, "longest_s": 0},
    "pretimeout": {"pretimeout_s": 10},
    "fixed pretimeout": {"pretimeout_s": 2, "lacks": (SET_PRETIMEOUT,)},
    "iTCO": {"shortest_s": 3, "identity": b"iTCO_wdt"},
    "nowayout": {"nowayout": True},
}


@pytest.fixture
def hardware(tmp_path, monkeypatch):
    (path := tmp_path / "watchdog").touch()
    device, write = Hardware(path), os.write

    def intercept(file, data):
        is_device = os.path.samestat(os.fstat(file), path.stat())
        return device.write(data) if is_device else write(file, data)

    monkeypatch.setattr(watchdog, "steady_ns", lambda: (device.now_ms * 1_000_000,) * 2)
    monkeypatch.setattr(watchdog, "log", lambda text, *_level: None)
    monkeypatch.setattr(fcntl, "ioctl", device.ioctl)
    monkeypatch.setattr(os, "write", intercept)
    return device


def deadline(end_ms, lease_ms=LEASE_MS):
    return KillDeadline(((end_ms - lease_ms // 10) * 1_000_000,) * 2, lease_ms // 10)


def serve(hardware, feeder, lease_ms=LEASE_MS):
    """Three leases as a healthy primary. Returns the end of the last."""
    for passed_ms in range(0, 3 * lease_ms, STEP_MS):
        end_ms = hardware.now_ms - passed_ms % (lease_ms // 3) + lease_ms
        assert not feeder.must_kill(deadline(end_ms, lease_ms))
        feeder.feed(deadline(end_ms, lease_ms))
        hardware.tick()
    return end_ms


def stand_by(hardware, feeder, duration_ms=60_000):
    for _ in range(0, duration_ms, STEP_MS):
        feeder.feed(None)
        assert hardware.fed_ms is None or feeder.timeout_ms()
        hardware.tick()


@pytest.mark.parametrize("kind", KINDS)
def test_a_program_that_cannot_be_killed_ends_by_a_reset_within_its_lease(hardware, kind):
    vars(hardware).update(KINDS[kind])
    feeder = WatchdogDevice(hardware.path, required=True)
    serve(hardware, feeder)
    stand_by(hardware, feeder)
    end_ms = serve(hardware, feeder)
    for hardware.now_ms in range(hardware.now_ms, end_ms, STEP_MS):  # noqa: B020
        feeder.feed(deadline(end_ms))
    assert hardware.fed_ms + hardware.timeout_s * (2000 if kind == "iTCO" else 1000) < end_ms


@pytest.mark.parametrize("kind", KINDS)
def test_a_program_that_loses_its_lease_is_killed_before_any_reset(hardware, kind):
    vars(hardware).update(KINDS[kind])
    feeder = WatchdogDevice(hardware.path, required=True)
    end_ms = serve(hardware, feeder)
    while hardware.now_ms < end_ms - LEASE_MS // 10 and not feeder.must_kill(deadline(end_ms)):
        feeder.feed(deadline(end_ms))
        hardware.tick()
    stand_by(hardware, feeder)


@pytest.mark.parametrize(
    "traits",
    [
        {"shortest_s": 30},
        {"unit_s": 60, "writes_back": False},
        {"lacks": (SET_TIMEOUT,)},
        {"lacks": (SET_TIMEOUT, GET_TIMEOUT)},
        {"failing_writes": 1000},
    ],
)
def test_a_required_device_that_cannot_protect_is_refused_and_disarmed(hardware, traits):
    vars(hardware).update(traits)
    with pytest.raises(SystemExit):
        WatchdogDevice(hardware.path, required=True).feed(deadline(LEASE_MS))
    assert hardware.fed_ms is None


@pytest.mark.parametrize("nowayout", [False, True])
def test_a_lease_that_becomes_too_short_suspends_it_without_a_reset(hardware, nowayout):
    hardware.shortest_s, hardware.nowayout = 3, nowayout
    feeder = WatchdogDevice(hardware.path)
    serve(hardware, feeder)
    serve(hardware, feeder, lease_ms=3000)
    serve(hardware, feeder)
    assert (hardware.timeout_s, hardware.fed_ms) == (3, hardware.now_ms - STEP_MS)


def test_a_failed_write_is_repeated(hardware):
    feeder = WatchdogDevice(hardware.path, required=True)
    serve(hardware, feeder)
    hardware.failing_writes = 2
    serve(hardware, feeder)


def test_with_nowayout_it_is_fed_after_it_is_turned_off_and_by_the_next_parent(
    hardware, tmp_path, monkeypatch
):
    hardware.nowayout = True
    feeder = WatchdogDevice(hardware.path)
    serve(hardware, feeder)
    stand_by(hardware, feeder.reconfigured("", required=False), 700_000)
    assert hardware.timeout_s >= 300, "it leaves time to restart the agent"

    (folder := tmp_path / "dev/char/0:0").mkdir(parents=True)
    (folder / "state").write_text("active\n")
    (folder / "nowayout").write_text("1\n")
    monkeypatch.setattr(watchdog_driver, "SYSFS", tmp_path)
    stand_by(hardware, WatchdogDevice().reconfigured(hardware.path, required=False), 700_000)
