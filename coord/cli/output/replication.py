"""The table of the databases' members in `coordctl status`."""

from collections.abc import Iterable, Iterator

from coord.api.v1 import types_pb2
from coord.cli.output.render import BAD, WARN, Cell, format_ms, format_size, table
from coord.core.replication import Replication
from coord.core.warnings import GroupCode
from coord.wire.conditions import NOT_SERVING
from coord.wire.replication import decode_replication
from coord.wire.warnings import members_with

HEADERS = ("MEMBER", "ADDRESS", "ROLE", "STATE", "SYNC", ">TIMELINE", ">LAG", ">LAG TIME")


def format_replication(all_groups: Iterable[types_pb2.Group]) -> Iterator[str]:
    """Lists all members of the groups that replicate data, also those that report nothing."""
    rows = []
    for group in all_groups:
        replicates = any(member.HasField("replication") for member in group.members)
        if replicates or members_with(group, GroupCode.MEMBER_LOST):
            behind = members_with(group, GroupCode.STANDBY_BEHIND)
            members = (member for member in group.members if not member.lock)
            rows += [_format_row(group, one, behind=one.id in behind) for one in members]
    if rows:
        yield ""
        yield from table(HEADERS, rows)


def _format_row(
    group: types_pb2.Group, member: types_pb2.Member, *, behind: bool
) -> list[str | Cell]:
    status = decode_replication(member.replication)
    row: list[str | Cell] = [
        f"{group.name}/{member.id}",
        member.address or "-",
        "primary" if member.slots else "standby" if member.role else "-",
        _format_state(member, status),
    ]
    if status is None:
        return [*row, "-", "-", "-", "-"]
    return [
        *row,
        status.sync.name.lower() if status.sync else "-",
        str(status.timeline or "-"),
        _format_lag(group, status),
        Cell("-" if status.lag_ms is None else format_ms(status.lag_ms), WARN if behind else ""),
    ]


def _format_state(member: types_pb2.Member, status: Replication | None) -> Cell:
    if not member.role:
        return Cell(member.state, BAD)
    if member.slot_state:
        return Cell(member.slot_state, WARN if member.slot_state in NOT_SERVING else "")
    if member.unfit and (status is None or status.replicating):
        return Cell("unfit", BAD)
    return Cell(status.state.name.lower() if status else "unknown", BAD if member.unfit else "")


def _format_lag(group: types_pb2.Group, status: Replication) -> str:
    """The lag in bytes for PostgreSQL, which has timelines, and in transactions for other
    databases, which report settings."""
    if status.lag is None:
        return "-"
    if status.timeline:
        return format_size(status.lag)
    return f"{status.lag} txn" if any(one.settings for one in group.members) else str(status.lag)
