"""How the SDK and `coordctl lock` ask the nodes for a lock."""

from coord.api.v1 import member_pb2
from coord.client.aio import Member


def request_lock(
    member: Member, *, wait: bool, create: bool, min_hold_ms: int, lease_ms: int = 0
) -> None:
    """Call it before the member starts. With a `lease_ms` of 0, the nodes choose the lease."""
    request = member._open_request
    request.lock = member_pb2.LOCK_MODE_WAIT if wait else member_pb2.LOCK_MODE_NO_WAIT
    request.create = create
    if min_hold_ms:
        request.min_hold.FromMilliseconds(min_hold_ms)
    if lease_ms:
        request.lease.FromMilliseconds(lease_ms)


def note_acquired(member: Member) -> None:
    """A session that replaces a lost one does no work, so it must not begin another hold."""
    member._open_request.ClearField("min_hold")
