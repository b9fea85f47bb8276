"""The journal and snapshots on a real file system that has no space or no inodes left."""

import os
import subprocess
import sys

import pytest

pytestmark = [pytest.mark.slow, pytest.mark.needs("namespaces")]

SETUP = """
import contextlib, errno, os, sys
from coord.engine.storage import journal as module
from coord.engine.storage.snapshot import SnapshotStore, StoredSnapshot
from coord.errors import StorageError
from coord.system import SystemDisk

os.chdir(sys.argv[1])
disk = SystemDisk("data")
disk.keep_reserve()
journal = module.Journal(disk)
journal.open()

def fill():
    with contextlib.suppress(OSError), open("other", "ab", buffering=0) as file:
        while True:
            file.write(bytes(1 << 20))

def write(count, before_each=lambda: None):
    for _ in range(count):
        before_each()
        journal.add(bytes(5000), len(journal) + 1, 1)
        journal.sync()

def save(size):
    try:
        SnapshotStore(disk).save(StoredSnapshot(1, 1, 0, 0, b"", bytes(size)))
    except StorageError:
        return False
    return True

def stored():
    again = module.Journal(disk)
    again.load()
    assert not again.loss
    return len(again)
"""


def run(tmp_path, script):
    user = ["--user", "--map-root-user"] if os.geteuid() else []
    mount = 'mount -t tmpfs -o size=100m,nr_inodes=50 none "$0" && exec "$@" "$0"'
    command = ["unshare", *user, "--mount", "sh", "-c", mount, tmp_path, sys.executable, "-c"]
    done = subprocess.run([*command, SETUP + script], capture_output=True, text=True, timeout=60)
    assert done.returncode == 0, done.stderr
    return done.stdout.split()


def test_the_reserve_serves_the_journal_although_another_program_takes_all_space(tmp_path):
    script = "write(100, fill); print(disk.free_bytes() < 1 << 20, stored())"
    assert run(tmp_path, script) == ["True", "100"]


def test_a_snapshot_that_does_not_fit_leaves_its_space_to_the_journal(tmp_path):
    script = """
before = disk.free_bytes()
print(save(101 << 20), disk.free_bytes() >= before)
fill()
print(save(9 << 20), save(1 << 20))
write(100)
print(stored())
"""
    assert run(tmp_path, script) == ["False", "True", "False", "True", "100"]


def test_the_reserve_is_taken_again_once_there_is_space(tmp_path):
    script = """
before = disk.free_bytes()
fill()
print(save(2 << 20))
os.remove("other")
disk.remove("snapshot")
write(1)
print(disk.free_bytes() <= before)
"""
    assert run(tmp_path, script) == ["True", "True"]


def test_without_inodes_the_journal_stays_in_its_last_file(tmp_path):
    script = """
module.SEGMENT_BYTES = 10_000
for number in range(disk.free_inodes()):
    open(f"other{number}", "w").close()
write(10)
before = disk.free_bytes()
print(save(1), stored(), disk.free_bytes() <= before)
"""
    assert run(tmp_path, script) == ["False", "10", "True"]


def test_the_reserve_serves_a_file_system_that_needs_space_to_create_a_file(tmp_path):
    script = """
def open_as_xfs(path, flags, mode, open_file=os.open):
    if not os.path.exists(path) and disk.free_bytes() < 300_000:
        raise OSError(errno.ENOSPC, "No space left on device")
    return open_file(path, flags, mode)

os.open, module.SEGMENT_BYTES = open_as_xfs, 10_000
write(10, fill)
fill()
print(save(1), stored())
"""
    assert run(tmp_path, script) == ["True", "10"]
