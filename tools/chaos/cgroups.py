"""Control groups for hosts and shortages, below the groups that this process is in.

Unlike mounts and processes, they outlive the testbed's namespaces and have to be removed.
"""

import os
import time
import uuid
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

REMOVE_TIMEOUT_S = 5


def create(testbed: str, host: str) -> list[Path]:
    """Create a host's group in each hierarchy that permits it."""
    created = []
    for parent in _own_groups():
        with suppress(OSError):
            (parent / testbed / host).mkdir(parents=True)
            created.append(parent / testbed / host)
            if (controllers := parent / testbed / "cgroup.subtree_control").exists():
                controllers.write_text("+pids")
    return created


def process_limit(groups: Sequence[Path]) -> Path | None:
    """The file that limits the processes and threads of these groups, if there is one."""
    return next((limit for group in groups if (limit := group / "pids.max").exists()), None)


@contextmanager
def without_tasks(testbed: str, pids: Sequence[int]) -> Iterator[None]:
    """The processes can start no thread or process. RLIMIT_NPROC would not apply to root."""
    limit = process_limit(create(testbed, f"short-{uuid.uuid4().hex[:8]}"))
    assert limit is not None
    limit.write_text("0")
    for pid in filter(None, pids):  # To the kernel, 0 is the caller.
        with suppress(ProcessLookupError):
            limit.with_name("cgroup.procs").write_text(str(pid))
    try:
        yield
    finally:
        limit.write_text("max")


def remove(testbed: str) -> None:
    """Remove a testbed's groups. Its processes may still be exiting."""
    deadline = time.monotonic() + REMOVE_TIMEOUT_S
    for parent in _own_groups():
        while (parent / testbed).exists() and time.monotonic() < deadline:
            try:
                for directory, _, _ in os.walk(parent / testbed, topdown=False):
                    os.rmdir(directory)
            except OSError:
                time.sleep(0.05)


def _own_groups() -> list[Path]:
    """This process's groups in cgroup v2 and in the pids hierarchy of v1."""
    lines = Path("/proc/self/cgroup").read_text().splitlines()
    paths = dict(line.split(":", 2)[1:] for line in lines)
    groups = {}
    for line in Path("/proc/self/mounts").read_text().splitlines():
        _, mount, kind, options, *_ = line.split()
        if kind == "cgroup2" and "" in paths:
            groups[kind] = Path(mount + paths[""])
        elif kind == "cgroup" and "pids" in options.split(",") and "pids" in paths:
            groups[kind] = Path(mount + paths["pids"])
    return [group for group in groups.values() if group.is_dir()]
