"""The disks that scripts/chaos gives its nodes: real files, until the power goes."""

import subprocess
import sys
from pathlib import Path

import pytest

from tools.chaos.namespaces import build_namespace_prefix

ROOT = Path(__file__).parent.parent.parent
WRITER = """
import os, signal, sys
from coord.system import SystemDisk

disk = SystemDisk(sys.argv[1])
disk.lock()
disk.append("new", b"durable")
disk.sync("new")
disk.rename("new", "log")
disk.sync_names()
disk.append("log", b", and what nobody was told of")
assert disk.read("log").endswith(b"told of") and disk.size("log") == 36
os.kill(os.getpid(), signal.SIGKILL)
"""
POWER_LOSS = """
import subprocess, sys
from pathlib import Path
from tools.chaos.fuse_disk import Drive

class Unlucky:
    def fraction(self):
        return 0.0

try:
    drive = Drive(Path(sys.argv[1]), 1 << 20)
except OSError as error:
    sys.exit(f"no drive: {error}")
subprocess.run([sys.executable, "-c", sys.argv[2], sys.argv[1]])
print(drive.disk.read("log").decode())
drive.lose_power(Unlucky())
print(drive.disk.read("log").decode())
"""


def test_a_killed_program_loses_nothing_and_a_power_loss_takes_what_was_not_synced(
    tmp_path: Path,
) -> None:
    try:
        apart = build_namespace_prefix()
    except OSError as error:
        pytest.skip(f"cannot create namespaces: {error}")
    done = subprocess.run(
        [*apart, sys.executable, "-c", POWER_LOSS, str(tmp_path), WRITER],
        cwd=ROOT,
        capture_output=True,
        text=True,
    )
    if done.stderr.startswith("no drive"):
        pytest.skip(done.stderr)
    assert done.stdout.splitlines() == ["durable, and what nobody was told of", "durable"], done
