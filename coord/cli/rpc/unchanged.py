"""Reports a request for a state that already holds as a success.

The nodes reject such requests, and their other callers rely on that. A name that is merely unknown
may be mistyped, so a removal counts as done only if the audit log shows it.
"""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Any

import click
from google.protobuf.message import Message

from coord.api.v1 import admin_pb2 as pb
from coord.api.v1 import discovery_pb2
from coord.cli.options import CliSettings
from coord.cli.rpc.client import ClusterClient
from coord.core.serving import SlotState
from coord.core.settings import AUDIT_KEPT
from coord.errors import AlreadyExists, Conflict, CoordError, NotFound

NO_WAIT = ("waits for no former primary in failsafe mode", "primaries from before a restore")
"""The endings of two rejections. The log stores no facts for them."""


@contextmanager
def succeed_if_unchanged(
    settings: CliSettings, cluster: ClusterClient, request: Message
) -> Iterator[None]:
    """Exit with 0 if the block's request is rejected only because there is nothing to do."""
    try:
        yield
    except (AlreadyExists, Conflict, NotFound) as error:
        response = getattr(pb, type(request).__name__.replace("Request", "Response"))()
        with suppress(CoordError):  # The rejection says more than a failure to look into it.
            if state := _state_that_holds(cluster, request, error, response):
                latest = cluster.call(pb.ListAuditRequest(limit=1), pb.ListAuditResponse)
                response.header.CopyFrom(latest.header)
                settings.show(response, lambda _: [f"Nothing to change: {state}."])
                click.get_current_context().exit(0)
        raise


def _state_that_holds(
    cluster: ClusterClient, request: Any, error: CoordError, response: Any
) -> str | None:
    """Also fills in what `response` says about that state."""
    match request, error:
        case ((pb.SwitchoverRequest() | pb.FailoverRequest()), Conflict()) if request.to:
            read = discovery_pb2.GetPrimaryRequest(
                group=request.group,
                slot=request.slot,
                consistency=discovery_pb2.CONSISTENCY_LINEARIZABLE,
            )
            slot = cluster.call(read, discovery_pb2.GetPrimaryResponse).slot
            if (slot.owner, slot.state, slot.moving_to) == (
                request.to,
                SlotState.SERVING.value,
                "",
            ):
                return f"{request.to} is already the primary of {request.group}"
        case pb.EndWaitRequest(), Conflict() if error.message.endswith(NO_WAIT):
            return error.message
        case pb.CreateGroupRequest(), AlreadyExists() if "unchanged" in error.facts:
            found = cluster.call(pb.GetGroupRequest(name=request.name), pb.GetGroupResponse)
            response.group.CopyFrom(found.group)
            return f"{request.name} exists with these settings"
        case pb.AddNodeRequest(), AlreadyExists() if "unchanged" in error.facts:
            response.epoch = int(error.facts["epoch"])
            return error.message
        case pb.DeleteGroupRequest(), NotFound():
            return _removal(cluster, "group delete", request.name)
        case pb.RemoveMemberRequest(), NotFound():
            return _removal(cluster, "member remove", f"{request.group}/{request.member}")
        case pb.RemoveNodeRequest(), NotFound():
            response.epoch = int(error.facts.get("epoch", 0))
            return _removal(cluster, "node remove", request.name)
        case pb.CancelAppointmentRequest(), NotFound() if _was_cancelled(cluster, request.id):
            return f"{request.id} is already cancelled"
    return None


def _audit(cluster: ClusterClient) -> Sequence[pb.AuditEntry]:
    return cluster.call(pb.ListAuditRequest(limit=AUDIT_KEPT), pb.ListAuditResponse).entries


def _removal(cluster: ClusterClient, action: str, target: str) -> str | None:
    done = any((entry.action, entry.target) == (action, target) for entry in _audit(cluster))
    return f"{target} is already removed" if done else None


def _was_cancelled(cluster: ClusterClient, id: str) -> bool:
    """An operation's id is the index that scheduled it. Later entries name only its group, so it
    counts as cancelled if none of that group's operations has run since."""
    entries = _audit(cluster)
    for first in entries:
        if str(first.index) == id and first.action.startswith(("schedule ", "restart")):
            later = [
                one for one in entries if one.target == first.target and one.index > first.index
            ]
            verbs = {one.action.partition(" ")[0] for one in later}
            return "cancel" in verbs and not verbs & {"scheduled", "restart"}
    return False
