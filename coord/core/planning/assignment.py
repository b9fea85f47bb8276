"""Who gets slots that are vacant, or about to be.

Planning a handover, granting and explaining all go through `rank_for` (which members are eligible)
and `why_blocked` (whether the group may change owners), so they cannot disagree.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from coord.core.commands import Grant
from coord.core.fsm.restore import why_blocked_by_restore
from coord.core.fsm.transfers import at_capacity, count_slots
from coord.core.ids import NOBODY, Handle, SlotIndex, WallMs
from coord.core.planning.placement import Recipient, spread
from coord.core.planning.ranking import Candidate, Ranking, rank, why_ineligible
from coord.core.planning.view import View
from coord.core.state import Cause, FailoverMode, Group, Session, Slot, State, Verdict

FULL = "all fit members are at their capacity"
FAILOVERS = frozenset({Cause.EXPIRED, Cause.WITNESSED, Cause.UNHEALTHY})
"""Causes that count towards the group's bound on automatic failovers."""
ORDERED = frozenset(
    {Cause.SWITCHOVER, Cause.MANUAL, Cause.DRAINED, Cause.ASSERTED, Cause.DRILL, Cause.REMOVED}
)
"""Causes by which an operator has asked for the move, so that manual groups and pauses allow it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Choice:
    grants: tuple[Grant, ...] = ()
    verdicts: tuple[Verdict, ...] = ()
    waiting: str = ""
    """Why a slot is not granted although it is free; empty: all were."""


def rank_for(
    view: View,
    group: Group,
    places: Sequence[SlotIndex],
    without: frozenset[Handle] = frozenset(),
) -> Ranking:
    """The live members, except `without`, as successors for these slots."""
    slots = [group.slots[place] for place in places]
    last_owners = {slot.last_member for slot in slots}
    if all(slot.owner == NOBODY for slot in slots):
        last_owners.update(group.heirs[:1])  # The last one that accepted writes.
    load = count_slots(view.state, group, places)
    last = view.state.members.get(group.name, {}).get(slots[0].last_member) if slots else None
    return rank(
        view.state,
        group,
        [
            replace(c, load=load[c.session.handle], last_owner=c.session.member in last_owners)
            for c in view.candidates(group, without)
        ],
        last_zone=last.zone if last else "",
        last_region=last.region if last else "",
        furthest=view.max_progress(group),
    )


def choose(
    view: View,
    group: Group,
    free: Mapping[SlotIndex, Cause],
    *,
    without: frozenset[Handle] = frozenset(),
    ended: frozenset[Handle] = frozenset(),
) -> Choice:
    """Successors for slots. `free` gives the cause by which each loses, or has lost, its owner.

    `ended` are sessions that end in the same entry; `without` are not considered. An owner that
    only releases may have the slot back if nobody else can.
    """
    if waiting := why_blocked_by_restore(view, group):
        return Choice(waiting=waiting)
    ranking = rank_for(view, group, list(free), ended | without)
    assignment = _Assignment(view, group, ranking, ended)
    assignment.assign(free)
    grants = tuple(assignment.grants[place] for place in free if place in assignment.grants)
    forced = {view.state.sessions[grant.to].member for grant in grants if grant.forced}
    overruled = [
        Verdict(
            member=member,
            accepted=True,
            reason=", although ".join(
                filter(None, ("chosen by an operator", ranking.objections.get(member)))
            ),
        )
        for member in sorted(forced)
    ]
    if len(grants) < len(free):
        waiting = assignment.waiting or (FULL if ranking.accepted else "no member is fit")
    return Choice(
        grants=grants,
        verdicts=(*overruled, *(v for v in ranking.verdicts if v.member not in forced)),
        waiting=waiting,
    )


class _Assignment:
    """Distributes free slots over ranked members, within their capacities."""

    def __init__(
        self, view: View, group: Group, ranking: Ranking, ended: frozenset[Handle]
    ) -> None:
        self.grants: dict[SlotIndex, Grant] = {}
        self.waiting = ""
        self._view, self._group, self._ranking, self._ended = view, group, ranking, ended
        self._fit = {candidate.session.member: candidate for candidate in ranking.eligible}
        self._load = {c.session.handle: c.load for c in ranking.candidates.values()}
        self._queued = {
            handle: self._queued_session(handle) for handle in ended if group.spec.resume
        }

    def assign(self, free: Mapping[SlotIndex, Cause]) -> None:
        rest = []
        blocked: dict[object, str] = {}  # Thousands of slots share a few answers.
        for place, cause in free.items():
            slot = self._group.slots[place]
            key = (cause, slot.term == 0, slot.vacant_since_ms, slot.request)
            if key not in blocked:
                blocked[key] = why_blocked(self._view, self._group, slot, cause)
            if self._to_target(place, slot, blocked[key]) or self._resume(place, slot):
                continue
            if not blocked[key]:
                rest.append(place)
                continue
            # Only its last owner may have it: that is no failover.
            self.waiting = blocked[key]
            last = self._fit.get(slot.last_member)
            if last is not None and not last.awaiting_report:
                self._give(place, last.session)
        if rest:
            self._distribute(rest)

    def _give(self, place: SlotIndex, to: Session, *, forced: bool = False) -> bool:
        load, slot = self._load.get(to.handle, 0), self._group.slots[place]
        if at_capacity(to, load):
            return False
        self._load[to.handle] = load + 1
        self.grants[place] = Grant(
            group=self._group.name,
            slot=place,
            judged_term=slot.term,
            judged_owner=slot.owner,
            to=to.handle,
            forced=forced,
        )
        return True

    def _to_target(self, place: SlotIndex, slot: Slot, blocked: str) -> bool:
        """Grants to the member that the release request names, if that still applies."""
        request = slot.request
        target = self._ranking.candidates.get(request.to) if request else None
        if request is None or target is None:
            return False
        if request.cause not in ORDERED:
            # After a failure the best member counts, not the one that was best at the request.
            released = slot.owner != NOBODY and slot.owner not in self._ended
            if blocked or not released or request.cause == Cause.UNHEALTHY:
                return False
        elif _paused_since_vacant(self._view, self._group, slot):
            return False
        session = target.session
        # The operator overruled the checks for the session of that time, not for a later one.
        if request.forced and session.opened_index < request.asked_index and not session.refused:
            return self._give(place, session, forced=True)
        return request.to in self._fit and self._give(place, session)

    def _resume(self, place: SlotIndex, slot: Slot) -> bool:
        """Grants to, or keeps the slot for, the session that its owner had queued."""
        if not self._group.spec.resume:
            return False
        if (queued := self._queued.get(slot.owner)) is not None:
            if self._group.spec.max_lag:
                return self._wait_for(queued)
            return self._give(place, queued)
        last = self._fit.get(slot.last_member)
        if last is None or slot.owner != NOBODY:
            return False
        if last.session.opened_at_ms != slot.vacant_since_ms or last.silent:
            return False  # A queued session opens in the entry that vacates the slot.
        return (
            self._wait_for(last.session)
            if last.awaiting_report
            else self._give(place, last.session)
        )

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

    def _distribute(self, places: list[SlotIndex]) -> None:
        group = self._group
        if group.spec.by_progress:
            for candidate in self._ranking.candidates.values():
                if candidate.awaiting_report and not candidate.silent:
                    self._wait_for(candidate.session)
                    return
        # Members of a worse tier get only what those of the better ones have no capacity for.
        owners = {group.slots[place].owner for place in places}
        tiers: dict[tuple[int, ...], list[Candidate]] = {}
        for number, c in enumerate(self._ranking.eligible):
            standing = (
                (c.silent, c.report.health, c.in_start_grace) if group.spec.slots > 1 else (number,)
            )
            tiers.setdefault((c.session.handle in owners, *standing), []).append(c)
        for _, tier in sorted(tiers.items()):
            if awaiting_report := next((c for c in tier if c.awaiting_report), None):
                self._wait_for(awaiting_report.session)
                return
            sessions = {c.session.handle: c.session for c in tier}
            seats = [Recipient(s.handle, s.weight, s.capacity) for s in sessions.values()]
            for place, handle in spread(places, self._load, seats).items():
                self._give(place, sessions[handle])
            places = [place for place in places if place not in self.grants]
            if not places:
                return


def must_hold(group: Group, cause: Cause) -> bool:
    """Whether `hold` delays the next grant: nothing but time says that the last owner stopped."""
    return bool(group.spec.hold_ms) and cause in (Cause.EXPIRED, Cause.RESTORED)


def why_blocked(view: View, group: Group, slot: Slot, cause: Cause) -> str:
    """Why coord must not choose another member for this slot now; empty: it may."""
    request = slot.request
    # An order that names a member allows no other one.
    ordered = (request.cause in ORDERED and not request.to) if request else cause in ORDERED
    if (ordered or cause == Cause.ASSERTED) and not _paused_since_vacant(view, group, slot):
        return ""
    if is_paused(group, view.wall_ms):
        assert group.pause is not None
        return f"the group is paused ({group.pause.reason or 'no reason given'})"
    if slot.term == 0:
        return ""  # A first owner is no failover.
    if group.spec.failover == FailoverMode.MANUAL:
        return f"the group fails over by hand only: coordctl failover {group.name} --to MEMBER"
    bound = group.spec.max_failovers
    if bound and (count := recent_failovers(view.state, group, view.wall_ms)) >= bound:
        return (
            f"{count} failovers in {group.spec.flap_window_ms // 1000} s, the group's bound; see "
            f"what is wrong, then: coordctl failover {group.name} --to MEMBER"
        )
    return ""


def _paused_since_vacant(view: View, group: Group, slot: Slot) -> bool:
    """A pause overrides the earlier order that left the slot vacant."""
    if group.pause is None or slot.owner != NOBODY:
        return False
    return is_paused(group, view.wall_ms) and group.pause.since_ms > slot.vacant_since_ms


def is_paused(group: Group, wall_ms: WallMs) -> bool:
    return group.pause is not None and not 0 < group.pause.until_ms <= wall_ms


def recent_failovers(state: State, group: Group, wall_ms: int) -> int:
    since_ms = wall_ms - group.spec.flap_window_ms
    return sum(
        1
        for transition in state.history.get(group.name, ())
        if transition.cause in FAILOVERS
        and transition.at_ms > since_ms
        and any(move.new not in ("", move.old) for move in transition.moves)
    )
