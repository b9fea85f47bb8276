"""When a lost lease is blamed on the process itself. The lease is 3 s, with a margin of 2 s."""

import logging

import pytest

from coord.api.v1 import member_pb2
from coord.client.interruptions import stalls
from coord.client.interruptions.stalls import DEGRADED_MS, WARN_EVERY_MS, StallMonitor
from coord.client.records import HEALTH
from coord.client.runtime import lateness
from coord.client.runtime.timers import lateness_meter
from tests.support.client.trackers import primary
from tests.support.clocks import SharedClock


class Process(SharedClock):
    """Plays the poll of one event loop."""

    def __init__(self):
        super().__init__()
        self.suspended_ms = self.cpu_s = self.loop_cpu_s = 0
        self.outage = False
        self.meter = lateness_meter(self)
        self.monitor = self.add_member()

    def add_member(self):
        options = {"nodes_failing": lambda: self.outage, "under_agent": False}
        return StallMonitor("g", "a", primary(), self, **options)

    def member_ms(self):
        return int(self.ms) + self.suspended_ms

    def run(self, *delays_ms, cpu=0, loop_cpu=0):
        for delay_ms in delays_ms:
            self.meter.expect(0.1)
            self.ms += 100 + delay_ms
            self.cpu_s += cpu * (100 + delay_ms) / 1000
            self.loop_cpu_s += loop_cpu * (100 + delay_ms) / 1000
            self.meter.record()

    def lose_lease(self, ago_ms=0):
        return self.monitor.lease_ran_out(self.member_ms() - ago_ms)

    def health(self, owned=0, **report):
        beat = member_pb2.Beat(health=HEALTH["healthy"], **report)
        self.monitor.adjust_health(self.member_ms(), beat, owned=owned)
        return beat.health


@pytest.fixture
async def process(monkeypatch):
    process = Process()
    monkeypatch.setattr(lateness, "process_cpu_s", lambda: process.cpu_s)
    monkeypatch.setattr(lateness, "thread_cpu_s", lambda: process.loop_cpu_s)
    monkeypatch.setattr(stalls, "log", logging.getLogger("stalls"))  # Not through the queue.
    return process


@pytest.mark.parametrize(
    ("usage", "kind", "remedy"),
    [
        ({"cpu": 1}, "another thread held the GIL; 4000 ms of CPU", "worker process"),
        ({"cpu": 1, "loop_cpu": 1}, "code in the event loop was computing", "worker process"),
        ({}, "a blocking call in the event loop, or the process was stopped", "run_blocking"),
    ],
)
async def test_one_long_stall_is_named_even_in_an_outage(process, caplog, usage, kind, remedy):
    process.outage = True
    process.run(4000, **usage)
    assert f"stalled for 4000 ms ({kind}" in process.lose_lease(ago_ms=1500)
    assert all(part in caplog.text for part in (remedy, "group set g --lease 8s", "coord-agent"))


@pytest.mark.parametrize("delays_ms", [[4000], [300] * 10])
@pytest.mark.parametrize("usage", [{"cpu": 0.15}, {"cpu": 0.6}, {"cpu": 0.3, "loop_cpu": 0.3}])
async def test_a_shortage_of_cpu_is_not_blamed_on_the_program(process, caplog, delays_ms, usage):
    process.run(*delays_ms, **usage)
    assert "the host was short of CPU" in process.lose_lease()
    assert "Check the load of this host" in caplog.text
    assert "GIL" not in caplog.text


async def test_a_block_during_which_the_lease_was_renewed_needs_no_longer_lease(process, caplog):
    process.run(4000)
    process.monitor.renewed_by_thread()
    process.monitor.renewed()
    assert not caplog.text
    process.run(*[0] * 100, 11_000)
    process.lose_lease()
    assert "--lease 22s" in caplog.text
    process.monitor.renewed_by_thread()
    process.lose_lease()
    assert "--release-timeout 22s" in caplog.text


async def test_short_delays_add_up_unless_the_nodes_are_failing(process):
    process.run(*[300] * 10, cpu=1)
    assert "1500 ms in 5 delays of up to 300 ms (busy threads" in process.lose_lease()
    process.outage = True
    assert process.lose_lease() == ""


@pytest.mark.parametrize(
    ("delays_ms", "ago_ms"),
    [([0] * 30, 0), ([40] * 30, 0), ([1500, *[0] * 20], 0), ([*[0] * 30, 5000], 5000)],
    ids=["idle", "somewhat busy", "before the heartbeat was due", "after the lease ended"],
)
async def test_silent_nodes_are_not_blamed_on_the_process(process, caplog, delays_ms, ago_ms):
    process.run(*delays_ms)
    assert (process.lose_lease(ago_ms), caplog.text) == ("", "")


async def test_a_suspend_is_no_stall(process):
    process.meter.expect(0.1)
    process.suspended_ms += 60_000
    process.ms += 100
    assert process.lose_lease(ago_ms=57_000) == ""


async def test_a_stall_counts_before_the_poll_has_seen_it(process):
    process.meter.expect(0.1)
    process.ms += 4100
    assert "4000 ms so far" in process.monitor.describe_ongoing()[0]
    assert "stalled for 4000 ms" in process.lose_lease(ago_ms=1000)


async def test_the_members_of_a_loop_warn_of_near_misses_once_a_minute(process, caplog):
    members = [process.add_member() for _ in range(3)]
    for pause_ms, delay_ms, warnings in [
        (0, 900, 0),
        (5000, 1100, 1),
        (5000, 1100, 1),
        (WARN_EVERY_MS, 1100, 2),
    ]:
        process.ms += pause_ms
        process.run(delay_ms)
        for member in members:
            member.renewed()
        assert caplog.text.count("1100 ms (") == len(caplog.records) == warnings


async def test_a_repeated_loss_is_counted_and_lets_other_members_go_first(process):
    process.run(4000)
    assert "such losses" not in process.lose_lease()
    assert process.health() == HEALTH["healthy"]
    process.run(4000)
    assert process.lose_lease().endswith("; 2 such losses in 10 minutes")
    assert process.health() == HEALTH["degraded"]
    assert process.health(owned=1) == process.health(progress=5) == HEALTH["healthy"]
    process.ms += DEGRADED_MS
    assert process.health() == HEALTH["healthy"]
