"""Reads and writes the fields `warnings` and `warning_details`, which several messages have."""

from collections.abc import Iterable, Iterator
from typing import Any

from coord.api.v1 import discovery_pb2, types_pb2
from coord.core.warnings import (
    UNKNOWN_CODE,
    Code,
    StatusWarning,
    remedy_command,
)


def add_warnings(target: Any, warnings: Iterable[StatusWarning], **subjects: str) -> None:
    for warning in warnings:
        target.warnings.append(warning.message)
        details = target.warning_details.add(**(warning._asdict() | subjects))
        if isinstance(target, types_pb2.Diagnostics):  # A heartbeat has no room for it twice.
            details.ClearField("message")
        elif not isinstance(target, discovery_pb2.RouterStatus):
            details.remedy = remedy_command(warning.code)


def warnings_of(source: Any) -> Iterator[StatusWarning]:
    """The warnings in a message. Those without details, from a user's own client, have no code."""
    for text, one in zip(source.warnings, source.warning_details, strict=False):
        yield StatusWarning(
            one.code, one.summary, text, one.group, one.member, one.node, one.router
        )
    for text in source.warnings[len(source.warning_details) :]:
        yield StatusWarning(UNKNOWN_CODE, text.partition(": ")[0].partition(";")[0], text)


def members_with(group: types_pb2.Group, code: Code) -> set[str]:
    """The members about which the group has a warning of this kind."""
    return {one.member for one in group.warning_details if one.code == code.name}
