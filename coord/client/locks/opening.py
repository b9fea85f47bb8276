"""How the SDK and `coordctl lock` ask the nodes for a lock, and notice that those are too old."""

import shlex

from coord.api.v1 import member_pb2
from coord.client.aio import Member
from coord.errors import Conflict, NotFound

UPGRADE = "all nodes have run with release 0.3.0 or later (feature level 10); upgrade or start them"


def request_lock(member: Member, *, wait: bool, create: bool, min_hold_ms: int) -> None:
    """Call it before the member starts."""
    request = member._open_request
    request.lock = member_pb2.LOCK_MODE_WAIT if wait else member_pb2.LOCK_MODE_NO_WAIT
    request.create = create
    if min_hold_ms:
        request.min_hold.FromMilliseconds(min_hold_ms)


def check_min_hold(member: Member) -> None:
    """Raises Conflict if the nodes have opened the session without its minimum hold."""
    if member._open_request.HasField("min_hold") and not member._require_runner().has_min_hold:
        raise Conflict(
            f"the lock '{member.group}' can have a minimum hold only once {UPGRADE}",
            group=member.group,
        )


def note_acquired(member: Member) -> None:
    """A session that replaces a lost one does no work, so it must not begin another hold."""
    member._open_request.ClearField("min_hold")


def not_created(group: str) -> NotFound:
    return NotFound(
        f"the lock '{group}' could not be created. Unless its group is just being deleted, that "
        f"works only once {UPGRADE}, or run `coordctl group create {shlex.quote(group)}`",
        group=group,
    )
