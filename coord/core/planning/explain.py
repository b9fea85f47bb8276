"""Why a group is as it is, and what would happen if: the same sentences for log, CLI and page."""

from dataclasses import dataclass, field

from coord.core.fsm.restore import why_blocked_by_restore
from coord.core.ids import NOBODY, GroupName, Handle, MemberId, SlotIndex
from coord.core.leases import expiry_wait_ms
from coord.core.planning.assignment import (
    FULL,
    Choice,
    choose,
    is_paused,
    must_hold,
    rank_for,
    why_blocked,
)
from coord.core.planning.ranking import Ranking, why_unfit
from coord.core.planning.requests import get_group, list_losses
from coord.core.planning.view import View
from coord.core.slo import summarize_delays
from coord.core.state import (
    Cause,
    Failback,
    Group,
    Session,
    Slot,
    Verdict,
)
from coord.errors import InvalidArgument, NotFound

SLOTS_TRIED = 100
"""Clients poll explanations. Planning every slot of a large group would delay heartbeats."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Explanation:
    """An explanation. `worst_delay_ms`: at most so long without a primary if it crashed now."""

    summary: tuple[str, ...] = ()
    verdicts: tuple[Verdict, ...] = field(default_factory=tuple)
    successor: str = ""
    proposal: str = ""
    """Who should get a slot that coord must not give away by itself, and what would be lost."""
    worst_delay_ms: int = 0


def explain(view: View, name: GroupName, what_if: str = "") -> Explanation:
    """`what_if`: "lose MEMBER", "lose zone Z", "lose region R"; empty: the primary crashes."""
    group = get_group(view, name)
    if all(slot.term == 0 for slot in group.slots):
        summary = [f"{group.name}: nobody has been primary yet."]
    else:
        summary = [_now(view, group, place) for place in range(min(len(group.slots), 8))]
    if len(group.slots) > 8 and len(summary) > 1:
        summary.append(f"... and {len(group.slots) - 8} more slots")
    if group.pause and is_paused(group, view.wall_ms):
        why = f": {group.pause.reason}" if group.pause.reason else ", who gave no reason."
        summary.append(f"Paused by {group.pause.actor or 'an operator'}{why}")
    lost = _lost(view, group, what_if)
    hit = [SlotIndex(place) for place, slot in enumerate(group.slots) if slot.owner in lost]
    ranking = rank_for(view, group, hit or _vacant(group) or [SlotIndex(0)], lost)
    choice = choose(view, group, dict.fromkeys(hit[:SLOTS_TRIED], Cause.EXPIRED), without=lost)
    successor = view.state.sessions[choice.grants[0].to].member if choice.grants else ""
    question = f"we {what_if}" if what_if else "its primary crashed"
    held_back = ""
    if hit and not successor:
        held_back = why_blocked(view, group, group.slots[hit[0]], Cause.EXPIRED)
    worst_ms = 0
    if not hit:
        if what_if:
            summary.append(f"If {question}: no slot of this group is touched.")
    elif held_back:
        summary.append(f"If {question}: nobody would take over by itself: {held_back}.")
    elif not successor:
        why = choice.waiting if ranking.eligible else "no member is fit to take over"
        summary.append(f"If {question}: {why}.")
    else:
        left_ms = max((view.leases.left_ms(h) for h in lost), default=0)
        sessions = [view.state.sessions[handle] for handle in lost]
        wait_ms = max(expiry_wait_ms(s.ttl_ms, s.drift_ppm) for s in sessions)
        worst_ms = wait_ms + group.spec.hold_ms
        summary.append(
            f"If {question}: {successor} would take over within {worst_ms} ms "
            f"({left_ms + group.spec.hold_ms} ms if it happened this instant)."
        )
        if left := _unplaced(len(hit), choice, ranking):
            summary.append(f"{left} of its slots would have no owner: {choice.waiting or FULL}.")
    if not hit and what_if and (owner := view.state.owner_of(group.name)) is not None:
        successor = owner.member
    proposed = _proposal(view, group)
    if proposed and not any(proposed in line for line in summary):
        summary.append(f"{proposed[0].upper()}{proposed[1:]}")
    unfit = _unfit(group, ranking)
    summary += [_unfit_line(member, why) for member, why in unfit.items()][:8]
    summary += _replication(view, group)[:8]
    summary += _seen(view, group)
    if promise := _promise(view, group):
        summary.append(promise)
    return Explanation(
        summary=tuple(summary),
        verdicts=_verdicts(ranking, unfit),
        successor=successor if (hit or what_if) and not held_back else "",
        proposal=proposed,
        worst_delay_ms=worst_ms,
    )


def _unplaced(count: int, choice: Choice, ranking: Ranking) -> int:
    """How many of `count` slots get no successor. `choice` covers the first SLOTS_TRIED."""
    if count <= SLOTS_TRIED or choice.waiting not in ("", FULL):
        return count - len(choice.grants)
    room = sum(
        c.session.capacity - c.load if c.session.capacity else count for c in ranking.eligible
    )
    return max(0, count - room)


def _unfit(group: Group, ranking: Ranking) -> dict[MemberId, str]:
    """Eligible standbys that do not replicate although there is a primary."""
    owners = {slot.owner for slot in group.slots} - {NOBODY}
    return {
        one.session.member: why
        for one in ranking.eligible
        if owners and one.session.handle not in owners and (why := why_unfit(group, one.report))
    }


def _unfit_line(member: str, why: str) -> str:
    return f"{member} is unfit: {why}. It gets no clients, but a failover may still promote it."


def _verdicts(ranking: Ranking, unfit: dict[MemberId, str]) -> tuple[Verdict, ...]:
    verdicts = [verdict for verdict in ranking.verdicts if verdict.member not in unfit]
    return (*verdicts, *(Verdict(member=m, reason=f"unfit: {why}") for m, why in unfit.items()))


def _replication(view: View, group: Group) -> list[str]:
    return [
        f"{member.id}: replication state {report.replication.summary()}."
        for member in view.state.members.get(group.name, {}).values()
        if (report := view.reports.get(member.session)) and report.replication
    ]


def _vacant(group: Group) -> list[SlotIndex]:
    """Slots that have lost their owner."""
    return [
        SlotIndex(i) for i, slot in enumerate(group.slots) if slot.owner == NOBODY and slot.term
    ]


def _proposal(view: View, group: Group) -> str:
    vacant = _vacant(group)[:1]
    if not vacant:
        return ""
    if objection := why_blocked_by_restore(view, group):
        return objection
    slot, ranking = group.slots[vacant[0]], rank_for(view, group, vacant)
    if ranking.objections and not ranking.eligible:
        why = "; ".join(f"{m}: {text}" for m, text in sorted(ranking.objections.items())[:4])
        return (
            f"nobody can be proposed: no member passed its checks ({why}); start a fit member, or "
            f"see what would be lost: coordctl failover {group.name} --to MEMBER --dry-run"
        )
    if not why_blocked(view, group, slot, slot.vacant_cause):
        return ""
    if not ranking.eligible:
        return "nobody can be proposed: no member passed its checks"
    best = ranking.accepted[0]
    losses = "; ".join(list_losses(view, group, vacant[0], best))
    losses = losses or "nothing is known that would be lost"
    return (
        f"proposed is {best.member} ({losses}): coordctl failover {group.name} --to {best.member}"
    )


def explain_member(view: View, name: GroupName, member: str) -> Explanation:
    """Why this member is primary, or why it is not."""
    group = get_group(view, name)
    known = view.state.members.get(name, {}).get(MemberId(member))
    if known is None:
        there = ", ".join(sorted(view.state.members.get(name, {}))[:12]) or "none yet"
        raise NotFound(
            f"group '{name}' has no member '{member[:60]}' (members: {there})",
            group=name,
            member=member[:60],
        )
    session = view.state.sessions.get(known.session)
    owned = [place for place, slot in enumerate(group.slots) if session and _owns(slot, session)]
    if owned:
        told = [_now(view, group, place) for place in owned[:4]]
        if len(owned) > 4:
            told.append(f"... and it owns {len(owned) - 4} more slots")
        return Explanation(summary=tuple(told), successor=member)
    if session is None:
        cause = known.ended_cause.name.lower()
        queued = " Its next session waits for the old one's end." if known.queued else ""
        return Explanation(
            summary=(f"{member} is not live ({cause}), so it owns nothing.{queued}",)
        )
    lost = frozenset(slot.owner for slot in group.slots[:1] if slot.owner != NOBODY)
    ranking = rank_for(view, group, _vacant(group) or [SlotIndex(0)], lost)
    verdict = next(v for v in ranking.verdicts if v.member == member)
    unfit = _unfit(group, ranking)
    if known.id in unfit:
        told = [_now(view, group, 0), _unfit_line(member, unfit[known.id])]
    elif not verdict.accepted:
        told = [f"{member} is not primary and could not become it: {verdict.reason}."]
    else:
        place = [s.member for s in ranking.accepted].index(MemberId(member))
        told = [_now(view, group, 0), _why_stays(view, group, session)]
        if place == 0:
            told.append(f"{member} is next in line ({verdict.reason.removeprefix('first: ')}).")
        else:
            ahead = ", ".join(s.member for s in ranking.accepted[:place][:4])
            told.append(f"{member} is fit, and stands behind {ahead} ({verdict.reason}).")
    seen = _replication(view, group) + _seen(view, group)
    told += [line for line in seen if line.startswith(f"{member}:")]
    successor = ranking.accepted[0].member if ranking.accepted else ""
    return Explanation(summary=tuple(told), verdicts=_verdicts(ranking, unfit), successor=successor)


def _owns(slot: Slot, session: Session) -> bool:
    return slot.owner == session.handle


def _why_stays(view: View, group: Group, other: Session) -> str:
    """Why a live owner keeps its slot although `other` is there."""
    owner = view.state.sessions.get(group.slots[0].owner)
    if owner is None:
        return "The slot has no owner."
    if len(group.slots) > 1:
        return "Slots are shared out by weight and capacity; see how many each member owns."
    if other.priority > owner.priority:
        if group.spec.failback == Failback.NEVER:
            return (
                f"{other.member} has the higher priority, but failback is off, so the primary "
                f"stays: coordctl switchover {group.name} --to {other.member}"
            )
        return f"{other.member} has the higher priority and gets the role once it was fit for long."
    return f"{owner.member} is alive, and a live primary is not replaced without a reason."


def _seen(view: View, group: Group) -> list[str]:
    """Members whose address does not answer, although (or because) they are silent."""
    members = view.state.members.get(group.name, {}).values()
    return [
        f"{member.id}: {view.probes[member.session].detail}, seen from the leading node."
        for member in members
        if member.session in view.probes and not view.probes[member.session].ok
    ][:8]


def _promise(view: View, group: Group) -> str:
    """How much of the objective was kept."""
    objective_ms = group.spec.objective_ms
    known = summarize_delays(view.state.history.get(group.name, ()), objective_ms)
    if not objective_ms or not known.failovers:
        return ""
    return (
        f"Objective {objective_ms} ms: kept by {known.within_objective} of {known.failovers} "
        f"failovers (median {known.median_ms} ms, p99 {known.p99_ms} ms)."
    )


def _now(view: View, group: Group, place: int) -> str:
    slot = group.slots[place]
    what = group.name if len(group.slots) == 1 else f"{group.name}, slot {place}"
    owner = view.state.sessions.get(slot.owner)
    history = view.state.history.get(group.name, ())
    granting = next(
        (
            t
            for t in reversed(history)
            if any(m.slot == place and m.term == slot.term for m in t.moves)
        ),
        None,
    )
    if owner is not None:
        why = f" ({granting.evidence})" if granting and granting.evidence else ""
        moving = f"; being handed over to {slot.release.to or 'another'}" if slot.release else ""
        return f"{what}: {owner.member} is primary under term {slot.term}{why}{moving}."
    if slot.term == 0:
        return f"{what}: nobody has been primary yet."
    held_back = choose(view, group, {SlotIndex(place): slot.vacant_cause}).waiting
    if not held_back and must_hold(group, slot.vacant_cause):
        held_back = f"held back for {group.spec.hold_ms} ms, as the group asks"
    held_back = held_back or "a successor is being promoted"
    cause = slot.vacant_cause.name.lower()
    return f"{what}: no primary since {slot.last_member} ({cause}): {held_back}."


def _lost(view: View, group: Group, what_if: str) -> frozenset[Handle]:
    """Whoever would be gone. Raises NotFound for a member or place that there is not."""
    members = view.state.members.get(group.name, {}).values()
    live = [view.state.sessions[m.session] for m in members if m.session != NOBODY]
    match what_if.split():
        case []:
            return frozenset(slot.owner for slot in group.slots[:1] if slot.owner != NOBODY)
        case ["lose", "zone" | "region" as kind, name]:
            found = {s.handle for s in live if getattr(s, kind) == name}
        case ["lose", name]:
            found = {s.handle for s in live if s.member == name}
            found = found or {s.handle for s in live if name in (s.zone, s.region)}
            found = found or {s.handle for s in live if name == f"zone-{s.zone}"}
        case _:
            raise InvalidArgument(
                f"cannot tell what '{what_if[:60]}' means; ask for: lose MEMBER, lose zone Z, or "
                f"lose region R",
                field="what_if",
            )
    if not found:
        places = sorted({f"zone {s.zone}" for s in live if s.zone} | {s.member for s in live})
        raise NotFound(
            f"group '{group.name}' has nobody to lose there ('{what_if[:60]}'); there are: "
            f"{', '.join(places[:12]) or 'no live members'}",
            group=group.name,
        )
    return frozenset(found)
