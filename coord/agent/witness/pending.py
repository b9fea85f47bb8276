"""Keeps the exit reports that no node has accepted yet, one file each.

In failsafe mode a group may wait for such a report long after the session has expired. An exit
that the kernel has confirmed stays true, so unlike a registration it holds after a reboot, and on a
copy of the disk. These functions block.
"""

import hashlib
import json
import logging
from contextlib import suppress
from pathlib import Path

from coord.agent.witness.registry import MonitoredMember
from coord.client.registration import replace_file

log = logging.getLogger("coord.agent.reports")

DIRECTORY = "exits"
PENDING_MAX = 256
"""The oldest are kept: a process that started during an outage had no session."""


def keep(state: Path, member: MonitoredMember) -> bool:
    """Returns whether the report is on disk."""
    path = _path(state, member)
    fields = {"group": member.group, "member": member.member, "secret": member.secret}
    try:
        path.parent.mkdir(mode=0o700, exist_ok=True)
        if not path.exists() and len(list(path.parent.glob("*.json"))) < PENDING_MAX:
            replace_file(path, json.dumps(fields))
        return path.exists()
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
    name = hashlib.sha256(member.secret.encode()).hexdigest()[:32]
    return state / DIRECTORY / f"{name}.json"
