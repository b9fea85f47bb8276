"""Run a command in private Linux namespaces."""

import os
import subprocess

UNSUPPORTED = 3
"""Exit status when this system cannot create namespaces or mount FUSE, so that nothing was tested.
Other runs without a result share it; the message distinguishes them."""
UNSHARE = (
    *("setpriv", "--pdeathsig", "KILL"),
    *("unshare", "--mount", "--pid", "--net", "--ipc"),
    *("--fork", "--kill-child", "--mount-proc"),
)
"""Private network, mount, PID and IPC namespaces. The kernel removes them, with all their
processes, when their first process exits, and that process is killed when its parent exits."""
REAPER = ("sh", "-c", '"$@"; exit $?', "sh")
"""A prefix that reaps orphans, which the first process in a PID namespace inherits. A database
server does not start while its predecessor is still a zombie."""


def build_namespace_prefix() -> list[str]:
    """Return the command prefix that creates namespaces. Raises OSError if that is not possible."""
    prefix = [*UNSHARE, *(["--user", "--map-root-user"] if os.geteuid() else [])]
    probe = [*prefix, "ip", "tuntap", "add", "dev", "probe", "mode", "tun"]
    done = subprocess.run(probe, capture_output=True, text=True)
    if done.returncode:
        raise OSError(done.stderr.strip() or f"{probe[0]} exited with {done.returncode}")
    return prefix
