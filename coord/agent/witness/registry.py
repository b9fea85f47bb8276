"""Who is watched by the witness on this host, as kept on disk.

An agent that comes back must go on where the last one was: the members have named their witness for
as long as their sessions live. A pid means something only together with its process's birth, on one
boot of the machine, and in one pid namespace. A file from anywhere else proves nothing: after a
reboot it looks the same as on a clone of a host that is still running.
"""

import json
import os
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any

from coord.agent.process import procfs

FILE = "wards.json"


@dataclass(slots=True, kw_only=True)
class MonitoredMember:
    """A member whose death shall be told."""

    group: str
    member: str
    secret: str
    """In hex; its digest is what the member named. Whoever knows it can end the session."""
    holders: dict[int, int] = field(default_factory=dict)
    """Processes with the session's authority, that have not ended yet: pid -> birth."""
    guarded: bool = False
    """The program of an agent: it has ended when its guardian says so, for it may have forked."""
    ended: bool = False

    def over(self) -> bool:
        """Whether, as the kernel says, every holder has ended."""
        alive = any(procfs.alive(*holder) is not False for holder in self.holders.items())
        return self.ended or not (alive or self.guarded)


def place(folder: Path) -> dict[str, str]:
    """Where a file in this folder is valid. Raises OSError."""
    boot = Path("/proc/sys/kernel/random/boot_id").read_text().strip()
    # Containers, and VMs restored from one memory snapshot, share a boot id.
    stat = folder.stat()
    origin = [os.uname().nodename, f"{stat.st_dev}:{stat.st_ino}"]
    with suppress(OSError):
        origin.append(Path("/etc/machine-id").read_text().strip())
    for kind in ("time", "cgroup"):  # They change the start times and cgroup paths that are seen.
        with suppress(OSError):
            origin.append(os.readlink(f"/proc/self/ns/{kind}"))
    return {"boot": boot, "namespace": os.readlink("/proc/self/ns/pid"), "origin": " ".join(origin)}


def trusted(
    stored: Mapping[str, Any], here: Mapping[str, str], alive: Callable[[int, int], bool | None]
) -> list[MonitoredMember]:
    """The wards of a file whose processes can be judged `here`."""
    if (stored["boot"], stored["namespace"]) != (here["boot"], here["namespace"]):
        return []
    wards = [_ward(dict(one)) for one in stored["wards"]]
    if "origin" in stored:
        return wards if stored["origin"] == here["origin"] else []
    # An older agent's file. Only a process that runs here shows that a ward belongs here.
    return [ward for ward in wards if any(alive(*holder) for holder in ward.holders.items())]


def read(folder: Path) -> list[MonitoredMember]:
    """The last agent's wards, if it ran in this folder, on this host, since the last boot."""
    try:
        return trusted(json.loads((folder / FILE).read_text()), place(folder), procfs.alive)
    except (OSError, ValueError, KeyError, TypeError, AttributeError):
        return []  # Without them, leases run their full length: slower, and as safe.


def write(folder: Path, wards: list[MonitoredMember]) -> None:
    """Readable by the owner only: it has their secrets. Raises OSError."""
    fresh = folder / f"{FILE}.new"
    fresh.unlink(missing_ok=True)
    descriptor = os.open(fresh, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
    with open(descriptor, "w") as file:
        json.dump({**place(folder), "wards": [asdict(ward) for ward in wards]}, file)
    fresh.replace(folder / FILE)


def _ward(kept: dict[str, Any]) -> MonitoredMember:
    holders = {int(pid): int(birth) for pid, birth in kept.pop("holders").items()}
    return MonitoredMember(**kept, holders=holders)
