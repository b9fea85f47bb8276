"""The witness's registrations, stored on disk.

A restarted agent must keep its predecessor's registrations, because a session names its witness for
its whole lifetime. A pid is meaningful only together with the process's start time, within one boot
and one pid namespace. A file from anywhere else proves nothing: after a reboot it looks the same as
on a clone of a host that is still running.
"""

import json
import os
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any

from coord.agent.process import procfs
from coord.system.process import boot_id

FILE = "wards.json"
"""The file name and its "wards" key are part of the format. A ward is a monitored member."""


@dataclass(slots=True, kw_only=True)
class MonitoredMember:
    """A member whose exit is reported. The field names are JSON keys: do not rename them."""

    group: str
    member: str
    secret: str
    """In hex. The session names its digest, and presenting the secret ends the session."""
    holders: dict[int, int] = field(default_factory=dict)
    """The live processes that hold the session's authority: pid -> start time."""
    guarded: bool = False
    """The agent's own program. It may have forked, so only its guardian can confirm its exit."""
    ended: bool = False

    def has_exited(self) -> bool:
        """Whether the kernel confirms that every holder has exited."""
        alive = any(procfs.alive(*holder) is not False for holder in self.holders.items())
        return self.ended or not (alive or self.guarded)


def host_identity(directory: Path) -> dict[str, str]:
    """Identifies the boot, pid namespace and directory for which a file is valid. Raises
    OSError."""
    boot = boot_id()
    # Containers, and VMs restored from one memory snapshot, share a boot id.
    stat = directory.stat()
    origin = [os.uname().nodename, f"{stat.st_dev}:{stat.st_ino}"]
    with suppress(OSError):
        origin.append(Path("/etc/machine-id").read_text().strip())
    for kind in ("time", "cgroup"):  # They change the start times and cgroup paths that are seen.
        with suppress(OSError):
            origin.append(os.readlink(f"/proc/self/ns/{kind}"))
    return {"boot": boot, "namespace": os.readlink("/proc/self/ns/pid"), "origin": " ".join(origin)}


def trusted(stored: Mapping[str, Any], here: Mapping[str, str]) -> list[MonitoredMember]:
    """The stored members, if their processes can be checked in the environment `here`."""
    if any(stored.get(key) != value for key, value in here.items()):
        return []
    return [_member_from_json(dict(entry)) for entry in stored["wards"]]


def read(directory: Path) -> list[MonitoredMember]:
    """The previous agent's members, if it ran in this directory on this host since the last
    boot."""
    try:
        return trusted(json.loads((directory / FILE).read_text()), host_identity(directory))
    except (OSError, ValueError, KeyError, TypeError, AttributeError):
        return []  # Without registrations, leases expire normally: slower, but as safe.


def write(directory: Path, members: list[MonitoredMember]) -> None:
    """The file contains secrets, so only its owner may read it. Raises OSError.

    Unlike `write_atomically`, this does not wait for the disk: members wait for it when they
    register, and the file is not trusted after a reboot.
    """
    temporary = directory / f"{FILE}.new"
    temporary.unlink(missing_ok=True)
    descriptor = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
    with open(descriptor, "w") as file:
        json.dump(
            {**host_identity(directory), "wards": [asdict(member) for member in members]}, file
        )
    temporary.replace(directory / FILE)


def _member_from_json(fields: dict[str, Any]) -> MonitoredMember:
    holders = {int(pid): int(start_time) for pid, start_time in fields.pop("holders").items()}
    return MonitoredMember(**fields, holders=holders)
