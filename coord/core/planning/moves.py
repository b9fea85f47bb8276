"""Plans handovers from live owners. The owner is always asked to release the slot first.

The reasons, in order: the group is deleted or has fewer slots, the member is removed or drained,
the owner has not served for too long, it is unhealthy and a healthier standby exists, a member of
higher priority is back (failback), the load is uneven. Except for a removal, an owner is asked only
if another member would be granted the slot now. A drain and a failback also wait until that member
has caught up. Only a removal takes a slot from a lock. Failback and rebalancing wait for the end of
a rolling restart.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field

from coord.core.commands import AskedRelease, AskRelease, Command, Refuse
from coord.core.fsm.transfers import drained_place, is_eligible
from coord.core.ids import NO_SESSION, Handle, MemberId, MonoMs, SlotIndex, Term
from coord.core.locks import is_held_by_lock
from coord.core.planning import not_serving
from coord.core.planning.assignment import choose, rank_for, why_blocked
from coord.core.planning.catch_up import why_behind
from coord.core.planning.drain_order import POLL_MS, DrainQueue
from coord.core.planning.placement import Recipient, rebalance, spread
from coord.core.planning.ranking import HEALTHY, NO_REPORT, SMALL_LAG_MS, Candidate, rank, why_unfit
from coord.core.planning.view import LeaderView
from coord.core.serving import owner_serves
from coord.core.state import Cause, Failback, FailoverMode, Group, Pause

MOVES_AT_ONCE = 100
"""The most slots of a group to request in one round. Releasing a slot means stopping work, and a
member asked for thousands at once would have no time left for its heartbeats."""
BACKOFF_MS, BACKOFF_MAX_MS = 2_000, 60_000
"""The wait after a handover that ended with the same owner. It doubles with each one in a row."""
FORCED_MS = 20_000
"""For this long, a database that an operator has promoted may still report the objection that the
operator has overruled."""
RECHECK_MS = 200
"""Polling interval for changes that cause no event, such as a silent member resuming its heartbeats
or the end of a start grace period."""

Proposal = tuple[Command, str]
"""A command and its log message."""
Plan = tuple[Proposal | None, int | None]
"""The next move, and after how many ms to check the group again even without an event."""


@dataclass(slots=True)
class Timers:
    """What a leader remembers about one group's automatic handovers."""

    failback: tuple[Handle, MonoMs] | None = None
    """The session to fail back to, and since when it has been fit."""
    failback_progress: tuple[int, MonoMs] | None = None
    """The progress that it has to reach, and when the furthest standby was seen with that."""
    drained: tuple[Handle, MonoMs] | None = None
    """The drained owner whose slots move next, and since when this leader has known that."""
    requested: tuple[SlotIndex, Term, MemberId] | None = None
    """The last request, until its outcome is known: slot, term and owner."""
    backoff_ms: int = 0
    """Doubles whenever an asked owner gets its slot back, and is 0 after a handover succeeds."""
    retry_at_ms: int = 0
    """When that backoff ends, on the lease clock."""
    pause: tuple[Pause, MonoMs] | None = None
    """The latest pause with an end, and when this leader first saw it."""
    serve: not_serving.ServeTimers = field(default_factory=not_serving.ServeTimers)


def plan_move(view: LeaderView, group: Group, timers: Timers, drain_queue: DrainQueue) -> Plan:
    """The next release request or session refusal for this group, if any."""
    previous_failback, timers.failback = (
        timers.failback,
        None,
    )  # Kept only if `_failback` sets it again.
    if len(group.slots) > 1 and any(slot.release for slot in group.slots):
        return None, None  # One round at a time, so that each sees the result of the last.
    if (proposal := _plan_removal(view, group)) is not None:
        return proposal, None
    if group.slots[0].release or group.lock:
        return None, None
    proposal, drain_ms = _plan_drain(view, group, timers, drain_queue)
    if proposal or group.pause or group.spec.failover == FailoverMode.MANUAL:
        return proposal, drain_ms
    owned = [slot for slot in group.slots if slot.owner != NO_SESSION]
    if all(is_held_by_lock(view.state, slot) for slot in owned):
        return None, drain_ms
    if why_blocked(view, group, owned[0], Cause.NONE):
        return None, POLL_MS
    recheck_ms: int | None = _backoff_ms(view, group, timers)
    serve_ms = None
    if not recheck_ms:
        proposal, serve_ms = _replace_not_serving(view, group, timers)
    if not proposal and not recheck_ms and len(owned) == len(group.slots):
        if len(group.slots) == 1:
            proposal, recheck_ms = _replace_unhealthy(view, group)
            if not proposal and not recheck_ms and group.restart is None:
                proposal, recheck_ms = _failback(view, group, timers, previous_failback)
        elif not drain_ms and group.restart is None:
            proposal, recheck_ms = _rebalance(view, group)
    if proposal and isinstance(proposal[0], AskRelease):
        request = proposal[0].asked[0]
        timers.requested = (request.slot, request.term, group.slots[request.slot].last_member)
    return proposal, min(filter(None, (drain_ms, serve_ms, recheck_ms)), default=None)


def _backoff_ms(view: LeaderView, group: Group, timers: Timers) -> int:
    """A successor may stop being eligible while the owner releases, for example with a lag close
    to `max_lag`. That must not demote the owner again and again."""
    now_ms = view.leases.now_ms
    if timers.requested is not None:
        index, term, owner = timers.requested
        if index >= len(group.slots) or group.slots[index].last_member != owner:
            timers.requested, timers.backoff_ms = None, 0
        elif group.slots[index].term != term:
            timers.requested = None
            timers.backoff_ms = min(2 * timers.backoff_ms or BACKOFF_MS, BACKOFF_MAX_MS)
            timers.retry_at_ms = now_ms + timers.backoff_ms
    return max(0, timers.retry_at_ms - now_ms)


def _round_size(group: Group) -> int:
    return min(group.spec.max_moves or MOVES_AT_ONCE, MOVES_AT_ONCE)


def _is_uncertain(view: LeaderView, candidate: Candidate) -> bool:
    """Whether it may be dead or unfit. It can fill a vacant slot, but not replace a live owner."""
    return candidate.silent or candidate.awaiting_report or view.just_opened(candidate.session)


def _may_serve(candidate: Candidate) -> bool:
    return not candidate.passed_over and not candidate.session.not_serving


def _request_release(
    view: LeaderView,
    group: Group,
    slots: Sequence[SlotIndex],
    cause: Cause,
    reason: str,
    to: Sequence[MemberId] = (),
) -> Proposal:
    requests = tuple(
        AskedRelease(
            group=group.name,
            slot=slot,
            term=group.slots[slot].term,
            to=to[index] if to else MemberId(""),
        )
        for index, slot in enumerate(slots)
    )
    command = AskRelease(asked=requests, cause=cause, reason=reason, at_ms=view.wall_ms)
    return command, f"{group.name}: requesting release of {len(slots)} slot(s): {reason}"


def _owned_slots(group: Group, handle: Handle) -> list[SlotIndex]:
    return [SlotIndex(i) for i, slot in enumerate(group.slots) if slot.owner == handle]


def _plan_removal(view: LeaderView, group: Group) -> Proposal | None:
    """Handles deleted groups, removed members and surplus slots. The slots are released first, and
    then the session is refused."""
    state = view.state
    extra = [
        SlotIndex(index)
        for index, slot in enumerate(group.slots)
        if slot.owner != NO_SESSION
        and slot.release is None
        and (group.deleting or index >= group.spec.slots)
    ]
    extra = extra[:MOVES_AT_ONCE]
    if extra:
        reason = "the group is deleted" if group.deleting else "the group has fewer slots now"
        return _request_release(view, group, extra, Cause.REMOVED, reason)
    for member in state.members.get(group.name, {}).values():
        session = state.sessions.get(member.session)
        if session is None or session.refused or not (member.removing or group.deleting):
            continue
        owned = _owned_slots(group, session.handle)
        waiting = [slot for slot in owned if group.slots[slot].release is None]
        if waiting:
            batch = waiting[: _round_size(group)]
            return _request_release(view, group, batch, Cause.REMOVED, "the member is removed")
        if not owned:
            what = "group was deleted" if group.deleting else "member was removed by an operator"
            command = Refuse(handle=session.handle, reason=f"the {what}", at_ms=view.wall_ms)
            return command, f"{group.name}/{session.member}: the {what}"
    return None


def _plan_drain(view: LeaderView, group: Group, timers: Timers, drain_queue: DrainQueue) -> Plan:
    """Moves slots off drained members as soon as another member can take them."""
    state, previous, timers.drained = view.state, timers.drained, None
    for handle in {slot.owner: None for slot in group.slots if slot.owner != NO_SESSION}:
        session = state.sessions[handle]
        member = state.members[group.name][session.member]
        place = drained_place(state, session)
        if session.lock or not (member.drained or place):
            continue
        since_ms = previous[1] if previous and previous[0] == handle else view.leases.now_ms
        timers.drained = (handle, since_ms)
        slots = _owned_slots(group, handle)[: _round_size(group)]
        candidates = {c.session.handle: c for c in view.candidates(group)}
        uncertain = frozenset(h for h, c in candidates.items() if _is_uncertain(view, c))
        behind = {
            h for h, c in candidates.items() if h != handle and why_behind(view, group, slots[0], c)
        }
        free = dict.fromkeys(slots, Cause.DRAINED)
        grants = choose(view, group, free, without=uncertain | behind | {handle}).grants
        if not grants:
            return None, RECHECK_MS if uncertain or behind else None
        if any(why_behind(view, group, g.slot, candidates[g.to], since_ms) for g in grants):
            return None, RECHECK_MS
        if not member.drained and not drain_queue.may_leave(view, group.name):
            return None, drain_queue.poll_ms
        why = f"{place.replace(':', ' ')} is drained" if place else "the member is drained"
        # Without a name, a member that is behind could rank first by the time of the release.
        to = [state.sessions[grant.to].member for grant in grants] if behind else []
        return _request_release(
            view, group, [grant.slot for grant in grants], Cause.DRAINED, why, to
        ), None
    return None, None


def _standbys(view: LeaderView, group: Group) -> tuple[Candidate, ...]:
    """The eligible successors of the only slot's owner, best first."""
    return rank_for(view, group, [SlotIndex(0)], frozenset({group.slots[0].owner})).eligible


def _replace_not_serving(view: LeaderView, group: Group, timers: Timers) -> Plan:
    """Moves the slots of an owner that has been starting or failing for `serve_timeout`."""
    overdue, next_ms = timers.serve.overdue(view, group)
    if not overdue:
        return None, next_ms
    candidates = {c.session.handle: c for c in view.candidates(group)}
    for handle in dict.fromkeys(group.slots[index].owner for index in overdue):
        owner = candidates[handle]
        if owner.awaiting_report:
            continue  # It may have begun to serve while there was no leader.
        without = frozenset(
            other
            for other, c in candidates.items()
            if other == handle
            or _is_uncertain(view, c)
            or not not_serving.may_replace(view, group, owner.session, c)
        )
        slots = [index for index in overdue if group.slots[index].owner == handle]
        free = dict.fromkeys(slots[: _round_size(group)], Cause.UNHEALTHY)
        if grants := choose(view, group, free, without=without).grants:
            reason = not_serving.describe(group, owner.session, group.slots[slots[0]])
            to = [candidates[grant.to].session.member for grant in grants]
            moved = [grant.slot for grant in grants]
            return _request_release(view, group, moved, Cause.UNHEALTHY, reason, to), None
    return None, POLL_MS


def _replace_unhealthy(view: LeaderView, group: Group) -> Plan:
    """Replaces a failed or degraded primary, but only with a healthier standby."""
    owner = view.state.sessions[group.slots[0].owner]
    report = view.reports.get(owner.handle, NO_REPORT)
    if report.health == HEALTHY:
        return None, None
    healthier = [c for c in _standbys(view, group) if c.report.health < report.health]
    if not healthier:
        return None, None
    slot = group.slots[0]
    is_forced = group.data and slot.forced and view.age_ms(slot.granted_at_ms) < FORCED_MS
    if (is_forced and slot.starting) or _is_uncertain(view, healthier[0]):
        return None, RECHECK_MS
    reason = _describe_bad_health(view, owner.handle)
    to = healthier[0].session.member
    return _request_release(view, group, [SlotIndex(0)], Cause.UNHEALTHY, reason, [to]), None


def _describe_bad_health(view: LeaderView, owner: Handle) -> str:
    report = view.reports.get(owner, NO_REPORT)
    if report.health == HEALTHY:
        return ""
    health = "failed" if report.health > 1 else "degraded"
    detail = f": {report.detail}" if report.detail else ""
    return f"{view.state.sessions[owner].member} reports itself {health}{detail}"


def _failback(
    view: LeaderView, group: Group, timers: Timers, previous: tuple[Handle, MonoMs] | None
) -> Plan:
    """Fails back to a member of higher priority once it has been healthy for `failback_hold`."""
    if group.spec.failback != Failback.WHEN_HEALTHY:
        return None, None
    owner = view.state.sessions[group.slots[0].owner]
    healthy = [c for c in _standbys(view, group) if c.report.health == HEALTHY]
    healthy = [c for c in healthy if not why_unfit(group, c.report)]
    best = max(healthy, key=lambda c: (c.session.priority, -c.session.handle), default=None)
    if best is None or best.session.priority <= owner.priority:
        return None, None
    now_ms, to = view.leases.now_ms, best.session
    since_ms = previous[1] if previous and previous[0] == to.handle else now_ms
    timers.failback = (to.handle, since_ms)
    left_ms = since_ms + group.spec.failback_hold_ms - now_ms
    if left_ms > 0:
        return None, left_ms
    behind = group.spec.by_progress and _lacks_progress(view, group, timers, best, healthy[0])
    if best.passed_over:
        return None, POLL_MS
    if behind or best.in_start_grace or _is_uncertain(view, best):
        return None, RECHECK_MS
    if why_behind(view, group, SlotIndex(0), best, MonoMs(now_ms + left_ms)):
        return None, RECHECK_MS
    reason = f"{to.member} has priority {to.priority} and is fit again"
    return _request_release(view, group, [SlotIndex(0)], Cause.FAILBACK, reason, [to.member]), None


def _lacks_progress(
    view: LeaderView, group: Group, timers: Timers, candidate: Candidate, furthest: Candidate
) -> bool:
    """Whether the candidate is behind the furthest standby. Under load, a comparison at one instant
    shows only whose report is newer. So its lag decides, if it reports one. Otherwise it has to
    reach what the furthest standby had, at most a lease ago."""
    report, wanted = candidate.report, furthest.report.progress
    if owner_serves(group.slots[0]):
        if report.replication and report.replication.lag_ms is not None:
            return False
        mark, now_ms = timers.failback_progress, view.leases.now_ms
        valid_ms = max(candidate.session.ttl_ms, SMALL_LAG_MS)
        if mark is None or mark[0] < 0 or now_ms - mark[1] > valid_ms:
            mark = timers.failback_progress = (wanted, now_ms)
        wanted = min(wanted, mark[0])
    return report.progress < wanted


def _rebalance(view: LeaderView, group: Group) -> Plan:
    """Active-active: moves slots from members above their share to members below it."""
    # Ranked without their loads: a member at its capacity has a share, too.
    holders = frozenset(slot.owner for slot in group.slots if is_held_by_lock(view.state, slot))
    candidates = view.candidates(group, holders)
    max_progress = view.max_progress(group)
    ranking = rank(view.state, group, candidates, max_progress=max_progress)
    healthy = [c for c in ranking.eligible if c.report.health == HEALTHY]
    if any(c.awaiting_report for c in healthy):
        return None, RECHECK_MS
    mature = [c for c in healthy if not c.in_start_grace] or healthy
    ready = [c for c in mature if not _is_uncertain(view, c) and _may_serve(c)]
    slots_of: dict[Handle, list[SlotIndex]] = {}
    for index, slot in enumerate(group.slots):
        if slot.owner not in holders:
            slots_of.setdefault(slot.owner, []).append(SlotIndex(index))
    recipients = [Recipient(c.session.handle, c.session.weight, c.session.capacity) for c in ready]
    if group.spec.by_progress and max_progress >= 0:
        # The ranking changes with every report. If it broke the ties, slots would move forever.
        recipients.sort(key=lambda one: -len(slots_of.get(one.handle, ())))
    # An owner that is healthy and eligible, but not ready, keeps its slots and gets no more.
    stranded = [
        slot
        for c in candidates
        if c.report.health != HEALTHY or not is_eligible(view.state, c.session)
        for slot in slots_of.get(c.session.handle, ())
    ]
    if stranded and recipients:
        counts = {handle: len(slots) for handle, slots in slots_of.items()}
        moves = list(spread(stranded, counts, recipients).items())[: _round_size(group)]
    else:
        moves = rebalance(slots_of, recipients)[: _round_size(group)]
    if not moves:
        return None, RECHECK_MS if len(ready) < len(healthy) else None
    owners = {group.slots[slot].owner for slot, _ in moves}
    bad_health = _describe_bad_health(view, owners.pop()) if len(owners) == 1 else ""
    return _request_release(
        view,
        group,
        [slot for slot, _ in moves],
        Cause.REBALANCED,
        bad_health or "slots are rebalanced by weight",
        [view.state.sessions[to].member for _, to in moves],
    ), None
