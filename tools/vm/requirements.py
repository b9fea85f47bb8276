"""Checks that this host can run the test."""

import os
import platform
import shutil
import subprocess

from tools.vm.container import cgroup_root
from tools.vm.layout import PREVIOUS_RELEASE, ROOT

SYSTEM_PYTHON = "/usr/bin/python3"
PACKAGES = {
    "debootstrap": "debootstrap",
    "mke2fs": "e2fsprogs",
    "ip": "iproute2",
    "unshare": "util-linux",
    "curl": "curl",
    "git": "git",
    "openssl": "openssl",
    "ssh": "openssh-client",
    "sshd": "openssh-server",
    "psql": "postgresql-client",
    SYSTEM_PYTHON: "python3",
}


def find_problems(*, containers: bool) -> list[str]:
    """Returns what is missing, each with its remedy."""
    if platform.system() != "Linux" or platform.machine() != "x86_64" or not debian_release():
        return ["needs Debian on x86-64, because the host builds the guests' image and wheels"]
    if os.geteuid():
        return ["must be run as root, for debootstrap and the network namespace"]
    if containers and not (cgroup_root() and os.path.exists("/dev/loop-control")):
        return ["needs cgroup v2 and loop devices: run it outside of a container"]
    needed = PACKAGES | (
        {"mariadb": "mariadb-client"} if containers else {"qemu-system-x86_64": "qemu-system-x86"}
    )
    if missing := [package for name, package in needed.items() if not shutil.which(name)]:
        return [f"needs: apt-get install --no-install-recommends {' '.join(missing)}"]
    lookup = ("git", "-C", ROOT, "cat-file", "-e", PREVIOUS_RELEASE)
    if subprocess.run(lookup, capture_output=True).returncode:
        return [f"needs a full clone with the commit {PREVIOUS_RELEASE}: git fetch --unshallow"]
    return []


def debian_release() -> str:
    """The host's release, such as "bookworm". Empty if it does not run Debian."""
    system = platform.freedesktop_os_release()
    return system.get("VERSION_CODENAME", "") if system["ID"] == "debian" else ""
