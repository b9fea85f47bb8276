"""Reads and writes the fields `warnings` and `warning_details`, which several messages have."""

import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final

from coord.api.v1 import admin_pb2, discovery_pb2, types_pb2
from coord.core.warnings import (
    UNKNOWN_CODE,
    ClusterCode,
    Code,
    DatabaseCode,
    GroupCode,
    MemberCode,
    StatusWarning,
    remedy_command,
)

_RELEASED_TEXTS: Final = {
    ClusterCode.STALE: r"no leader answers|node \S+ (is at its first start|.* state may be stale)",
    GroupCode.FAILSAFE_WAIT: "waiting up to ",
    GroupCode.FAILSAFE_EXPOSED: "would not survive an outage",
    MemberCode.HOST_CLOCK_FAILS: "the host clock keeps failing",
    DatabaseCode.WOULD_NOT_START: "the server would not start again",
    DatabaseCode.SERVER_CERTIFICATE_EXPIRES: ".*; replace the file and reload the agent",
    DatabaseCode.WAL_ARCHIVING_FAILS: "WAL archiving fails: the server",
    DatabaseCode.WAL_ARCHIVING_STALLED: r"WAL archiving fails: \S+ has waited",
    DatabaseCode.WAL_MISSING: "the WAL archive may have a gap: no running",
    DatabaseCode.WAL_BACKLOG_FAILS: "the WAL archive may have a gap: archiving",
    DatabaseCode.WAL_KEPT: "it keeps WAL",
}
"""How the warnings of released agents begin, and those of nodes that coord itself acts on."""
_RESPONSES: Final[Mapping[str, Any]] = {
    "GetStatus": admin_pb2.GetStatusResponse,
    "GetGroup": admin_pb2.GetGroupResponse,
    "ListGroups": admin_pb2.ListGroupsResponse,
    "ListMembers": discovery_pb2.ListMembersResponse,
}


def add_warnings(target: Any, warnings: Iterable[StatusWarning], **subjects: str) -> None:
    for warning in warnings:
        target.warnings.append(warning.message)
        details = target.warning_details.add(**(warning._asdict() | subjects))
        if isinstance(target, types_pb2.Diagnostics):  # A heartbeat has no room for it twice.
            details.ClearField("message")
        elif not isinstance(target, discovery_pb2.RouterStatus):
            details.remedy = remedy_command(warning.code)


def warnings_of(source: Any) -> Iterator[StatusWarning]:
    """The warnings in a message from a sender of any release."""
    for text, one in zip(source.warnings, source.warning_details, strict=False):
        yield StatusWarning(
            one.code, one.summary, text, one.group, one.member, one.node, one.router
        )
    if unpaired := range(len(source.warning_details), len(source.warnings)):
        groups = {group.name: group for group in getattr(source, "groups", ())}
        yield from (_parse_released(source.warnings[index], source, groups) for index in unpaired)


def members_with(group: types_pb2.Group, code: Code) -> set[str]:
    """The members about which the group has a warning of this kind."""
    return {one.member for one in group.warning_details if one.code == code.name}


def add_missing_details(message: Any) -> None:
    """Completes any response of an older node, so that scripts can rely on `warning_details`."""
    if hasattr(message, "warning_details"):
        if sum(bool(one.remedy) for one in message.warning_details) >= len(message.warnings):
            return
        warnings = list(warnings_of(message))
        del message.warnings[:], message.warning_details[:]
        add_warnings(message, warnings)
    for part in _parts(message):
        add_missing_details(part)


def without_details(method: str, reply: bytes) -> bytes:
    """A serialized response with its warnings as release 0.2.0 sends them, in half the space."""
    if method not in _RESPONSES:
        return reply
    pending = [response := _RESPONSES[method].FromString(reply)]
    while pending:
        if hasattr(part := pending.pop(), "warning_details"):
            del part.warning_details[:]
        pending += _parts(part)
    return bytes(response.SerializeToString())


def _parts(message: Any) -> Iterator[Any]:
    yield from (*getattr(message, "groups", ()), *getattr(message, "members", ()))
    if hasattr(message, "group"):
        yield message.group


def _parse_released(text: str, source: Any, groups: Mapping[str, types_pb2.Group]) -> StatusWarning:
    """The only code that reads a warning's text. Releases up to 0.2.0 send nothing else, and their
    nodes drop a newer member's details. The text may begin with a group, and then with a member."""
    parts, prefix = text.split(": ", 3), ""
    if parts[0] in groups and parts[1:]:
        source = groups[parts.pop(0)]
    group = source.name if isinstance(source, types_pb2.Group) else ""
    member = source.id if isinstance(source, types_pb2.Member) else ""
    is_name = " " not in parts[0] and len(parts) > 1
    if is_name and any(one.id == parts[0] for one in getattr(source, "members", ())):
        member = parts.pop(0)
        prefix = f"{member}: "
    own = ": ".join(parts)
    codes = (code.name for code, pattern in _RELEASED_TEXTS.items() if re.match(pattern, own))
    summary = prefix + parts[0].partition(";")[0]
    return StatusWarning(next(codes, UNKNOWN_CODE), summary, text, group, member)
