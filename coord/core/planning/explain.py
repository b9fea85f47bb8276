"""Explains a group's state and answers what-if questions, for the log, CLI and dashboard."""

from collections.abc import Iterable
from dataclasses import dataclass, field, replace

from coord.core import failsafe, locks
from coord.core.evidence import name_old_owner
from coord.core.fsm.transfers import must_hold
from coord.core.ids import NO_SESSION, GroupName, Handle, MemberId, SlotIndex
from coord.core.leases import expiry_wait_ms
from coord.core.planning.assignment import (
    FULL,
    Choice,
    choose,
    failover_command,
    rank_for,
    why_blocked,
    why_blocked_by_restore,
)
from coord.core.planning.catch_up import why_behind
from coord.core.planning.failsafe_status import (
    END_RESTORE_WAIT,
    Readiness,
    assess_failsafe,
    format_wait,
    is_waiting,
    list_unregistered,
    successor_state,
)
from coord.core.planning.not_serving import is_timed, serve_timeout_ms
from coord.core.planning.ranking import Ranking, why_unfit
from coord.core.planning.requests import get_group, list_losses
from coord.core.planning.view import LeaderView
from coord.core.serving import owner_serves, slot_state, state_detail
from coord.core.slo import summarize_delays
from coord.core.state import (
    Cause,
    Failback,
    Group,
    Member,
    Session,
    Slot,
    Transition,
    Verdict,
)
from coord.errors import InvalidArgument, NotFound

SLOTS_TRIED = 100
"""Clients poll explanations. Planning every slot of a large group would delay heartbeats."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Explanation:
    """Why a group has its primary, and what would follow a loss."""

    summary: tuple[str, ...] = ()
    verdicts: tuple[Verdict, ...] = field(default_factory=tuple)
    successor: str = ""
    """The member that would become primary next without an operator, if any."""
    obstacle: str = ""
    """The line of `summary` that says why no member would take over, if none would."""
    proposal: str = ""
    """For a vacant slot that needs an operator: the suggested member and what would be lost."""
    worst_delay_ms: int = 0
    """The longest that the group would have no primary if it crashed now."""


def explain(view: LeaderView, name: GroupName, what_if: str = "") -> Explanation:
    """Explains a group. `what_if` is "lose MEMBER", "lose zone Z" or "lose region R". If it is
    empty, the question is what happens if the primary crashes."""
    group = get_group(view, name)
    if all(slot.term == 0 for slot in group.slots) and not group.lock:
        summary = [f"{group.name}: no member has been primary yet."]
    else:
        summary = [_describe_slot(view, group, index) for index in range(min(len(group.slots), 8))]
    if len(group.slots) > 8 and len(summary) > 1:
        summary.append(f"... and {len(group.slots) - 8} more slots")
    if group.pause:
        why = f": {group.pause.reason}" if group.pause.reason else ", with no reason given."
        summary.append(f"Paused by {group.pause.actor or 'an operator'}{why}")
    if view.state.quiet_ms:
        if view.state.rollback:
            summary.append("All nodes were rolled back, so the cluster has restored itself.")
        summary.append(f"The wait after the restore can be ended: {END_RESTORE_WAIT}")
    summary += _describe_serve_timeout(group)
    if not group.lock or is_waiting(view.state, group):
        summary += _describe_failsafe(view, group)
    lost = _find_lost_sessions(view, group, what_if)
    affected = [SlotIndex(index) for index, slot in enumerate(group.slots) if slot.owner in lost]
    ranking = rank_for(view, group, affected or _vacant_slots(group) or [SlotIndex(0)], lost)
    choice = choose(view, group, dict.fromkeys(affected[:SLOTS_TRIED], Cause.EXPIRED), without=lost)
    successor = view.state.sessions[choice.grants[0].to].member if choice.grants else ""
    question = (
        f"we {what_if}" if what_if else f"its {'holder' if group.lock else 'primary'} crashed"
    )
    blocker = ""
    if affected and not successor:
        blocker = why_blocked(view, group, group.slots[affected[0]], Cause.EXPIRED)
    elif affected:
        blocker = _why_no_quorum(view, group, lost)
    worst_ms, obstacle = 0, ""
    if not affected:
        if what_if:
            summary.append(f"If {question}: no slot of this group is affected.")
    elif blocker:
        obstacle = f"If {question}: there would be no automatic failover: {blocker}."
        summary.append(obstacle)
    elif not successor and group.lock:
        summary.append(f"If {question}: the lock would be free when its lease has expired.")
    elif not successor:
        why = choice.waiting if ranking.eligible else "no member is fit to take over"
        if not ranking.verdicts:
            why = "no other member is live to take over"
        obstacle = f"If {question}: {why}."
        summary.append(obstacle)
    else:
        left_ms = max((view.leases.left_ms(h) for h in lost), default=0)
        sessions = [view.state.sessions[handle] for handle in lost]
        wait_ms = max(expiry_wait_ms(s.ttl_ms, s.drift_ppm) for s in sessions)
        worst_ms = wait_ms + group.spec.hold_ms
        summary.append(
            f"If {question}: {successor} would take over within {worst_ms} ms "
            f"({left_ms + group.spec.hold_ms} ms if it happened this instant), plus the time "
            "that it needs to begin serving."
        )
        if group.failsafe is not None and group.failsafe.armed:
            summary.append(
                f"If the primary is only cut off from the nodes, failsafe mode adds up to "
                f"{wait_ms} ms."
            )
        if left := _count_unplaced(len(affected), choice, ranking):
            summary.append(f"{left} of its slots would have no owner: {choice.waiting or FULL}.")
    if not affected:
        successor = _find_next_primary(view, group)
    proposed = _propose_successor(view, group)
    if proposed and not any(proposed in line for line in summary):
        summary.append(f"{proposed[0].upper()}{proposed[1:]}")
    unfit = _find_unfit(group, ranking)
    summary += [_describe_unfit(member, why) for member, why in unfit.items()][:8]
    summary += [
        f"A planned move to {c.session.member} waits, because {why}."
        for c in ranking.eligible
        if c.session.member not in unfit and (why := why_behind(view, group, SlotIndex(0), c))
    ][:8]
    members = view.state.members.get(group.name, {}).values()
    summary += _describe_replication(view, members)[:8]
    summary += _describe_probes(view, members)[:8]
    if objective := _describe_objective(view, group):
        summary.append(objective)
    return Explanation(
        summary=tuple(summary),
        verdicts=_merge_verdicts(ranking, unfit),
        successor="" if blocker else successor,
        obstacle=obstacle,
        proposal=proposed,
        worst_delay_ms=worst_ms,
    )


def _find_next_primary(view: LeaderView, group: Group) -> str:
    """The member that owns the first slot, or would be granted it. Empty if there is none."""
    if (owner := view.state.owner_of(group.name)) is not None:
        return owner.member
    grants = choose(view, group, {SlotIndex(0): group.slots[0].vacant_cause}).grants
    return view.state.sessions[grants[0].to].member if grants else ""


def _why_no_quorum(view: LeaderView, group: Group, lost: frozenset[Handle]) -> str:
    """A database's successor would be granted the slot, and then refuse to accept writes."""
    left = {one.member for one in view.state.sessions_in(group.name) if one.handle not in lost}
    gone = [member for member in group.heirs if member not in left]
    if len(group.heirs) - len(gone) >= view.succession(group.slots[0].owner).failover_quorum:
        return ""
    return f"the newest commits may be only on {', '.join(gone)}"


def _describe_serve_timeout(group: Group) -> list[str]:
    if not any(is_timed(group, slot) for slot in group.slots):
        return []
    if (timeout_ms := serve_timeout_ms(group)) is None:
        return [
            f"There is no time limit for an owner to serve; set one with: "
            f"coordctl group set {group.name} --serve-timeout DURATION"
        ]
    return [
        f"An owner that does not serve for {timeout_ms} ms is replaced, if failover is automatic "
        f"and a healthy member has all its data."
    ]


def _describe_failsafe(view: LeaderView, group: Group) -> list[str]:
    if group.failsafe is None:
        return []
    state = view.state
    status = assess_failsafe(state, group, view.wall_ms, view)
    if status.readiness is Readiness.READY:
        limit = format_wait(group.spec.failsafe_ms)
        lines = [f"Failsafe mode: it would survive an outage of the nodes of up to {limit}."]
    elif status.readiness is Readiness.WAITING:
        lines = [f"Failsafe mode: {status.reason}"]
    else:
        lines = [f"Failsafe mode: it would not survive an outage of the nodes: {status.reason}"]
    successors = ", ".join(
        f"{entry.member} ({successor_state(state, group, entry).replace('_', ' ')})"
        for entry in sorted(group.failsafe.successors, key=lambda entry: entry.member)
    )
    lines.append(f"Successors: {successors or 'none'}.")
    owner = state.owner_of(group.name)
    return lines + [
        f"{session.member} is not eligible: {failsafe.why_ineligible(state, session)}."
        for session in list_unregistered(state, group, view.wall_ms)[:8]
        if session is not owner
    ]


def _count_unplaced(count: int, choice: Choice, ranking: Ranking) -> int:
    """How many of `count` slots get no successor. `choice` covers the first SLOTS_TRIED."""
    if count <= SLOTS_TRIED or (choice.waiting and not choice.full):
        return count - len(choice.grants)
    spare = sum(
        c.session.capacity - c.load if c.session.capacity else count for c in ranking.eligible
    )
    return max(0, count - spare)


def _find_unfit(group: Group, ranking: Ranking) -> dict[MemberId, str]:
    """Eligible standbys that are unfit while there is a primary."""
    owners = {slot.owner for slot in group.slots} - {NO_SESSION}
    return {
        candidate.session.member: why
        for candidate in ranking.eligible
        if owners
        and candidate.session.handle not in owners
        and (why := why_unfit(group, candidate.report) or candidate.unusable)
    }


def _describe_unfit(member: str, why: str) -> str:
    return f"{member} is unfit: {why}. It gets no clients, but a failover may still promote it."


def _merge_verdicts(ranking: Ranking, unfit: dict[MemberId, str]) -> tuple[Verdict, ...]:
    verdicts = [verdict for verdict in ranking.verdicts if verdict.member not in unfit]
    return (*verdicts, *(Verdict(member=m, reason=f"unfit: {why}") for m, why in unfit.items()))


def _describe_replication(view: LeaderView, members: Iterable[Member]) -> list[str]:
    return [
        f"{member.id}: replication state {report.replication.summary()}."
        for member in members
        if (report := view.reports.get(member.session)) and report.replication
    ]


def _vacant_slots(group: Group) -> list[SlotIndex]:
    """Slots that have lost their owner."""
    return [
        SlotIndex(i) for i, slot in enumerate(group.slots) if slot.owner == NO_SESSION and slot.term
    ]


def _propose_successor(view: LeaderView, group: Group) -> str:
    vacant = _vacant_slots(group)
    if group.lock:
        vacant = [i for i in vacant if locks.awaits_operator(group, group.slots[i].vacant_cause)]
    vacant = vacant[:1]
    if not vacant:
        return ""
    if blocker := why_blocked_by_restore(view, group):
        return blocker
    if is_waiting(view.state, group):
        return assess_failsafe(view.state, group, view.wall_ms, view).reason
    slot, ranking = group.slots[vacant[0]], rank_for(view, group, vacant)
    if ranking.rejections and not ranking.eligible:
        why = "; ".join(f"{m}: {text}" for m, text in sorted(ranking.rejections.items())[:4])
        return (
            f"no successor can be proposed: no member is eligible ({why}); start a healthy member, "
            f"or see what would be lost: {failover_command(group, vacant[0])} --dry-run"
        )
    if not why_blocked(view, group, slot, slot.vacant_cause):
        return ""
    if not ranking.eligible:
        return "no successor can be proposed: no member is eligible"
    best = ranking.accepted[0]
    losses = "; ".join(list_losses(view, group, vacant[0], best))
    losses = losses or "no known data loss"
    return (
        f"proposed successor is {best.member} ({losses}): "
        f"{failover_command(group, vacant[0], best.member)}"
    )


def explain_member(view: LeaderView, name: GroupName, member: str) -> Explanation:
    """The group's explanation, with a summary of why this member is primary, or why it is not."""
    group = get_group(view, name)
    record = view.state.members.get(name, {}).get(MemberId(member))
    if record is None:
        names = ", ".join(sorted(view.state.members.get(name, {}))[:12]) or "none yet"
        raise NotFound(
            f"group '{name}' has no member '{member[:60]}' (members: {names})",
            group=name,
            member=member[:60],
        )
    of_group = explain(view, name)
    lines = _describe_member(view, group, record, of_group.successor)
    return replace(of_group, summary=tuple(filter(None, (*lines, of_group.obstacle))))


def _describe_member(view: LeaderView, group: Group, record: Member, successor: str) -> list[str]:
    member, session = record.id, view.state.sessions.get(record.session)
    owned = [index for index, slot in enumerate(group.slots) if slot.owner == record.session]
    if session and owned:
        lines = [_describe_slot(view, group, index) for index in owned[:4]]
        if len(owned) > 4:
            lines.append(f"... and it owns {len(owned) - 4} more slots")
        return lines
    if session is None:
        cause = record.ended_cause.name.lower()
        queued = " Its next session opens when the old one ends." if record.queued else ""
        lines = [f"{member} is not live ({cause}), so it owns nothing.{queued}"]
        if group.failsafe is not None and failsafe.find(group.failsafe, record.id):
            lines += _describe_failsafe(view, group)[:2]
        return lines
    lost = frozenset(slot.owner for slot in group.slots[:1] if slot.owner != NO_SESSION)
    ranking = rank_for(view, group, _vacant_slots(group) or [SlotIndex(0)], lost)
    verdict = next(v for v in ranking.verdicts if v.member == member)
    unfit = _find_unfit(group, ranking)
    if record.id in unfit:
        lines = [_describe_slot(view, group, 0), _describe_unfit(member, unfit[record.id])]
    elif not verdict.accepted:
        lines = [f"{member} is not primary and is not eligible: {verdict.reason}."]
    else:
        order = sorted((s.member for s in ranking.accepted), key=lambda id: id != successor)
        index = order.index(member)
        lines = [_describe_slot(view, group, 0), _why_stays(view, group, session)]
        if index == 0:
            lines.append(f"{member} is next in line ({verdict.reason.removeprefix('first: ')}).")
        else:
            ahead = ", ".join(order[:index][:4])
            lines.append(f"{member} is eligible, and ranks after {ahead} ({verdict.reason}).")
    return lines + _describe_replication(view, [record]) + _describe_probes(view, [record])


def _why_stays(view: LeaderView, group: Group, other: Session) -> str:
    """Why a live owner keeps its slot although `other` is there."""
    owner = view.state.sessions.get(group.slots[0].owner)
    if owner is None:
        return "The slot has no owner."
    if owner.lock:
        return f"{owner.member} keeps the lock until it releases it."
    if len(group.slots) > 1:
        return "Slots are distributed by weight and capacity."
    if other.priority > owner.priority:
        if group.spec.failback == Failback.NEVER:
            return (
                f"{other.member} has the higher priority, but failback is off, so the primary "
                f"stays: coordctl switchover {group.name} --to {other.member}"
            )
        if blocker := why_blocked(view, group, group.slots[0], Cause.NONE):
            return f"{other.member} has the higher priority, but there is no failback: {blocker}."
        return (
            f"{other.member} has the higher priority, and the healthy standby with the highest "
            "one takes over after failback_hold."
        )
    return f"{owner.member} is alive, and a live primary is not replaced without a reason."


def _describe_probes(view: LeaderView, members: Iterable[Member]) -> list[str]:
    """A line for each member whose address failed its last probe."""
    return [
        f"{member.id}: {view.probes[member.session].detail}, probed by the leader."
        for member in members
        if member.session in view.probes and not view.probes[member.session].ok
    ]


def _describe_objective(view: LeaderView, group: Group) -> str:
    """How many failovers met the group's objective."""
    objective_ms = group.spec.objective_ms
    stats = summarize_delays(view.state.history.get(group.name, ()), objective_ms)
    if not objective_ms:
        return ""
    unknown = f" Failovers of unknown duration: {stats.unknown}." if stats.unknown else ""
    if not stats.failovers:
        return unknown and f"Objective {objective_ms} ms.{unknown}"
    return (
        f"Objective {objective_ms} ms: met by {stats.within_objective} of {stats.failovers} "
        f"failovers (median {stats.median_ms} ms, p99 {stats.p99_ms} ms).{unknown}"
    )


def _describe_slot(view: LeaderView, group: Group, index: int) -> str:
    slot = group.slots[index]
    label = group.name if len(group.slots) == 1 else f"{group.name}, slot {index}"
    owner = view.state.sessions.get(slot.owner)
    history = view.state.history.get(group.name, ())
    granting = next(
        (
            t
            for t in reversed(history)
            if any(m.slot == index and m.term == slot.term for m in t.moves)
        ),
        None,
    )
    if owner is not None:
        why = f" ({_describe_grant(granting, index)})" if granting and granting.evidence else ""
        moving = f"; being handed over to {slot.release.to or 'another'}" if slot.release else ""
        role = "holds the lock" if owner.lock else "is primary"
        line = f"{label}: {owner.member} {role} under term {slot.term}{why}{moving}."
        return line if owner_serves(slot) else f"{line} {_describe_not_serving(slot, owner)}"
    if slot.min_hold_ms:
        return f"{label}: {locks.describe_min_hold(slot)}."
    if group.lock and not locks.awaits_operator(group, slot.vacant_cause):
        return f"{label}: nobody holds the lock."
    if slot.term == 0:
        return f"{label}: no member has been primary yet."
    if is_waiting(view.state, group):
        cause = slot.loss_cause.name.lower()
        return f"{label}: no member has been granted the slot since {slot.last_member} ({cause})."
    blocker = choose(view, group, {SlotIndex(index): slot.vacant_cause}).waiting
    if not blocker and must_hold(group, slot.vacant_cause):
        blocker = f"waiting for the group's hold of {group.spec.hold_ms} ms"
    blocker = blocker or "a successor is being promoted"
    cause = slot.loss_cause.name.lower()
    return f"{label}: no primary since {slot.last_member} ({cause}): {blocker}."


def _describe_grant(granting: Transition, index: int) -> str:
    """The evidence is about the previous owner, but stands beside the name of the present one."""
    move = next(move for move in granting.moves if move.slot == index)
    if not move.old:
        return granting.evidence
    old = "its previous session" if move.old == move.new else f"its predecessor {move.old}"
    text = name_old_owner(granting.evidence, [old])
    if old in text or granting.actor or granting.cause == Cause.VACANT:
        return text
    return f"replacing {old}: {text}"


def _describe_not_serving(slot: Slot, owner: Session) -> str:
    detail = state_detail(slot, owner).rstrip(".")
    return f"It is {slot_state(slot).value} and gets no clients{f': {detail}' if detail else ''}."


def _find_lost_sessions(view: LeaderView, group: Group, what_if: str) -> frozenset[Handle]:
    """The sessions that `what_if` removes. Raises NotFound for an unknown member, zone or
    region."""
    live = view.state.sessions_in(group.name)
    match what_if.split():
        case []:
            return frozenset(slot.owner for slot in group.slots[:1] if slot.owner != NO_SESSION)
        case ["lose", "zone" | "region" as kind, *words] if words:
            handles = {s.handle for s in live if getattr(s, kind).split() == words}
        case ["lose", name]:
            handles = {s.handle for s in live if s.member == name}
            handles = handles or {s.handle for s in live if name in (s.zone, s.region)}
            handles = handles or {s.handle for s in live if name == f"zone-{s.zone}"}
        case _:
            raise InvalidArgument(
                f"invalid what-if '{what_if[:60]}'; expected lose MEMBER, lose zone Z, or "
                f"lose region R",
                field="what_if",
            )
    if not handles:
        places = sorted({f"zone {s.zone}" for s in live if s.zone} | {s.member for s in live})
        raise NotFound(
            f"group '{group.name}' has no live member that matches '{what_if[:60]}'; "
            f"choose from: {', '.join(places[:12]) or 'no live members'}",
            group=group.name,
        )
    return frozenset(handles)
