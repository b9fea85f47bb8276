"""Find the newest etcd on this machine, and fetch Debian's if that is too old to compare with."""

import os
import re
import shutil
import subprocess
from contextlib import suppress
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory

from coord.errors import Unavailable
from tools.bench.programs import UNPACKED, unpack
from tools.bench.report import print_progress

OLDEST = (3, 5)
SUITE = "trixie"
"""The first Debian release with that version. Its etcd runs on older releases too."""
KEYRING = "/usr/share/keyrings/debian-archive-keyring.gpg"


@cache
def read_version(program: str) -> tuple[int, ...]:
    """Return () if the program is not a working etcd."""
    with suppress(OSError):
        output = subprocess.run((program, "--version"), capture_output=True, text=True).stdout
        if found := re.search(r"etcd Version: (\d+)\.(\d+)\.(\d+)", output):
            return tuple(map(int, found.groups()))
    return ()


def find_newest() -> str:
    """Return the path of the newest etcd, or "etcd" if there is none. ETCD_BIN overrides it."""
    if folder := os.environ.get("ETCD_BIN"):
        if not read_version(program := str(Path(folder, "etcd").absolute())):
            raise Unavailable(f"{program} does not run: set ETCD_BIN to the directory of etcd")
        return program
    places = ("etcd", UNPACKED / "usr/bin/etcd", UNPACKED / SUITE / "usr/bin/etcd")
    return max(
        filter(None, (shutil.which(str(one)) for one in places)), key=read_version, default="etcd"
    )


def is_outdated() -> bool:
    return read_version(find_newest()) < OLDEST


def upgrade() -> None:
    """Unpack etcd from a newer Debian release if needed. Warn if it is still too old."""
    if is_outdated() and "ETCD_BIN" not in os.environ and shutil.which("apt-get"):
        try:
            _unpack_from_suite()
        except (Unavailable, subprocess.CalledProcessError) as error:
            print_progress(f"cannot get etcd from Debian {SUITE}: {error}")
    if is_outdated():
        print_progress(
            "WARNING: etcd is older than 3.5, so the comparison is outdated. "
            "Set ETCD_BIN to the directory of a newer one."
        )


def _unpack_from_suite() -> None:
    """Use the system's Debian mirror with temporary package lists, which leaves apt as it is."""
    query = ("apt-get", "indextargets", "--format", "$(REPO_URI)", "Label: Debian")
    mirrors = subprocess.run(query, capture_output=True, text=True, check=True).stdout.split()
    if not mirrors:
        raise Unavailable("apt knows no Debian mirror")
    with TemporaryDirectory() as folder:
        os.chmod(folder, 0o755)  # apt downloads as another user.
        Path(folder, "lists/partial").mkdir(parents=True)
        source = f"deb [signed-by={KEYRING}] {mirrors[0]} {SUITE} main\n"
        Path(folder, "sources.list").write_text(source)
        options = (
            f"-oDir::Etc::SourceList={folder}/sources.list",
            "-oDir::Etc::SourceParts=-",
            f"-oDir::State::Lists={folder}/lists",
            f"-oDir::Cache={folder}",
            "-oAcquire::Languages=none",
        )
        subprocess.run(("apt-get", "-qq", *options, "update"), check=True, stdout=2)
        unpack([f"etcd-server/{SUITE}"], UNPACKED / SUITE, options)
