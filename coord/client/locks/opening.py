"""How the SDK and `coordctl lock` ask the nodes for a lock."""

from coord.api.v1 import member_pb2


def open_for_lock(
    group: str, member: str, *, wait: bool, create: bool, min_hold_ms: int, lease_ms: int = 0
) -> member_pb2.Open:
    """The request for one use. With a `lease_ms` of 0, the nodes choose the lease."""
    request = member_pb2.Open(group=group, member=member, capacity=1, create=create)
    request.lock = member_pb2.LOCK_MODE_WAIT if wait else member_pb2.LOCK_MODE_NO_WAIT
    if min_hold_ms:
        request.min_hold.FromMilliseconds(min_hold_ms)
    if lease_ms:
        request.lease.FromMilliseconds(lease_ms)
    return request


def note_acquired(request: member_pb2.Open) -> None:
    """A session that replaces a lost one does no work, so it must not begin another hold."""
    request.ClearField("min_hold")
