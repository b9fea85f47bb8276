"""Chooses successors for slots that are vacant or about to be.

Planning a handover, granting and explaining all use `rank_for` (which members are eligible) and
`why_blocked` (whether the group may change owners), so they cannot disagree.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace

from coord.core import failsafe, locks
from coord.core.commands import Grant
from coord.core.fsm.transfers import at_capacity, count_slots, must_hold
from coord.core.ids import NO_SESSION, TERM_COUNTER_BITS, Handle, SlotIndex, Term, WallMs
from coord.core.planning.not_serving import may_replace
from coord.core.planning.placement import Recipient, spread
from coord.core.planning.ranking import Candidate, Ranking, rank, why_ineligible
from coord.core.planning.view import LeaderView
from coord.core.serving import owner_serves
from coord.core.state import (
    UNKNOWN_HEIRS,
    Cause,
    FailoverMode,
    Group,
    Session,
    Slot,
    State,
    Verdict,
)

FULL = "all fit members are at their capacity"
FAILOVERS = frozenset({Cause.EXPIRED, Cause.WITNESSED, Cause.UNHEALTHY})
"""Causes that count towards `max_failovers`."""
OPERATOR_CAUSES = frozenset(
    {Cause.SWITCHOVER, Cause.MANUAL, Cause.DRAINED, Cause.ASSERTED, Cause.DRILL, Cause.REMOVED}
)
"""Causes of moves that an operator requested. Manual mode and pauses do not block them."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Choice:
    grants: tuple[Grant, ...] = ()
    verdicts: tuple[Verdict, ...] = ()
    waiting: str = ""
    """Why some free slot was not granted. Empty if all were."""
    full: bool = False
    """The only reason is that all fit members are at their capacity."""


def rank_for(
    view: LeaderView,
    group: Group,
    indexes: Sequence[SlotIndex],
    without: frozenset[Handle] = frozenset(),
    *,
    planned: bool = False,
) -> Ranking:
    """Ranks the live members, except `without`, as successors for these slots. `planned`: the move
    can wait until the primary has made a standby promotable."""
    slots = [group.slots[index] for index in indexes]
    last_owners = {slot.last_member for slot in slots}
    if all(slot.owner == NO_SESSION for slot in slots):
        last_owners.update(group.heirs[:1])  # The last one that accepted writes.
    load = count_slots(view.state, group, indexes)
    last = view.state.members.get(group.name, {}).get(slots[0].last_member) if slots else None
    return rank(
        view.state,
        group,
        [
            replace(
                c,
                load=load[c.session.handle],
                last_owner=c.session.member in last_owners,
                as_promotable=planned and c.report.can_sync,
            )
            for c in view.candidates(group, without)
        ],
        last_zone=last.zone if last else "",
        last_region=last.region if last else "",
        max_progress=view.max_progress(group),
    )


def choose(
    view: LeaderView,
    group: Group,
    free: Mapping[SlotIndex, Cause],
    *,
    without: frozenset[Handle] = frozenset(),
    ended: frozenset[Handle] = frozenset(),
) -> Choice:
    """Chooses successors. `free` maps each slot to the cause by which it loses or has lost its
    owner.

    `ended` are the sessions that end in the same entry, and those in `without` are not considered.
    An owner that only releases a slot gets it back if no other member can take it.
    """
    if waiting := why_blocked_by_restore(view, group):
        return Choice(waiting=waiting)
    ranking = rank_for(view, group, list(free), ended | without)
    assignment = _Assignment(view, group, ranking, ended)
    assignment.assign(free)
    grants = tuple(assignment.grants[index] for index in free if index in assignment.grants)
    forced = {view.state.sessions[grant.to].member for grant in grants if grant.forced}
    overridden = [
        Verdict(
            member=member,
            accepted=True,
            reason=", although ".join(
                filter(None, ("chosen by an operator", ranking.rejections.get(member)))
            ),
        )
        for member in sorted(forced)
    ]
    full = False
    if len(grants) < len(free):
        full = bool(ranking.accepted) and not assignment.waiting
        waiting = FULL if full else assignment.waiting or "no member is fit"
    return Choice(
        grants=grants,
        verdicts=(*overridden, *(v for v in ranking.verdicts if v.member not in forced)),
        waiting=waiting,
        full=full,
    )


class _Assignment:
    """Distributes free slots over ranked members, within their capacities."""

    def __init__(
        self, view: LeaderView, group: Group, ranking: Ranking, ended: frozenset[Handle]
    ) -> None:
        self.grants: dict[SlotIndex, Grant] = {}
        self.waiting = ""
        self._view, self._group, self._ranking, self._ended = view, group, ranking, ended
        self._eligible = {candidate.session.member: candidate for candidate in ranking.eligible}
        self._load = {c.session.handle: c.load for c in ranking.candidates.values()}
        self._queued = {
            handle: self._queued_session(handle) for handle in ended if group.spec.resume
        }

    def assign(self, free: Mapping[SlotIndex, Cause]) -> None:
        rest = []
        blocked: dict[object, str] = {}  # Thousands of slots share a few answers.
        for index, cause in free.items():
            slot = self._group.slots[index]
            key = (cause, slot.term == 0, slot.vacant_since_ms, slot.request, slot.min_hold_ms)
            if key not in blocked:
                blocked[key] = why_blocked(self._view, self._group, slot, cause)
            if self._grant_to_target(index, slot, blocked[key]) or self._resume(index, slot):
                continue
            if not blocked[key] and self._replace_not_serving(index, slot):
                continue
            if not blocked[key]:
                rest.append(index)
                continue
            # Granting the slot to its last owner is not a failover, so it is allowed.
            self.waiting = blocked[key]
            last = self._eligible.get(slot.last_member)
            if last is not None and not (last.awaiting_report or last.session.lock):
                self._grant(index, last.session)
        if rest:
            self._distribute(rest)

    def _grant(self, index: SlotIndex, to: Session, *, forced: bool = False) -> bool:
        load, slot = self._load.get(to.handle, 0), self._group.slots[index]
        if at_capacity(to, load):
            return False
        self._load[to.handle] = load + 1
        self.grants[index] = Grant(
            group=self._group.name,
            slot=index,
            judged_term=slot.term,
            judged_owner=slot.owner,
            to=to.handle,
            forced=forced,
        )
        return True

    def _grant_to_target(self, index: SlotIndex, slot: Slot, blocked: str) -> bool:
        """Grants to the member that the release request names, if that still applies."""
        request = slot.request
        target = self._ranking.candidates.get(request.to) if request else None
        if request is None or target is None:
            return False
        if request.cause not in OPERATOR_CAUSES:
            # After a failure, rank the candidates again instead of using the request's target.
            released = slot.owner != NO_SESSION and slot.owner not in self._ended
            if blocked or not released or request.cause == Cause.UNHEALTHY:
                return False
        elif _paused_since_vacant(self._group, slot):
            return False
        session = target.session
        # The operator's override covers the session that existed then, not a later one.
        if request.forced and session.opened_index < request.asked_index and not session.refused:
            return self._grant(index, session, forced=True)
        return request.to in self._eligible and self._grant(index, session)

    def _replace_not_serving(self, index: SlotIndex, slot: Slot) -> bool:
        """An owner that only ran out of time keeps the slot, unless a member with all its data can
        take it. The request's target comes first."""
        owner, request = self._eligible.get(slot.last_member), slot.release
        if (
            owner is None
            or request is None
            or request.cause != Cause.UNHEALTHY
            or owner_serves(slot)
        ):
            return False
        others = [
            c
            for c in self._ranking.eligible
            if c is not owner and may_replace(self._view, self._group, owner.session, c)
        ]
        others.sort(key=lambda c: c.session.member != request.to)
        return any(self._grant(index, c.session) for c in (*others, owner))

    def _resume(self, index: SlotIndex, slot: Slot) -> bool:
        """Grants the slot to its owner's queued session, or reserves it for that session."""
        if not self._group.spec.resume or self._group.lock:
            return False
        if (queued := self._queued.get(slot.owner)) is not None:
            if self._group.failsafe is not None:
                return self._wait_for_registration(queued)
            if self._group.spec.max_lag:
                return self._wait_for(queued)
            return self._grant(index, queued)
        if (resumed := awaited_successor(self._view, self._group)) is not None:
            return self._wait_for_registration(resumed)
        last = self._eligible.get(slot.last_member)
        if last is None or slot.owner != NO_SESSION:
            return False
        if last.session.opened_at_ms != slot.vacant_since_ms or last.silent:
            return False  # A queued session opens in the entry that vacates the slot.
        if last.awaiting_report:
            return self._wait_for(last.session)
        return self._grant(index, last.session)

    def _queued_session(self, handle: Handle) -> Session | None:
        """The session that opens when this one ends, if it will be eligible. It has the old handle,
        which apply translates."""
        state = self._view.state
        old = state.sessions.get(handle)
        queued = state.members[old.group][old.member].queued if old else None
        if old is None or queued is None:
            return None
        new = replace(
            old,
            zone=queued.zone,
            region=queued.region,
            capacity=queued.capacity,
            nofailover=queued.nofailover,
            refused="",
        )
        return None if why_ineligible(state, self._group.spec, Candidate(session=new), -1) else new

    def _wait_for(self, session: Session) -> bool:
        self.waiting = f"waiting for a heartbeat of {session.member}, with its health and progress"
        return True

    def _wait_for_registration(self, session: Session) -> bool:
        self.waiting = f"waiting for {session.member} to become a successor in failsafe mode"
        return True

    def _distribute(self, indexes: list[SlotIndex]) -> None:
        group, accepted = self._group, self._ranking.accepted
        if accepted and all(session.lock for session in accepted):
            holders = {slot.owner for slot in group.slots}
            waiters = sorted(
                (s for s in accepted if s.handle not in holders), key=lambda s: s.handle
            )
            for index, session in zip(indexes, waiters, strict=False):
                self._grant(index, session)
            return
        if self._view.may_rank_by_progress(group):
            for candidate in self._ranking.candidates.values():
                if candidate.awaiting_report and not candidate.silent:
                    self._wait_for(candidate.session)
                    return
        # A lower tier gets only the slots for which the higher tiers have no capacity.
        owners = {group.slots[index].owner for index in indexes}
        tiers: dict[tuple[int, ...], list[Candidate]] = {}
        for number, c in enumerate(self._ranking.eligible):
            tier_key = (
                (c.silent, c.report.health, c.passed_over, c.in_start_grace)
                if group.spec.slots > 1
                else (number,)
            )
            tiers.setdefault((c.session.handle in owners, *tier_key), []).append(c)
        for _, tier in sorted(tiers.items()):
            if pending := next((c for c in tier if c.awaiting_report), None):
                self._wait_for(pending.session)
                return
            sessions = {c.session.handle: c.session for c in tier}
            recipients = [Recipient(s.handle, s.weight, s.capacity) for s in sessions.values()]
            for index, handle in spread(indexes, self._load, recipients).items():
                self._grant(index, sessions[handle])
            indexes = [index for index in indexes if index not in self.grants]
            if not indexes:
                return


def awaited_successor(view: LeaderView, group: Group) -> Session | None:
    """In failsafe mode, the resumed session of the last owner, while it is not yet eligible. The
    slot is reserved for it for one lease at most."""
    slot, now_ms = group.slots[0], view.leases.now_ms
    if group.failsafe is None or not group.spec.resume or slot.owner != NO_SESSION:
        return None
    session = view.state.session_of(group.name, slot.last_member)
    if session is None or session.opened_at_ms != slot.vacant_since_ms:
        return None
    waited_ms = now_ms - view.vacant_ms.get((group.name, SlotIndex(0)), now_ms)
    is_awaited = waited_ms < session.ttl_ms and failsafe.why_ineligible(view.state, session)
    return session if is_awaited else None


def hold_left_ms(view: LeaderView, group: Group, index: SlotIndex) -> int:
    """For how much longer `hold` delays the grant of this vacant slot."""
    if not must_hold(group, group.slots[index].vacant_cause):
        return 0
    if group.name in view.former_since_ms:  # The hold starts when the former primary has stopped.
        return group.spec.hold_ms
    now_ms = view.leases.now_ms
    return max(0, view.vacant_ms.get((group.name, index), now_ms) + group.spec.hold_ms - now_ms)


def ended_holds(view: LeaderView, group: Group) -> tuple[Term, ...]:
    """The value of `Open.holds_ended`."""
    if view.state.quiet_ms or (group.failsafe and group.failsafe.former_term):
        return ()
    return tuple(
        slot.term
        for index, slot in enumerate(group.slots)
        if slot.owner == NO_SESSION
        and must_hold(group, slot.vacant_cause)
        and not hold_left_ms(view, group, SlotIndex(index))
    )


def why_blocked(view: LeaderView, group: Group, slot: Slot, cause: Cause) -> str:
    """Why coord must not choose another member for this slot now. Empty if it may."""
    if locks.keeps_min_hold(slot, cause):
        return locks.describe_min_hold(slot)
    request = slot.request
    # An operator's request that names a member does not authorize any other member. In a drain, it
    # is coord that names one.
    requested = (
        (request.cause == Cause.DRAINED or (request.cause in OPERATOR_CAUSES and not request.to))
        if request
        else cause in OPERATOR_CAUSES
    )
    if (requested or cause == Cause.ASSERTED) and not _paused_since_vacant(group, slot):
        return ""
    if group.pause is not None:
        return f"the group is paused ({group.pause.reason or 'no reason given'})"
    if slot.term == 0:
        return ""  # The first grant is not a failover.
    if group.lock and not locks.awaits_operator(group, cause):
        return ""
    return why_only_by_operator(view.state, group, view.age_ms)


def why_only_by_operator(state: State, group: Group, age_ms: Callable[[WallMs], int]) -> str:
    """Why the group's settings allow no automatic failover now. Empty if they do."""
    if group.spec.failover == FailoverMode.MANUAL:
        return f"the group is in manual mode; run: {failover_command(group)}"
    limit = group.spec.max_failovers
    if limit and (count := recent_failovers(state, group, age_ms)) >= limit:
        return (
            f"{count} failovers in {group.spec.flap_window_ms // 1000} s reached max_failovers; "
            f"fix the cause, then run: {failover_command(group)}"
        )
    return ""


def failover_command(group: Group, slot: int | None = None, to: str = "MEMBER") -> str:
    """The command by which an operator grants this slot. Without --slot it would move slot 0."""
    command = f"coordctl failover {group.name} --to {to}"
    return command if len(group.slots) == 1 else f"{command} --slot {'N' if slot is None else slot}"


def why_blocked_by_restore(view: LeaderView, group: Group) -> str:
    """Why a restore prevents an automatic grant in this group. Empty if it does not."""
    state = view.state
    if state.quiet_ms:
        return f"{state.loss}: the old cluster's leases must expire first"
    if not state.settings.epoch or any(slot.owner != NO_SESSION for slot in group.slots):
        return ""
    first_term = state.settings.epoch << TERM_COUNTER_BITS
    stale = 0 < max(slot.term for slot in group.slots) < first_term
    command = f"coordctl failover {group.name} --to MEMBER"
    if group.heirs == UNKNOWN_HEIRS or (stale and (group.heirs or group.data)):
        # Progress cannot decide this: positions on histories that diverged are not comparable.
        return (
            f"{state.loss}, which does not show who has every commit; find the member "
            f"that was primary last, then: {command}"
        )
    if stale and group.spec.max_lag:
        unused = view.max_progress(group) < 0
        compared = {
            c.session.member
            for c in view.candidates(group)
            if c.report.progress >= 0 or c.session.nofailover or (unused and not c.awaiting_report)
        }
        if missing := sorted(state.members[group.name].keys() - compared):
            return (
                f"{state.loss}, and max_lag cannot be checked without the progress of "
                f"{', '.join(missing[:8])}; start what is missing, or: {command}"
            )
    return ""


def _paused_since_vacant(group: Group, slot: Slot) -> bool:
    """Whether a pause began after the slot became vacant. It then overrides the earlier request."""
    if group.pause is None or slot.owner != NO_SESSION:
        return False
    return group.pause.since_ms > slot.vacant_since_ms


def recent_failovers(state: State, group: Group, age_ms: Callable[[WallMs], int]) -> int:
    return sum(
        1
        for transition in state.history.get(group.name, ())
        if transition.cause in FAILOVERS
        and not transition.exempt
        and age_ms(transition.at_ms) < group.spec.flap_window_ms
        and any(move.new not in ("", move.old) for move in transition.moves)
    )
