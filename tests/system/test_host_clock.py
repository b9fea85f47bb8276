"""Measuring the pauses of a virtual machine, and choosing the clock that shows them."""

import os
import threading
from types import SimpleNamespace

import pytest

from coord.client.lease.ownership import Ownership
from coord.errors import InvalidArgument
from coord.system import host_clock, threads
from coord.system.host_clock import HostClock, PauseMeter, member_clock
from tests.support.client.trackers import primary
from tests.support.shortages import lose_thread, refuse_thread
from tools.polling import wait_for

MS = 1_000_000
PHASES_MS = range(0, 1000, 70)


class Guest:
    """A machine whose meter is read every 100 ms while it runs."""

    def __init__(self, phase_ms=0, resolution_ms=1000, settle_ms=3000):
        self.boot_ns, self.host_ns = 77 * MS, (1_800_000_000_000 + phase_ms) * MS
        self.resolution_ns, self.failing = resolution_ms * MS, False
        clock = self.clock = HostClock("rtc", self.resolution_ns, lambda: self.boot_ns)
        clock.refresh = lambda: clock.finish_reading(clock.begin_reading(), self.read_ns)
        self.meter = PauseMeter(clock)
        clock.refresh()
        self.run(settle_ms)

    def read_ns(self):
        if self.failing:
            raise OSError("the RTC does not answer")
        return self.host_ns - self.host_ns % self.resolution_ns

    def run(self, ms, host_rate=1):
        for _ in range(ms // 100):
            self.boot_ns += 100 * MS
            self.host_ns += int(100 * MS * host_rate)
            self.clock.refresh()
        return self.meter.lost_ms()

    def pause(self, ms):
        self.host_ns += ms * MS


@pytest.mark.parametrize("settle_ms", [0, 3000], ids=["just started", "settled"])
@pytest.mark.parametrize("pause_ms", [2500, 22_340, 3_600_000])
def test_the_first_reading_counts_at_least_the_whole_pause(pause_ms, settle_ms):
    for phase_ms in PHASES_MS:
        guest = Guest(phase_ms, settle_ms=settle_ms)
        guest.pause(pause_ms)
        lost_ms = guest.run(100)
        assert pause_ms <= lost_ms <= pause_ms + (1100 if settle_ms else 2000)
        assert guest.run(5000) == lost_ms


@pytest.mark.parametrize("pause_ms", [100, 300, 450, 700, 1200, 1590])
def test_a_short_pause_is_counted_by_the_next_tick_of_the_rtc(pause_ms):
    for phase_ms in PHASES_MS:
        guest = Guest(phase_ms)
        guest.pause(pause_ms)
        most_ms = pause_ms + (1100 if pause_ms > 500 else 0)
        assert pause_ms - 200 <= guest.run(1100) <= most_ms


def test_a_precise_clock_counts_a_pause_exactly():
    guest = Guest(resolution_ms=1)
    guest.pause(700)
    assert guest.run(100) in (700, 701)


def test_rounding_loses_nothing():
    assert {Guest(phase_ms).run(60_000) for phase_ms in PHASES_MS} == {0}


@pytest.mark.parametrize(("host_rate", "most_ms"), [(1.0005, 30), (0.9995, 0), (13 / 12, 5000)])
def test_drift_costs_no_more_than_itself(host_rate, most_ms):
    assert Guest().run(60_000, host_rate) <= most_ms


def test_an_rtc_that_is_set_back_costs_nothing_and_hides_no_later_pause():
    guest = Guest()
    guest.pause(-3_600_000)
    assert guest.run(100) == 0
    guest.pause(5000)
    assert 5000 <= guest.run(100) <= 7000


def test_a_pause_is_counted_when_the_clock_can_be_read_again():
    guest = Guest()
    guest.failing = True
    guest.pause(5000)
    assert guest.run(1000) == 0
    guest.failing = False
    assert guest.run(100) >= 5000


@pytest.mark.parametrize(("pause_ms", "left_ms"), [(600, 1950), (1000, 1950), (4000, 6000)])
def test_a_pause_that_the_lease_outlasts_costs_its_length_and_causes_a_renewal(pause_ms, left_ms):
    for phase_ms in PHASES_MS:
        guest, renewed = Guest(phase_ms), threading.Event()
        guest.meter.leases[lambda: left_ms] = renewed.set
        guest.pause(pause_ms)
        assert pause_ms - 200 <= guest.run(2000) <= pause_ms + 200
        assert renewed.is_set()


@pytest.mark.parametrize("left_ms", [0, 2900], ids=["no lease yet", "a shorter lease"])
def test_a_pause_counts_in_full_if_any_lease_of_the_process_may_have_ended(left_ms):
    for phase_ms in PHASES_MS:
        guest = Guest(phase_ms)
        guest.meter.leases = {lambda: 60_000: list, lambda: left_ms: list}
        guest.pause(3000)
        assert guest.run(100) >= 3000


def test_an_rtc_that_stands_still_is_reported_and_costs_little_when_it_catches_up():
    for phase_ms in PHASES_MS:
        guest = Guest(phase_ms)
        guest.run(10_000, host_rate=0)
        assert guest.clock.failure() == "it stands still"
        guest.pause(10_000)
        assert guest.run(3000) <= 300
        assert not guest.clock.failure()


@pytest.mark.parametrize(("hangs", "cause"), [(True, "takes more than"), (False, "not answer")])
def test_only_a_lasting_failure_is_reported(hangs, cause):
    guest = Guest()
    guest.failing = True
    if hangs:
        guest.clock.refresh = guest.clock.begin_reading
    guest.run(2000)
    assert not guest.clock.failure()
    guest.run(2000)
    assert cause in guest.clock.failure()


def test_with_a_slow_clock_a_grant_waits_until_a_pause_would_have_shown():
    tracker = primary(term=7)
    tracker.roles(100, tracker.session, 1000, {0: 7, 1: 8}, clock_lag_ms=160)
    assert (tracker.is_primary(1, 100), tracker.wake_at()) == (False, 260)
    tracker.tick(260)
    assert tracker.is_primary(1, 260)


def test_a_grant_that_arrived_during_a_pause_is_not_started():
    guest = Guest()
    clock = SimpleNamespace(pauses=guest.meter, member_ms=guest.meter.lost_ms)
    assert Ownership(primary(term=7), clock).may_start(0, 7)
    guest.pause(5000)
    assert not Ownership(primary(term=7), clock).may_start(0, 7)


@pytest.fixture
def machine(tmp_path, monkeypatch):
    """A guest with an RTC, in a directory."""

    def forget():
        host_clock._member_clock.cache_clear()

    (tmp_path / "rtc").write_text("1800000000\n")
    (tmp_path / "cpu").write_text("processor\t: 0\nflags\t\t: fpu hypervisor\n")
    monkeypatch.setattr(host_clock, "RTC_FILE", str(tmp_path / "rtc"))
    monkeypatch.setattr(host_clock, "FIRST_READING_S", 60)
    monkeypatch.setattr(host_clock, "CPU_FILE", str(tmp_path / "cpu"))
    meters = []
    monkeypatch.setattr(
        host_clock, "PauseMeter", lambda clock: meters.append(PauseMeter(clock)) or meters[-1]
    )
    monkeypatch.delenv("COORD_HOST_CLOCK", raising=False)
    forget()
    yield tmp_path
    for meter in meters:
        if not meter.clock._closed:
            meter.clock.close()
    forget()


@pytest.mark.parametrize(
    ("cpu", "setting", "chosen"),
    [
        ("flags : fpu hypervisor", "", "rtc"),
        ("Features : fp asimd", "", "rtc"),
        ("flags : fpu", "", "physical"),
        ("flags : fpu", "rtc", "rtc"),
        ("flags : fpu hypervisor", "off", "off"),
    ],
)
def test_a_pause_advances_only_the_lease_clock_of_a_guest(machine, cpu, setting, chosen):
    (machine / "cpu").write_text(cpu)
    clock = member_clock(setting)
    assert clock.host_clock == chosen
    (machine / "rtc").write_text("1800003600\n")
    wait_for(lambda: (clock.member_ms() > 3_000_000) == (chosen == "rtc"))
    assert clock.node_ms() < 3_000_000


def test_the_lease_clock_is_read_while_the_device_hangs(machine, monkeypatch):
    clock, hangs, repaired = member_clock(), threading.Event(), threading.Event()
    caller = threading.get_ident()

    def hang(*_):
        assert threading.get_ident() != caller
        hangs.set()
        repaired.wait(60)
        return 1_800_003_600_000 * MS

    monkeypatch.setattr(clock.pauses.clock, "_read_file", hang)
    wait_for(lambda: clock.member_ms() and hangs.is_set())
    clock.pauses.clock.refresh()
    assert clock.member_ms() < 3_000_000
    repaired.set()
    wait_for(lambda: clock.member_ms() > 3_000_000)


def test_a_device_that_was_replaced_is_opened_again(machine):
    clock = member_clock()
    (machine / "rtc").write_text("")
    (machine / "rtc").unlink()
    (machine / "rtc").write_text("1800003600\n")
    wait_for(lambda: clock.member_ms() > 3_000_000)


@pytest.mark.parametrize("start", [refuse_thread, lose_thread])
def test_a_process_that_can_start_no_thread_still_notices_a_pause(machine, monkeypatch, start):
    monkeypatch.setattr(threads, "_thread", SimpleNamespace(start_new_thread=start))
    clock = member_clock()
    (machine / "rtc").write_text("1800003600\n")
    wait_for(lambda: clock.member_ms() > 3_000_000)


def test_a_guest_without_an_rtc_says_so(machine):
    (machine / "rtc").unlink()
    assert member_clock().host_clock == "none"
    with pytest.raises(InvalidArgument, match=r"cannot be read.*load its driver"):
        member_clock("rtc")


def test_the_argument_overrides_the_environment(machine, monkeypatch):
    monkeypatch.setenv("COORD_HOST_CLOCK", "off")
    assert [member_clock(setting).host_clock for setting in ("", "rtc")] == ["off", "rtc"]


@pytest.mark.parametrize("setting", ["RTC", "ptp0", "/dev/null", "/dev/no-such-ptp"])
def test_a_setting_that_names_no_clock_is_an_error(machine, setting):
    before = len(os.listdir("/proc/self/fd"))
    with pytest.raises(InvalidArgument, match='"off"'):
        member_clock(setting)
    assert len(os.listdir("/proc/self/fd")) <= before  # Earlier tests' may close meanwhile.


@pytest.mark.slow
def test_the_type_checker_keeps_the_two_kinds_of_time_apart(tmp_path):
    from mypy import api as mypy  # The extra `test` lacks it.

    right = ["own = own + 5", "print(own - own > 5, wait <= wait - 5)", "own = max(own, own)"]
    wrong = ["own = wait", "own = wait + 5", "print(own < wait)", "print(own - wait > 5)"]
    head = ["from coord.interfaces import MemberMs, NodeMs", "own, wait = MemberMs(1), NodeMs(1)"]
    program = "\n".join(head + wrong + right)
    report, *_ = mypy.run(
        ["--config-file=", f"--cache-dir={tmp_path}", "--follow-imports=silent", "-c", program]
    )
    lines = {int(line.split(":")[1]) for line in report.splitlines() if ": error:" in line}
    assert lines == {3, 4, 5, 6}, report
