"""Keeps the exit reports that no node has accepted yet, one file each.

In failsafe mode a group may wait for such a report long after the session has expired. An exit
that the kernel has confirmed stays true, so unlike a registration it holds after a reboot, and on a
copy of the disk. These functions block.
"""

import hashlib
import json
import logging
import threading
from contextlib import suppress
from pathlib import Path

from coord.agent.witness.registry import MonitoredMember
from coord.system.files import write_atomically

log = logging.getLogger("coord.agent.reports")

DIRECTORY = "exits"
PENDING_MAX = 256
"""The oldest are kept: a process that started during an outage had no session."""
PER_MEMBER_MAX = 4
"""A member that keeps crashing must leave room for the others."""

_keeping = threading.Lock()


def keep(state: Path, member: MonitoredMember) -> bool:
    """Returns whether the report is on disk."""
    path = _path(state, member)
    fields = {"group": member.group, "member": member.member, "secret": member.secret}
    try:
        path.parent.mkdir(mode=0o700, exist_ok=True)
        with _keeping:
            names = [file.name for file in path.parent.glob("*.json")]
            if path.name in names:
                return True
            prefix = _prefix(member)
            own = sum(name.startswith(prefix) for name in names)
            if own >= PER_MEMBER_MAX or len(names) >= PENDING_MAX:
                return False
            write_atomically(path, json.dumps(fields).encode())
        return True
    except OSError as error:
        log.warning("cannot keep the exit report for %s/%s: %s", member.group, member.member, error)
        return False


def discard(state: Path, member: MonitoredMember) -> None:
    with suppress(OSError):  # It is only sent again.
        _path(state, member).unlink()


def read(state: Path) -> list[MonitoredMember]:
    members = []
    for path in sorted((state / DIRECTORY).glob("*.json")):
        try:
            member = MonitoredMember(**json.loads(path.read_text()))
            bytes.fromhex(member.secret)
        except (OSError, ValueError, TypeError) as error:
            log.warning("%s is ignored: %r", path, error)
        else:
            members.append(member)
    return members


def _path(state: Path, member: MonitoredMember) -> Path:
    return state / DIRECTORY / f"{_prefix(member)}-{_digest(member.secret)}.json"


def _prefix(member: MonitoredMember) -> str:
    return _digest(json.dumps([member.group, member.member]))


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:32]
