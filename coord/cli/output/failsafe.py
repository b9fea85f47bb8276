"""Format the failsafe status of groups. Groups that are not in failsafe mode print nothing."""

from collections.abc import Iterable, Iterator

from coord.api.v1 import types_pb2
from coord.cli.output.render import (
    BAD,
    GOOD,
    WARN,
    Cell,
    format_duration,
    milliseconds,
    table,
    wrap,
)
from coord.core.warnings import GroupCode

ANSWERS = {
    "ready": Cell("yes", GOOD),
    "testing": Cell("not yet: testing links"),
    "exposed": Cell("no", WARN),
    "waiting": Cell("no: waiting", BAD),
    "off": Cell("no: turning off"),
}
NORMAL_STATES = ("primary", "reachable", "unknown")
CODES_WITH_REASON = (GroupCode.FAILSAFE_EXPOSED.name, GroupCode.FAILSAFE_WAIT.name)


def format_failsafe_table(all_groups: Iterable[types_pb2.Group]) -> Iterator[str]:
    rows: list[list[str | Cell]] = [
        [
            group.name,
            format_duration(group.spec.failsafe) if milliseconds(group.spec.failsafe) else "-",
            ANSWERS.get(group.failsafe.state, Cell(group.failsafe.state)),
            ", ".join(map(_format_successor, group.failsafe.successors)) or "none",
        ]
        for group in all_groups
        if group.HasField("failsafe")
    ]
    if rows:
        yield ""
        yield from table(["FAILSAFE GROUP", ">LIMIT", "SURVIVES AN OUTAGE", "SUCCESSORS"], rows)


def _format_successor(entry: types_pb2.SuccessorStatus) -> str:
    if entry.state in NORMAL_STATES:
        return entry.member
    return f"{entry.member} ({entry.state.replace('_', ' ')})"


def format_failsafe_details(group: types_pb2.Group) -> Iterator[str]:
    if not group.HasField("failsafe"):
        return
    status = group.failsafe
    if status.survives_outage:
        text = (
            f"would survive an outage of the nodes of up to {format_duration(group.spec.failsafe)}"
        )
    elif status.state == "unknown":
        text = status.reason
    elif any(warning.code in CODES_WITH_REASON for warning in group.warning_details):
        text = "would not survive an outage of the nodes (see the warning above)"
    else:
        text = f"would not survive an outage of the nodes: {status.reason}"
    yield ""
    yield wrap(f"Failsafe mode: {text}.", indent="  ")
    rows: list[list[str | Cell]] = [
        [
            entry.member,
            entry.address,
            Cell(entry.state.replace("_", " "), "" if entry.state in NORMAL_STATES else WARN),
        ]
        for entry in status.successors
    ]
    if rows:
        yield from table(["SUCCESSOR", "FAILSAFE ADDRESS", "STATE"], rows)
