"""The FUSE disk of scripts/chaos keeps unsynced writes until a power loss."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.requirements import unavailable
from tools.chaos.namespaces import build_namespace_prefix

pytestmark = pytest.mark.slow

ROOT = Path(__file__).parents[2]
WRITER = """
import os, signal, sys
from coord.system import SystemDisk

disk = SystemDisk(sys.argv[1])
disk.lock()
disk.append("new", b"durable")
disk.sync("new")
disk.rename("new", "log")
disk.sync_names()
disk.append("log", b", then unsynced")
assert disk.read("log").endswith(b"unsynced") and disk.size("log") == 22
os.kill(os.getpid(), signal.SIGKILL)
"""
POWER_LOSS = """
import subprocess, sys
from pathlib import Path
from tools.chaos.fuse_disk import FuseDisk

class LoseEverything:
    def fraction(self):
        return 0.0

try:
    disk = FuseDisk(Path(sys.argv[1]), 1 << 20)
except OSError as error:
    sys.exit(f"cannot mount FUSE: {error}")
subprocess.run([sys.executable, "-c", sys.argv[2], sys.argv[1]])
print(disk.memory.read("log").decode())
disk.lose_power(LoseEverything())
print(disk.memory.read("log").decode())
"""


def test_unsynced_writes_survive_a_kill_but_not_a_power_loss(
    tmp_path: Path,
) -> None:
    try:
        prefix = build_namespace_prefix()
    except OSError as error:
        unavailable(f"cannot create namespaces: {error}")
    done = subprocess.run(
        [*prefix, sys.executable, "-c", POWER_LOSS, str(tmp_path), WRITER],
        cwd=ROOT,
        capture_output=True,
        text=True,
    )
    if done.stderr.startswith("cannot mount FUSE"):
        unavailable(done.stderr)
    assert done.stdout.splitlines() == ["durable, then unsynced", "durable"], done
