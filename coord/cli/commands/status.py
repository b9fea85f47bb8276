"""`coordctl status`: the cluster at a glance, the worst first."""

from collections.abc import Iterable, Iterator

import click

from coord.api.v1 import admin_pb2, types_pb2
from coord.cli.commands.agenda import lines as agenda
from coord.cli.commands.member import unfit_because
from coord.cli.options import Settings, Verb
from coord.cli.output.render import (
    BAD,
    GOOD,
    WARN,
    Cell,
    count,
    listed,
    milliseconds,
    paint,
    size,
    span,
    span_ms,
    table,
    wrapped,
)
from coord.cli.rpc.endpoints import connect
from coord.wire.replication import decode_replication

SLOW_SYNC_MS = 50
"""Every transition waits for one fsync on a majority of the nodes."""
WARNINGS_SHOWN = 12
"""The tables must stay in sight."""
COMING_SHOWN = 5
"""All of them: `coordctl agenda list`."""
LITTLE_SPACE = 1 << 30
"""A node whose disk is full stops; a journal can grow by less than this in a night."""


@click.command(cls=Verb)
@click.pass_obj
def status(settings: Settings) -> None:
    """The cluster at a glance: warnings, nodes, groups.

    Works without a majority too: it then tells what the answering node knows.

    \b
    Examples:
      coordctl status
      watch -n1 coordctl status
      coordctl status -o json | jq .warnings
    """
    answer = connect(settings).ask(
        admin_pb2.GetStatusRequest(),
        admin_pb2.GetStatusResponse,
        # A node that is shut out knows nothing of a cluster that is well without it.
        enough=lambda told: told.quorum,
    )
    settings.show(answer, lines)


def lines(told: admin_pb2.GetStatusResponse) -> Iterator[str]:
    for colour, sentence in troubles(told):
        mark = "!!" if colour == BAD else " !"
        yield paint(wrapped(f"{mark} {sentence}", indent="   "), colour)
    if told.warnings or told.violations:
        yield ""
    yield headline(told)
    yield ""
    yield from nodes(told.nodes)
    yield from timing(told)
    yield ""
    if told.groups:
        yield from groups(told.groups)
        yield from replication(told.groups)
    else:
        yield "No groups yet. Create one: coordctl group create payments"
    coming = [one for group in told.groups for one in group.appointments]
    if coming:
        coming.sort(key=lambda one: (not one.HasField("at"), one.at.ToMilliseconds()))
        yield ""
        yield from agenda(coming[:COMING_SHOWN])


def troubles(told: admin_pb2.GetStatusResponse) -> list[tuple[str, str]]:
    """What somebody should act on, with a colour; the most urgent first."""
    urgent = [f"broken rule: {violation}; see: coordctl verify" for violation in told.violations]
    rest = len(told.warnings) - WARNINGS_SHOWN
    return [
        *((BAD, sentence) for sentence in urgent),
        *((WARN, sentence) for sentence in told.warnings[:WARNINGS_SHOWN]),
        *([(WARN, f"and {rest} more: coordctl status -o json")] if rest > 0 else []),
    ]


def headline(told: admin_pb2.GetStatusResponse) -> str:
    up = sum(node.role != "unreachable" for node in told.nodes)
    leaders = listed(node.name for node in told.nodes if node.role == "leader")
    owned = sum(all(slot.owner for slot in group.slots) for group in told.groups)
    parts = [
        f"{up} of {count(len(told.nodes), 'node')} up",
        f"{leaders} leads (raft term {told.header.raft_term})" if leaders else "nobody leads",
        f"{owned} of {count(len(told.groups), 'group')} with a primary",
    ]
    well = told.quorum and up == len(told.nodes) and owned == len(told.groups)
    name = paint(told.cluster_name or "cluster", GOOD if well else BAD, bold=True)
    return f"{name}: {', '.join(parts)}; log index {told.header.applied_index}"


def nodes(all_nodes: Iterable[types_pb2.Node]) -> Iterator[str]:
    heads = ["NODE", "ROLE", ">BEHIND", ">SYNC", ">JOURNAL", ">FREE", ">STREAMS", ">UP", "STALLS"]
    return table(heads, [_node(node) for node in all_nodes])


def _node(node: types_pb2.Node) -> list[str | Cell]:
    if node.role == "unreachable":
        silence = milliseconds(node.silent_for)
        silent = f"silent for {span(node.silent_for)}" if silence else "never heard"
        return [Cell(node.name, BAD), Cell("unreachable", BAD), *["-"] * 6, Cell(silent, BAD)]
    leads = node.role == "leader"
    sync_ms = milliseconds(node.sync)
    stalls = "none"
    if node.stalls:
        stalls = f"{node.stalls}, worst {span(node.worst_stall)}"
    return [
        Cell(node.name, bold=leads),
        Cell(f"{node.role} *" if leads else node.role, bold=leads),
        str(node.lag),
        Cell(span(node.sync), WARN if sync_ms > SLOW_SYNC_MS else ""),
        size(node.journal_bytes),
        Cell(size(node.free_bytes), BAD if node.free_bytes < LITTLE_SPACE else ""),
        str(node.streams),
        span_ms(node.uptime.seconds * 1000),
        stalls,
    ]


def timing(told: admin_pb2.GetStatusResponse) -> Iterator[str]:
    """What `coordctl config check` assumes, as it really is. What does not hold is a warning."""
    if told.HasField("timing"):
        seen = told.timing
        holds = "do not fit together any more" if seen.broken else "fit together"
        yield paint(
            f"Times, as measured, {holds}: round trip {span(seen.round_trip)}, fsync "
            f"{span(seen.sync)}, heartbeat to ack {span(seen.ack)}",
            WARN if seen.broken else "",
        )


def groups(all_groups: Iterable[types_pb2.Group]) -> Iterator[str]:
    heads = ["GROUP", "PRIMARY", ">TERM", ">LEASE LEFT", ">STANDBYS FIT", ">OBJECTIVE", "STATE"]
    return table(heads, [_group(group) for group in all_groups])


def _group(group: types_pb2.Group) -> list[str | Cell]:
    owners = [member for member in group.members if member.slots]
    # With many slots every member stands by for all others.
    alone = len(group.slots) == 1
    standbys = [m for m in group.members if m.state != "left" and not (alone and m.slots)]
    fit = sum(not (member.unfit or unfit_because(member, group)) for member in standbys)
    primary: str | Cell
    if alone:
        primary = group.slots[0].owner or Cell("nobody", BAD, bold=True)
    else:
        primary = f"{count(len(group.slots), 'slot')} on {count(len(owners), 'member')}"
    lease = "-"
    if owners:
        least = min(owners, key=lambda member: milliseconds(member.lease_left))
        lease = f"{span(least.lease_left)} of {span(least.lease)}"
    return [
        Cell(group.name, bold=True),
        primary,
        str(max((slot.term for slot in group.slots), default=0) or "-"),
        lease,
        Cell(f"{fit} of {len(standbys)}", "" if fit else WARN),
        span(group.spec.objective) if milliseconds(group.spec.objective) else "-",
        state(group),
    ]


def replication(all_groups: Iterable[types_pb2.Group]) -> Iterator[str]:
    """A table of the members that report on their replication, if there are any."""
    rows: list[list[str | Cell]] = [
        [
            f"{group.name}/{member.id}",
            Cell(one.state.name.lower(), BAD if member.unfit else ""),
            one.sync.name.lower() if one.sync else "-",
            str(one.timeline or "-"),
            "-" if one.lag is None else str(one.lag),
            "-" if one.lag_ms is None else span_ms(one.lag_ms),
        ]
        for group in all_groups
        for member in group.members
        if (one := decode_replication(member.replication))
    ]
    if rows:
        yield ""
        yield from table(["MEMBER", "REPLICATION", "SYNC", ">TIMELINE", ">LAG", ">LAG TIME"], rows)


def state(group: types_pb2.Group) -> Cell:
    """What is special about a group, in a few words."""
    vacant = [slot for slot in group.slots if not slot.owner]
    moving = [slot for slot in group.slots if slot.moving_to]
    ill = [member for member in group.members if member.slots and member.detail]
    if group.deleting:
        return Cell("being deleted", WARN)
    if vacant:
        why = vacant[0].vacant_because or "never had one"
        which = "no primary" if len(group.slots) == 1 else f"{len(vacant)} slots vacant"
        return Cell(f"{which}: {why}", BAD)
    if group.HasField("pause"):
        return Cell(f"paused: {group.pause.reason or 'no reason given'}", WARN)
    if moving:
        to = moving[0].moving_to
        return Cell(f"moving to {'the best standby' if to == '*' else to}", WARN)
    if ill:
        return Cell(f"{ill[0].id}: {ill[0].detail}", WARN)
    if unfit := [member.id for member in group.members if member.unfit]:
        return Cell(f"unfit: {listed(unfit)}", WARN)
    if group.spec.failover == types_pb2.FAILOVER_MODE_MANUAL:
        return Cell("manual failover")
    return Cell("ok", GOOD)
