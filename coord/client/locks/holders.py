"""The member IDs of locks, and which of them belong to the processes that started this one."""

import os
import re
import socket
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from coord.system import SystemRandomSource

ENCLOSING_VARIABLE = "COORD_LOCK_HOLDERS"
"""`coordctl lock` adds its member ID to this list for its command."""


def new_member_id() -> str:
    """Nodes recognize this form, and keep no record of such a member."""
    return _prefix(os.getpid()) + SystemRandomSource().token(4).hex()


def enclosing_holders() -> list[str]:
    """The runs of `coordctl lock` that release their locks only when this process has ended."""
    return os.environ.get(ENCLOSING_VARIABLE, "").split()


def may_be_ancestor(member: str) -> bool:
    """It is no proof, because containers can have the same host name and process IDs."""
    return member.startswith(tuple(map(_prefix, _ancestors())))


def _prefix(pid: int) -> str:
    return f"lock-{re.sub(r'[^A-Za-z0-9.-]', '-', socket.gethostname())}-{pid}-"


def _ancestors() -> Iterator[int]:
    pid = os.getppid()
    with suppress(OSError, IndexError):
        while pid:
            yield pid
            pid = int(Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()[1])
