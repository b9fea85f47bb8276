"""Completes the record of a transition with what its leader did not see itself.

The planner's timers begin with its leadership, and it knows only the message that ended a term. But
a release that follows an outage of the nodes means that the lease ran out long before. Nothing here
changes who gets a slot, or when.
"""

from dataclasses import replace
from typing import NamedTuple

from coord.core.commands import Reasoning
from coord.core.ids import WallMs
from coord.core.planning.assignment import FAILOVERS
from coord.core.planning.view import LeaderView
from coord.core.renewal_times import UNKNOWN, RenewalTimes, shortest_gap_ms
from coord.core.schedule import ScheduledAction
from coord.core.slo import IN_DRILL, OUTAGES
from coord.core.state import DRILL, DRILL_STARTED, Cause, Group, Session, Slot

NOT_RENEWED = "the lease was not renewed in time"
IN_FAILSAFE = "the primary may have continued for a while in failsafe mode"


class _Silence(NamedTuple):
    since_ms: int | None
    """The age of the last renewal that the term is known to have had. None: unknown."""
    cost_lease: bool


def of_loss(
    view: LeaderView,
    group: Group,
    slot: Slot,
    ending: Cause,
    reason: Reasoning,
    unrenewed_ms: int = 0,
) -> Reasoning:
    """For an owned slot. `ending` is how its term ends, whether or not that was requested.
    `unrenewed_ms` is from the owner's release: only it knows of lost acknowledgements."""
    owner = view.state.sessions[slot.owner]
    if view.renewals is None or owner.lock:
        return reason
    if slot.release and slot.release.asked_index < view.noop_index:
        asked_ms = _age_ms(view, slot.release.asked_at_ms) or 0
        earlier_ms = max(0, asked_ms - reason.decide_ms)
        detect_ms = max(0, reason.detect_ms - earlier_ms)
        reason = replace(reason, detect_ms=detect_ms, decide_ms=reason.decide_ms + earlier_ms)
    since_ms, cost_lease = _find_silence(view, view.renewals, group, slot, ending)
    if unrenewed_ms:
        cost_lease = True
        if since_ms is not None:
            since_ms = max(since_ms, min(unrenewed_ms, view.age_ms(slot.granted_at_ms)))
    if group.deleting or view.state.members[group.name][owner.member].removing:
        reason = _with_cause(reason, Cause.REMOVED)
    elif owner.refused:
        reason = _with_note(reason, f"its session was refused: {owner.refused}")
    elif ending in (Cause.EXPIRED, Cause.WITNESSED) and reason.cause not in OUTAGES:
        reason = _with_note(_with_cause(reason, ending), "the owner failed during this move")
    elif cost_lease and ending in (Cause.RELEASED, Cause.CLOSED):
        reason = _with_cause(reason, Cause.EXPIRED)
        rest = reason.evidence.removeprefix("the owner released the slot").lstrip(":; ")
        reason = _with_note(replace(reason, evidence=NOT_RENEWED), rest)
    if ending in OUTAGES and not slot.release and (actor := _drilled_by(view, slot, owner)):
        reason = _with_note(replace(reason, actor=reason.actor or actor), IN_DRILL)
    if since_ms is None:
        return _as_unknown(reason, "the nodes cannot tell how long they were down")
    if since_ms <= owner.ttl_ms // 2 and ending != Cause.ASSERTED:
        return reason  # It has missed no heartbeat.
    if view.leases.had_outage(since_ms, owner.ttl_ms):
        # The member may well have sent heartbeats.
        evidence = reason.evidence.replace(describe(reason.detect_ms), NOT_RENEWED)
        reason = _with_note(
            replace(reason, evidence=evidence), "the nodes were down, stalled or without a leader"
        )
    if group.failsafe and group.failsafe.armed and since_ms > owner.ttl_ms * 3 // 2:
        certain_ms = max(0, since_ms - group.failsafe.limit_ms - reason.decide_ms)
        return _as_unknown(replace(reason, detect_ms=certain_ms), IN_FAILSAFE)
    # The planner's figure for an expiry includes a wait for the release.
    seen_ms = reason.detect_ms - (reason.decide_ms if ending == Cause.EXPIRED else 0)
    detect_ms = max(0, seen_ms, since_ms - reason.decide_ms)
    evidence = reason.evidence.replace(describe(reason.detect_ms), describe(detect_ms))
    return replace(reason, detect_ms=detect_ms, evidence=evidence)


def describe(silent_ms: int) -> str:
    return f"no heartbeat for {silent_ms} ms"


def of_vacancy(view: LeaderView, group: Group, slot: Slot, reason: Reasoning) -> Reasoning:
    """For the grant of a vacant slot."""
    if not slot.term or group.lock:
        return reason
    if slot.loss_cause in (*OUTAGES, Cause.RESTORED):
        if reason.cause not in (Cause.MANUAL, Cause.ASSERTED):
            reason = _with_cause(reason, slot.loss_cause)
    elif reason.cause == slot.vacant_cause:
        reason = _with_cause(reason, slot.loss_cause)
    reason = replace(reason, detect_ms=slot.vacant_detect_ms, partial=slot.vacant_partial)
    if slot.vacant_cause == Cause.RESTORED:
        # The slot may have had other owners since the copy was made.
        reason = replace(reason, detect_ms=0, decide_ms=view.leases.now_ms - view.started_ms)
        reason = _as_unknown(reason, view.state.loss)
    elif (vacant_ms := _age_ms(view, slot.vacant_since_ms)) is None:
        reason = _as_unknown(reason, "the nodes cannot tell how long they were down")
    else:
        reason = replace(reason, decide_ms=max(reason.decide_ms, vacant_ms))
    lease_ms = group.spec.lease_ms or view.state.settings.lease_default_ms
    unconfirmed = slot.vacant_cause in (Cause.EXPIRED, Cause.RESTORED)
    if group.failsafe and unconfirmed and reason.decide_ms > lease_ms:
        limit_ms = max(group.failsafe.limit_ms, group.spec.failsafe_ms)
        certain_ms = max(0, reason.detect_ms + reason.decide_ms - limit_ms)
        return _as_unknown(replace(reason, detect_ms=0, decide_ms=certain_ms), IN_FAILSAFE)
    return reason


def _drilled_by(view: LeaderView, slot: Slot, owner: Session) -> str:
    """Who started a drill that is making this owner fail. Empty if there is none."""
    if not owner.drillable:
        return ""
    state = view.state
    starts = [
        (one.begun_ms, one.actor)
        for one in state.appointments.values()
        if one.group == owner.group and one.act == ScheduledAction.DRILL and one.begun_ms
    ]
    for entry in reversed(state.audit):
        if entry.at_ms < slot.granted_at_ms or (entry.target, entry.action) == (owner.group, DRILL):
            break
        if (entry.target, entry.action) == (owner.group, DRILL_STARTED):
            starts.append((entry.at_ms, entry.actor))
    at_ms, actor = max(starts, default=(UNKNOWN, ""))
    is_running = at_ms >= slot.granted_at_ms and view.age_ms(at_ms) < 3 * owner.ttl_ms
    return (actor or "an operator") if is_running else ""


def _find_silence(
    view: LeaderView, times: RenewalTimes, group: Group, slot: Slot, ending: Cause
) -> _Silence:
    """A member's heartbeats can resume before it releases a lost term, so this goes back through
    the gaps that the end of the term follows closely."""
    owner = view.state.sessions[slot.owner]
    certain_ms = owner.ttl_ms + (group.failsafe.limit_ms if group.failsafe else 0)
    gave_up = ending == Cause.RELEASED and slot.release is None
    fatal_ms = shortest_gap_ms(owner) if gave_up else certain_ms
    since_ms = _age_ms(view, times.latest.get(owner.handle, UNKNOWN))
    if since_ms is None:
        return _Silence(None, cost_lease=False)
    if (owned_ms := _age_ms(view, slot.granted_at_ms)) is not None:
        since_ms = min(since_ms, owned_ms)
    cost_lease = since_ms >= fatal_ms
    for gap in reversed(times.gaps.get(owner.handle, ())):
        began_ms, ended_ms = _age_ms(view, gap.began_ms), _age_ms(view, gap.ended_ms)
        if ended_ms is None or (gap.began_ms < gap.ended_ms and not gap.concerns(slot, owner)):
            break
        if began_ms is not None and began_ms - ended_ms < shortest_gap_ms(owner):
            continue  # The cluster's time has stepped.
        if since_ms >= owner.ttl_ms * 3 // 2 and ended_ms - since_ms > owner.ttl_ms // 4:
            break  # It may be such a step, which a restart of all nodes has made them forget.
        is_certain = began_ms is not None and began_ms - ended_ms >= certain_ms
        if ended_ms - since_ms >= _follows_within_ms(group, slot, owner, is_certain, gave_up):
            continue
        if began_ms is None:
            return _Silence(None, cost_lease)
        since_ms, cost_lease = began_ms, cost_lease or began_ms - ended_ms >= fatal_ms
    return _Silence(since_ms, cost_lease)


def _follows_within_ms(
    group: Group, slot: Slot, owner: Session, is_certain: bool, gave_up: bool
) -> int:
    """For how long renewals can go on after a gap in which the work ended."""
    repeated_ms = 2 * owner.ttl_ms  # By then a lost release has been sent again.
    if is_certain:
        return group.spec.release_timeout_ms + repeated_ms
    if gave_up:
        return repeated_ms
    # A node may have kept a dead member's heartbeat until there was a leader.
    return 0 if slot.release else owner.ttl_ms // 10


def _age_ms(view: LeaderView, at_ms: WallMs) -> int | None:
    """None if the time is unknown, or the nodes have restarted with wrong clocks."""
    return view.timeline.apparent_age_ms(at_ms, view.wall_ms) if at_ms else None


def _with_cause(reason: Reasoning, cause: Cause) -> Reasoning:
    return replace(reason, cause=cause, exempt=cause in FAILOVERS and reason.cause not in FAILOVERS)


def _with_note(reason: Reasoning, note: str) -> Reasoning:
    return replace(reason, evidence="; ".join(filter(None, (reason.evidence, note))))


def _as_unknown(reason: Reasoning, why: str) -> Reasoning:
    return _with_note(replace(reason, partial=True), why)
