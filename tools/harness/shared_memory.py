"""The System V segments of killed PostgreSQL servers.

Only the next server in the same data directory would remove such a segment. Linux allows 4,096 of
them, and then no PostgreSQL server on the host can start.
"""

import os
import subprocess
from contextlib import suppress
from pathlib import Path


def remove_segments(directory: Path) -> None:
    """Remove those of the data directories below `directory`, whose servers must have ended."""
    rows = map(str.split, Path("/proc/sysvipc/shm").read_text().splitlines())
    creators = {row[1]: row[4] for row in rows}
    for parent, _, _ in os.walk(directory):
        with suppress(OSError, IndexError):  # There is no PID file, or it is incomplete.
            lines = Path(parent, "postmaster.pid").read_text(errors="replace").splitlines()
            pid, segment = lines[0], lines[6].split()[1]
            if creators.get(segment) == pid:
                subprocess.run(["ipcrm", "--shmem-id", segment], capture_output=True)
