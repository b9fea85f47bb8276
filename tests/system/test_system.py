"""The real clock, random source and disk."""

import os
import stat
import subprocess
import sys
import threading
from pathlib import Path

import pytest

from coord.errors import StorageError
from coord.system import SystemClock, SystemDisk, SystemRandomSource
from coord.system.files import write_atomically
from coord.system.process import process_stat

MS = 1_000_000


class FakeClocks:
    """Fake CLOCK_BOOTTIME and CLOCK_MONOTONIC_RAW that a test advances separately."""

    def __init__(self) -> None:
        self.boot_ns = 1_000 * MS
        self.raw_ns = 5 * MS

    def pass_time(self, boot_ms: float, raw_ms: float) -> None:
        self.boot_ns += int(boot_ms * MS)
        self.raw_ns += int(raw_ms * MS)

    def clock(self) -> SystemClock:
        return SystemClock(lambda: self.boot_ns, lambda: self.raw_ns)


def test_a_suspend_advances_the_member_clock_but_not_the_node_clock() -> None:
    machine = FakeClocks()
    clock = machine.clock()
    machine.pass_time(boot_ms=100, raw_ms=100)
    assert (clock.node_ms(), clock.member_ms()) == (100, 100)
    machine.pass_time(boot_ms=60_000, raw_ms=0)
    assert (clock.node_ms(), clock.member_ms()) == (100, 60_100)


def test_accumulated_drift_does_not_hide_a_suspend() -> None:
    machine = FakeClocks()
    clock = machine.clock()
    for _ in range(1000):  # NTP slows the one clock down: by 500 ms in all.
        machine.pass_time(boot_ms=99.5, raw_ms=100)
        clock.node_ms()
        clock.member_ms()
    assert (clock.node_ms(), clock.member_ms()) == (99_500, 100_000)
    machine.pass_time(boot_ms=400, raw_ms=0)
    assert clock.member_ms() == 100_400


def test_jitter_of_frequent_readings_does_not_add_up() -> None:
    machine = FakeClocks()
    clock = machine.clock()
    for i in range(20_000):  # 200 ms, read every 10 us, the clocks 1 us apart in turns.
        machine.pass_time(boot_ms=0.011 if i % 2 else 0.009, raw_ms=0.009 if i % 2 else 0.011)
        clock.node_ms()
    assert clock.node_ms() >= 199


def test_the_real_clocks_never_step_back_in_any_thread() -> None:
    clock = SystemClock()
    went_back: list[tuple[int, int]] = []

    def read() -> None:
        last = 0
        for _ in range(5_000):
            now = clock.member_ms()
            if now < last:
                went_back.append((last, now))
            last = now

    threads = [threading.Thread(target=read) for _ in range(3)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert went_back == []
    assert clock.engine_s() <= clock.engine_s()
    assert clock.wall_ms() > 1_600_000_000_000


def test_tokens_differ_and_fractions_stay_below_one() -> None:
    rng = SystemRandomSource()
    assert len(rng.token(16)) == 16
    assert rng.token(16) != rng.token(16)
    assert all(0 <= rng.fraction() < 1 for _ in range(100))


def test_a_file_is_what_was_appended_truncated_and_renamed(tmp_path: Path) -> None:
    disk = SystemDisk(tmp_path / "made" / "as needed")
    disk.append("log", b"one ")
    disk.append("log", b"two ")
    disk.sync("log")
    disk.truncate("log", 4)
    disk.append("log", b"three")
    assert (disk.read("log"), disk.size("log")) == (b"one three", 9)
    disk.append("old", b"old")
    disk.rename("log", "old")
    disk.append("old", b"!")
    disk.sync_names()
    assert disk.names() == ["old"]
    assert disk.read("old") == b"one three!"
    disk.remove("old")
    assert disk.names() == []
    assert disk.free_bytes() > 0
    disk.close()


def test_syncing_a_file_that_is_not_there_is_an_error(tmp_path: Path) -> None:
    with pytest.raises(FileNotFoundError):
        SystemDisk(tmp_path).sync("nothing")


@pytest.mark.slow
def test_a_directory_in_use_names_the_process_that_has_it(tmp_path: Path) -> None:
    holder = subprocess.Popen(
        [
            sys.executable,
            "-c",
            "import sys; from coord.system import SystemDisk; disk = SystemDisk(sys.argv[1]);"
            "disk.lock(); print('locked', flush=True); sys.stdin.read()",
            str(tmp_path),
        ],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    )
    try:
        assert holder.stdout is not None
        assert holder.stdout.readline() == b"locked\n"
        disk = SystemDisk(tmp_path)
        with pytest.raises(StorageError, match=f"in use by process {holder.pid}"):
            disk.lock()
    finally:
        holder.kill()
        holder.communicate()
    disk.lock()  # A killed process holds nothing.
    disk.lock()
    other = SystemDisk(tmp_path)
    with pytest.raises(StorageError, match=f"in use by process {os.getpid()}"):
        other.lock()
    disk.close()
    other.lock()
    other.close()


def test_the_error_for_an_unusable_directory_gives_the_remedy(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("in the way")
    with pytest.raises(StorageError, match=r"cannot be opened.*storage\.dir"):
        SystemDisk(tmp_path / "file" / "data")


@pytest.mark.parametrize("shared", [False, True])
def test_an_atomic_write_syncs_the_file_and_then_its_new_name(tmp_path, monkeypatch, shared):
    path, synced = tmp_path / "file", []
    path.write_text("old")
    monkeypatch.setattr(
        os,
        "fsync",
        lambda fd: synced.append((stat.S_ISDIR(os.fstat(fd).st_mode), path.read_text())),
    )
    umask = os.umask(0o077)
    try:
        write_atomically(path, b"new", mode=0o640, shared_directory=shared)
    finally:
        os.umask(umask)
    assert synced == [(False, "old"), (True, "new")]
    assert (stat.S_IMODE(path.stat().st_mode), list(tmp_path.iterdir())) == (0o640, [path])


@pytest.mark.parametrize("shared", [False, True])
def test_a_file_named_like_the_temporary_one_survives_only_in_a_shared_directory(tmp_path, shared):
    other, leftover = tmp_path / "other", tmp_path / "file.new"
    other.write_text("other")
    leftover.symlink_to(other)
    write_atomically(tmp_path / "file", b"new", shared_directory=shared)
    assert (leftover.exists(), other.read_text()) == (shared, "other")


def test_a_failed_atomic_write_leaves_no_temporary_file(tmp_path):
    (tmp_path / "directory").mkdir()
    with pytest.raises(IsADirectoryError):
        write_atomically(tmp_path / "directory", b"new")
    assert os.listdir(tmp_path) == ["directory"]


@pytest.mark.needs("root")
def test_an_atomic_write_sets_the_owner(tmp_path):
    write_atomically(tmp_path / "file", b"", owner=(12, 34))
    found = (tmp_path / "file").stat()
    assert (found.st_uid, found.st_gid) == (12, 34)


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="needs /proc")
def test_a_program_name_cannot_shift_the_fields_of_a_process(tmp_path):
    (program := tmp_path / "a) Z 1 (b").symlink_to("/bin/sh")
    with subprocess.Popen([program], stdin=subprocess.PIPE) as child:
        found = process_stat(child.pid)
    assert (found.parent, found.threads) == (os.getpid(), 1)
    assert found.start_time >= process_stat().start_time > 0
    with pytest.raises(FileNotFoundError):
        process_stat(child.pid)
