"""The time that a host takes to compare and replace all files of a service.

The host is a mount namespace of this machine, in place of an ssh login. Its folders are in memory,
because disks differ more than tenfold in how long they take to replace a file.
"""

import os
import time
from contextlib import closing
from pathlib import Path
from unittest.mock import patch

from coord.deployment.model import Host
from coord.deployment.remote.ssh import SshConnection
from coord.deployment.remote.survey import ask

FILES_PER_FOLDER, FILE_BYTES = 20, 2_000
SSH = """#!/bin/sh
for command; do :; done
exec unshare --mount --map-root-user sh -ec '
  for folder in /run /opt /var/lib /var/tmp; do mount -t tmpfs none $folder; done
  mkdir -p /run/systemd/system
  exec sh -c "$0"' "$command"
"""


def measure(folder: Path, files: int) -> float:
    (folder / "ssh").write_text(SSH)
    (folder / "ssh").chmod(0o755)
    paths = [f"/var/lib/service/{n // FILES_PER_FOLDER}/{n}.py" for n in range(files)]
    with (
        patch.dict(os.environ, PATH=f"{folder}:{os.environ['PATH']}"),
        closing(SshConnection(Host("n1", "n1.invalid", ()), None)) as connection,
    ):
        for _ in ("the first deployment", "an update"):
            started_s = time.monotonic()
            ask(connection, (("file", path) for path in paths))
            connection.call(
                "place",
                *(word for path in paths for word in (path, "640", "root")),
                payload={str(number): bytes(FILE_BYTES) for number in range(files)},
            )
    return (time.monotonic() - started_s) * 1000
