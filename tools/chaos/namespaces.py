"""Run a command in private Linux namespaces."""

import os
import subprocess

UNSUPPORTED = 77
"""Exit status when this system cannot create namespaces or mount FUSE, so that nothing was tested.
It is Automake's status for a skipped test."""
APART = (
    *("setpriv", "--pdeathsig", "KILL"),
    *("unshare", "--mount", "--pid", "--net", "--ipc"),
    *("--fork", "--kill-child", "--mount-proc"),
)
"""Own hosts, mounts and processes. The kernel ends and removes them all when the first process is
gone, however that ended, and that one ends with this program."""
REAPER = ("sh", "-c", '"$@"; exit $?', "sh")
"""The first process in a namespace inherits all orphans. A server does not start beside the zombie
of its predecessor, so somebody has to bury them."""


def build_namespace_prefix() -> list[str]:
    """How to run a command in namespaces of its own. Raises OSError if that cannot be."""
    apart = [*APART, *(["--user", "--map-root-user"] if os.geteuid() else [])]
    probe = [*apart, "ip", "tuntap", "add", "dev", "probe", "mode", "tun"]
    done = subprocess.run(probe, capture_output=True, text=True)
    if done.returncode:
        raise OSError(done.stderr.strip() or f"{probe[0]} ended with {done.returncode}")
    return apart
