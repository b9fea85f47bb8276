"""Blocks that lose their nodes: which keep their lock, and which end their process."""

import re
import signal
import time
from contextlib import contextmanager

import pytest

import coord.testing
from coord.errors import InvalidArgument, LockTimeout
from tests.support.client.programs import Programs

pytestmark = pytest.mark.slow

HOLDER = """
import os, sys, time, coord.sync

with coord.sync.lock("jobs", create=True, lease_ms=int(sys.argv[1])) as grant:
    while not os.path.exists("finish") and ("checks" not in sys.argv or grant.is_held()):
        print(f"step {time.monotonic()} stop={grant.stop.is_set()} held={grant.is_held()}")
        time.sleep(0.02)
print("left")
"""


@pytest.fixture
def cluster(monkeypatch):
    with coord.testing.Cluster(nodes=1, groups=[]) as cluster:
        monkeypatch.setenv("COORD_ENDPOINTS", ",".join(cluster.endpoints))
        yield cluster


@pytest.fixture
def programs(cluster, tmp_path):
    with Programs(tmp_path, cluster.endpoints) as programs:
        yield programs


def hold(programs, lease_ms, *more):
    holder = programs.script(HOLDER, str(lease_ms), *more)
    holder.expect("step")
    return holder


@contextmanager
def frozen(process):
    process.send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        process.send_signal(signal.SIGCONT)


def node(cluster):
    return cluster._local.nodes["n1"].process


def steps(holder):
    return [float(at) for at in re.findall(r"^step (\S+) ", holder.output(), re.M)]


def test_a_block_that_ignores_the_stop_ends_before_its_lease(cluster, programs):
    holder = hold(programs, 6000)
    with frozen(node(cluster)):
        frozen_s = time.monotonic()
        assert "did not stop, and the lease is ending" in holder.finish(70)
    assert "stop=True held=False" in holder.output()
    assert steps(holder)[-1] < frozen_s + 6


def test_a_block_that_asks_whether_it_holds_the_lock_survives(cluster, programs):
    holder = hold(programs, 6000, "checks")
    with frozen(node(cluster)):
        assert "LockLost" in holder.finish(1)


def test_a_block_keeps_its_lock_and_process_if_the_lease_is_renewed_in_time(cluster, programs):
    holder = hold(programs, 12_000)
    with frozen(node(cluster)):
        holder.expect("stop=True")
    holder.expect("stop=True held=True", 200)  # That is beyond the old deadline.
    with pytest.raises(LockTimeout), coord.sync.lock("jobs", create=True, timeout_ms=0):
        pass
    (programs.folder / "finish").touch()
    assert "left" in holder.finish()


@pytest.mark.parametrize("checks", [False, True])
def test_after_a_pause_beyond_the_lease_a_block_gets_one_margin(programs, checks):
    holder = hold(programs, 6000, *["checks"] * checks)
    with frozen(holder.process), coord.sync.lock("jobs", create=True):
        resumed_s = time.monotonic()
    output = holder.finish(1 if checks else 70)
    assert ("LockLost" in output) == checks
    assert checks or 1 < steps(holder)[-1] - resumed_s < 3


@pytest.mark.parametrize(
    ("timing", "asked_ms", "lease_ms"),
    [
        ("", None, 15_000),
        ("", 2000, 2000),
        ('lease_default = "20s"', None, 20_000),
        ('lease_max = "8s"', None, 8000),
    ],
)
def test_the_lease_of_a_temporary_lock(timing, asked_ms, lease_ms):
    with coord.testing.Cluster(nodes=1, groups=["plain"], settings=f"[timing]\n{timing}") as nodes:
        options = {"endpoints": nodes.endpoints, "create": True, "lease_ms": asked_ms}
        with coord.sync.lock("jobs", **options) as grant:
            assert grant._use._member.lease_ms == lease_ms
        with coord.sync.lock("plain", **options) as grant:
            assert grant._use._member.lease_ms == (20_000 if "default" in timing else 3000)


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"lease_ms": 5000}, "lease_ms needs create=True"),
        ({"lease_ms": 15, "create": True}, "lease_ms must be from 200"),
        ({"lease_ms": "15s", "create": True}, "lease_ms must be from 200"),
    ],
)
def test_a_bad_lease_is_refused(options, message):
    with pytest.raises(InvalidArgument, match=message):
        coord.sync.lock("jobs", **options)
