"""`coordctl status`: cluster overview, most urgent information first."""

from collections.abc import Iterable, Iterator, Sequence

import click

from coord.api.v1 import admin_pb2, types_pb2
from coord.cli.commands.completion import group_argument
from coord.cli.options import CliSettings, Command
from coord.cli.output.certificates import add_own_certificates, format_certificates
from coord.cli.output.database_backups import format_database_backups
from coord.cli.output.failsafe import format_failsafe_table
from coord.cli.output.pending_restarts import format_pending_restarts
from coord.cli.output.render import (
    BAD,
    GOOD,
    WARN,
    Cell,
    colorize,
    format_duration,
    format_ms,
    format_size,
    join_names,
    milliseconds,
    pluralize,
    table,
    wrap,
)
from coord.cli.output.replication import format_replication
from coord.cli.output.routers import format_routers
from coord.cli.output.state_backups import format_state_backup
from coord.cli.rpc.client import ClusterClient
from coord.cli.rpc.endpoints import connect
from coord.client.transport.binding import identity_in
from coord.core.warnings import ClusterCode, GroupCode, remedy_command
from coord.errors import Unavailable
from coord.wire.conditions import (
    PLANNED_ABSENCES,
    Condition,
    assess_cluster,
    assess_group,
    can_take_over,
    hide_temporary,
    is_group_served,
    staleness_of,
)
from coord.wire.warnings import add_warnings, members_with, warnings_of

TIMEOUT_MS = 30_000
"""Nodes that are short of CPU need many seconds for the status of hundreds of members."""
SLOW_SYNC_MS = 50
"""Every transition waits for one fsync on a majority of the nodes."""
MAX_WARNINGS = 12
"""More warnings would push the tables off the screen."""
MAX_SCHEDULED = 5
"""`coordctl agenda list` shows all scheduled operations."""
MAX_NAMED = 5
"""Members named per host clock. `coordctl member list` shows all."""
HOST_CLOCKS = {
    "none": "none, so a pause of the VM goes unnoticed",
    "off": "turned off",
    "physical": "not needed, no VM detected",
    "": "not reported",
}
NO_HOST_CLOCK_REMEDY = (
    "If the VM can be paused, give it an RTC, or set host_clock to a PTP device such as /dev/ptp0."
)
LOW_DISK_BYTES = 1 << 30
"""A node stops when its disk is full. A journal grows by less than this overnight."""
COLOURS = {
    Condition.OK: GOOD,
    Condition.WARNING: WARN,
    Condition.IDLE: "",
    Condition.NO_PRIMARY: BAD,
    Condition.CRITICAL: BAD,
    Condition.UNKNOWN: BAD,
}


@click.command(cls=Command)
@group_argument(required=False, default="")
def status(settings: CliSettings, group: str) -> None:
    """Show an overview of the cluster: warnings, nodes and groups.

    With GROUP, other groups are left out of the tables, the warnings, the counts and the condition.

    Also works without a majority. It then shows the responding node's last known state with its
    age, and the state of every group is "unknown".

    "!" marks a warning, and "!!" an urgent one. The raft term grows with each election of a leader,
    and the log index with each entry of the nodes' log. The identity tells clusters apart. A host
    clock lets a member notice that its virtual machine was paused.

    \b
    Nodes:
      ROLE     the leader decides, and followers copy its log; or why the node takes no part
      BEHIND   log entries by which the node trails the leader
      FSYNC    how long its last write to disk took
      JOURNAL  size of its log on disk
      FREE     free space on that disk
      STREAMS  members' open streams to the node
      UP       time since it started
      STALLS   pauses of its process in the last ten minutes

    \b
    Groups:
      TERM         grows whenever a member becomes primary
      LEASE LEFT   until the primary's lease ends, unless it is renewed
      STANDBYS OK  how many of the standbys could take over
      OBJECTIVE    the target for a failover's duration; "-" if none is set
      STATE        "ok", or the most urgent problem

    \b
    Members of databases:
      STATE     whether it serves or replicates; "lost" or, after a clean stop, "left"
      SYNC      whether commits wait for this standby, or on the primary for any
      LAG       what it has yet to apply: bytes of WAL, or transactions (txn)
      LAG TIME  the age of the oldest of those changes

    \b
    Examples:
      coordctl status
      coordctl status payments
      watch -n1 coordctl status
      coordctl status -o json | jq .warnings
    """
    cluster = connect(settings)
    response = cluster.call(
        admin_pb2.GetStatusRequest(omit_healthy_locks=not (group or settings.as_json)),
        admin_pb2.GetStatusResponse,
        default_timeout_ms=TIMEOUT_MS,
        # Prefer a node with a quorum: an isolated one cannot see a healthy majority.
        accept=lambda response: response.quorum,
    )
    add_own_certificates(response, cluster.channels.files)
    if group:
        _select_group(response, group, cluster)
    elif not settings.as_json:
        hide_temporary(response)
    settings.show(response, format_status)


def _select_group(response: admin_pb2.GetStatusResponse, name: str, cluster: ClusterClient) -> None:
    """Remove the other groups. Warnings about the nodes stay, because they concern every group."""
    warnings = [one for one in warnings_of(response) if one.group in ("", name)]
    group = next((one for one in response.groups if one.name == name), None)
    if group is None:
        if staleness := staleness_of(response):
            raise Unavailable(f"cannot tell whether group {name!r} exists: {staleness.message}")
        # The node's error names the groups that exist.
        group = cluster.call(admin_pb2.GetGroupRequest(name=name), admin_pb2.GetGroupResponse).group
    del response.groups[:], response.warnings[:], response.warning_details[:]
    response.groups.append(group)
    response.unlisted_locks = 0
    add_warnings(response, warnings)
    response.condition = assess_cluster(response)


def format_status(response: admin_pb2.GetStatusResponse) -> Iterator[str]:
    for colour, message in collect_warnings(response):
        mark = "!!" if colour == BAD else " !"
        yield colorize(wrap(f"{mark} {message}", indent="   "), colour)
    if codes := [one.code for one in warnings_of(response)][:MAX_WARNINGS]:
        yield f"   What to do: {remedy_command(*codes)}"
    if response.warnings or response.violations:
        yield ""
    yield format_headline(response)
    if response.header.cluster_uid:
        yield f"Identity: {identity_in(response.header)}"
    yield ""
    yield from format_nodes(response.nodes)
    yield from format_certificates(response.nodes, response.client_certificates)
    yield from format_state_backup(response.nodes)
    staleness = staleness_of(response)
    if staleness is None:
        yield from format_timing(response)
    yield ""
    if response.groups or not response.unlisted_locks:
        yield from format_groups(response.groups, staleness)
    if response.unlisted_locks:
        locks = pluralize(response.unlisted_locks, "temporary lock")
        yield f"{locks} in use or in a minimum hold; see: coordctl group show NAME"
    if staleness is None:
        yield from format_replication(response.groups)
        yield from format_database_backups(response.groups)
        yield from format_routers(response.groups)
        yield from format_host_clocks(response.groups)
        yield from format_failsafe_table(response.groups)
        yield from format_pending_restarts(response.groups)
    scheduled = [entry for group in response.groups for entry in group.appointments]
    if scheduled:
        from coord.cli.commands.agenda import format_schedule

        scheduled.sort(key=lambda entry: (not entry.HasField("at"), entry.at.ToMilliseconds()))
        yield ""
        yield from format_schedule(scheduled[:MAX_SCHEDULED])
    yield ""
    yield "What the columns mean: coordctl help status"


def collect_warnings(response: admin_pb2.GetStatusResponse) -> list[tuple[str, str]]:
    """Return (colour, message) for each violation and warning, most urgent first."""
    urgent = [
        f"invariant violated: {violation}; see: coordctl verify"
        for violation in response.violations
    ]
    # A stale response says so in its first warning, which `CliSettings.show` prints.
    warnings = response.warnings[1:] if staleness_of(response) else response.warnings
    omitted = len(warnings) - MAX_WARNINGS
    return [
        *((BAD, message) for message in urgent),
        *((WARN, message) for message in warnings[:MAX_WARNINGS]),
        *([(WARN, f"and {omitted} more: coordctl status -o json")] if omitted > 0 else []),
    ]


def format_headline(response: admin_pb2.GetStatusResponse) -> str:
    up = sum(node.role != "unreachable" for node in response.nodes)
    leaders = join_names(node.name for node in response.nodes if node.role == "leader")
    services = [group for group in response.groups if not group.lock]
    served = sum(map(is_group_served, services))
    parts = [
        f"{up} of {pluralize(len(response.nodes), 'node')} up",
        f"leader {leaders} (raft term {response.header.raft_term})" if leaders else "no leader",
        f"{served} of {pluralize(len(services), 'group')} with a primary",
    ]
    if locks := len(response.groups) - len(services) + response.unlisted_locks:
        parts[-1] = (f"{parts[-1]}, " if services else "") + pluralize(locks, "lock")
    if staleness := staleness_of(response):
        parts[-1] = "primaries unknown"
        if staleness.waiting_for:
            parts[1:] = [f"waiting for {join_names(staleness.waiting_for)}"]
    colour = COLOURS[assess_cluster(response)]
    name = colorize(response.cluster_name or "cluster", colour, bold=True)
    return f"{name}: {', '.join(parts)}; log index {response.header.applied_index}"


def format_nodes(all_nodes: Sequence[types_pb2.Node]) -> Iterator[str]:
    headers = ["NODE", "ROLE", ">BEHIND", ">FSYNC", ">JOURNAL", ">FREE"]
    headers += [">STREAMS", ">UP", "STALLS"]
    yield from table(headers, [_format_node_row(node) for node in all_nodes])


def _format_node_row(node: types_pb2.Node) -> list[str | Cell]:
    if node.role == "unreachable":
        silence = milliseconds(node.silent_for)
        silent = f"silent for {format_duration(node.silent_for)}" if silence else "never seen"
        colour = WARN if node.unreachable_cause in PLANNED_ABSENCES else BAD
        role = Cell(node.unreachable_cause or node.role, colour)
        return [Cell(node.name, colour), role, *["-"] * 6, Cell(silent, colour)]
    is_leader = node.role == "leader"
    sync_ms = milliseconds(node.sync)
    stalls = "none"
    if node.stalls:
        stalls = f"{node.stalls}, worst {format_duration(node.worst_stall)}"
    return [
        Cell(node.name, bold=is_leader),
        Cell(node.role, bold=is_leader),
        str(node.lag),
        Cell(format_duration(node.sync), WARN if sync_ms > SLOW_SYNC_MS else ""),
        format_size(node.journal_bytes),
        Cell(format_size(node.free_bytes), BAD if node.free_bytes < LOW_DISK_BYTES else ""),
        str(node.streams),
        format_ms(node.uptime.seconds * 1000),
        stalls,
    ]


def format_timing(response: admin_pb2.GetStatusResponse) -> Iterator[str]:
    """Format the measured values of the latencies that `coordctl config check` assumes."""
    if response.HasField("timing"):
        measured = response.timing
        unrelated = (ClusterCode.FREQUENT_ELECTIONS.name, ClusterCode.CLOCK_DRIFT.name)
        too_high = len(measured.broken) > sum(w.code in unrelated for w in warnings_of(response))
        verdict = "is too high for" if too_high else "is within"
        yield colorize(
            f"Measured latency {verdict} the configured timeouts: round trip "
            f"{format_duration(measured.round_trip)}, fsync {format_duration(measured.sync)}, "
            f"heartbeat ack {format_duration(measured.ack)}",
            WARN if too_high else "",
        )


def format_groups(
    all_groups: Sequence[types_pb2.Group], staleness: types_pb2.Staleness | None
) -> Iterable[str]:
    if not all_groups:
        if staleness is not None:
            return ["The groups are not known yet."]
        return ["No groups yet. Create one: coordctl group create payments"]
    headers = [
        "GROUP",
        "PRIMARY" if staleness is None else "LAST PRIMARY",
        ">TERM",
        ">LEASE LEFT",
        ">STANDBYS OK",
        ">OBJECTIVE",
        "STATE",
    ]
    return table(headers, [_format_group_row(group, staleness) for group in all_groups])


def _format_group_row(
    group: types_pb2.Group, staleness: types_pb2.Staleness | None
) -> list[str | Cell]:
    owners = [member for member in group.members if member.slots]
    # In a multi-slot group every member is a standby for the others.
    single_slot = len(group.slots) == 1
    lost = members_with(group, GroupCode.MEMBER_LOST)
    expected = [m for m in group.members if m.state != "left" or m.id in lost]
    standbys = [m for m in expected if not (single_slot and m.slots)]
    eligible = sum(can_take_over(member) for member in standbys)
    primary: str | Cell
    if single_slot:
        primary = group.slots[0].owner or ("-" if group.lock else Cell("nobody", BAD, bold=True))
    else:
        primary = f"{pluralize(len(group.slots), 'slot')} on {pluralize(len(owners), 'member')}"
    condition, summary = assess_group(group, staleness)
    is_known, lease = condition != Condition.UNKNOWN, "-"
    if owners and is_known:
        soonest = min(owners, key=lambda member: milliseconds(member.lease_left))
        lease = f"{format_duration(soonest.lease_left)} of {format_duration(soonest.lease)}"
    return [
        Cell(group.name, bold=True),
        primary,
        str(max((slot.term for slot in group.slots), default=0) or "-"),
        lease,
        "-"
        if group.lock or not is_known
        else Cell(f"{eligible} of {len(standbys)}", "" if eligible else WARN),
        format_duration(group.spec.objective) if milliseconds(group.spec.objective) else "-",
        Cell(summary, COLOURS[condition]),
    ]


def format_host_clocks(all_groups: Iterable[types_pb2.Group]) -> Iterator[str]:
    """Say which clock protects which members against a pause of their virtual machine."""
    by_clock: dict[str, list[str]] = {}
    for group in all_groups:
        for member in group.members:
            if member.role:
                by_clock.setdefault(member.host_clock, []).append(f"{group.name}/{member.id}")
    if not any(by_clock):
        return
    yield ""
    for clock, names in sorted(by_clock.items()):
        more = f" and {len(names) - MAX_NAMED} more" if len(names) > MAX_NAMED else ""
        line = (
            f"Host clock of {', '.join(names[:MAX_NAMED])}{more}: {HOST_CLOCKS.get(clock, clock)}"
        )
        yield colorize(wrap(line, indent="  "), WARN if clock == "none" else "")
        if clock == "none":
            yield wrap(f"  {NO_HOST_CLOCK_REMEDY}", indent="  ")
