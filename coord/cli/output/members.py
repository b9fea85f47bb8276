"""The table of a group's members."""

from collections.abc import Iterator, Sequence

from coord.api.v1 import types_pb2
from coord.cli.output.render import BAD, GOOD, WARN, Cell, format_duration, table
from coord.wire.conditions import NOT_SERVING
from coord.wire.replication import decode_replication

HEALTH_NAMES = {
    types_pb2.HEALTH_UNSPECIFIED: "healthy",
    types_pb2.HEALTH_HEALTHY: "healthy",
    types_pb2.HEALTH_DEGRADED: "degraded",
    types_pb2.HEALTH_FAILED: "failed",
}


def format_members(all_members: Sequence[types_pb2.Member], *, stale: bool) -> Iterator[str]:
    rows = [_format_stale_row(entry) if stale else _format_row(entry) for entry in all_members]
    if not rows:
        advice = "No members. A service joins with coord.Member(...) or under coord-agent."
        yield "No members are known." if stale else advice
        return
    headers = ["MEMBER", "ROLE", "STATE", "ADDRESS", "ZONE", ">SILENT", ">LEASE LEFT", "HEALTH"]
    if any(entry.host_clock for entry in all_members):
        headers.insert(-1, "HOST CLOCK")
        for row, entry in zip(rows, all_members, strict=True):
            row.insert(
                -1, Cell(entry.host_clock or "-", WARN if entry.host_clock == "none" else "")
            )
    yield from table(headers, rows)


def _format_stale_row(entry: types_pb2.Member) -> list[str | Cell]:
    role = {types_pb2.ROLE_PRIMARY: "was primary", types_pb2.ROLE_STANDBY: "was standby"}
    place = [entry.address or "-", entry.zone or "-"]
    return [entry.id, role.get(entry.role, "-"), Cell("unknown", WARN), *place, "-", "-", "-"]


def _format_row(entry: types_pb2.Member) -> list[str | Cell]:
    primary = entry.role == types_pb2.ROLE_PRIMARY
    role = "primary" if primary else "standby" if entry.role == types_pb2.ROLE_STANDBY else "-"
    role_colour = WARN if entry.slot_state in NOT_SERVING else GOOD if primary else ""
    if entry.slot_state not in ("", "serving"):
        role += f" ({entry.slot_state})"
    live = entry.state == "live"
    notes = [HEALTH_NAMES.get(entry.health, "?") if live else "-"]
    if entry.unfit and entry.health != types_pb2.HEALTH_FAILED:
        notes = [f"unfit: {entry.unfit}"]
    notes += [entry.detail] if entry.detail else []
    if replication := decode_replication(entry.replication):
        notes.append(replication.summary())
    notes += [f"progress {entry.progress}"] if entry.HasField("progress") else []
    notes += [f"{len(entry.slots)} slots"] if len(entry.slots) > 1 else []
    notes += [f"drained: {entry.drained}"] if entry.drained else []
    notes += ["nofailover"] if entry.nofailover else []
    notes += ["restart pending"] if entry.restart_pending else []
    notes += [entry.probe] if entry.probe else []
    unhealthy = entry.health == types_pb2.HEALTH_FAILED or entry.unfit
    colour = (
        BAD
        if unhealthy
        else WARN
        if entry.health == types_pb2.HEALTH_DEGRADED or entry.drained
        else ""
    )
    return [
        Cell(entry.id, bold=primary),
        Cell(role, role_colour, bold=primary),
        Cell(entry.state, "" if live else WARN),
        entry.address or "-",
        entry.zone or "-",
        format_duration(entry.silent_for) if entry.HasField("silent_for") else "-",
        format_duration(entry.lease_left) if entry.HasField("lease_left") else "-",
        Cell(", ".join(notes), colour),
    ]
