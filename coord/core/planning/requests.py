"""Validates an operator's switchover or failover against the leader's view.

Each operation returns the command to propose, or raises a `Rejected` that gives the reason.
"""

from dataclasses import replace

from coord.core import failsafe
from coord.core.commands import AskedRelease, AskRelease, Ending, Grant, Reasoning, Transfer
from coord.core.fsm.transfers import count_slots, may_lack_data, why_ineligible_by_state
from coord.core.ids import GroupName, MemberId, MonoMs, SlotIndex
from coord.core.planning import downtime, not_serving
from coord.core.planning.assignment import choose, failover_command, hold_left_ms, rank_for
from coord.core.planning.catch_up import lacking, why_behind
from coord.core.planning.failsafe_status import END_RESTORE_WAIT
from coord.core.planning.ranking import FAILED, NO_REPORT, why_unfit
from coord.core.planning.view import LeaderView
from coord.core.replication import ReplicationState
from coord.core.state import Cause, Group, Session, Slot
from coord.errors import Conflict, NotFound


def get_group(view: LeaderView, name: GroupName) -> Group:
    group = view.state.groups.get(name)
    if group is None:
        names = ", ".join(sorted(view.state.permanent_names())[:8]) or "none yet"
        raise NotFound(f"there is no group '{name}' (groups: {names})", group=name)
    return group


def get_slot(group: Group, slot: SlotIndex) -> Slot:
    if not 0 <= slot < group.spec.slots or slot >= len(group.slots):
        raise NotFound(
            f"group '{group.name}' has slots 0 to {group.spec.slots - 1}, not {slot}",
            group=group.name,
            slot=slot,
        )
    return group.slots[slot]


def _get_live_session(view: LeaderView, group: Group, member: str) -> Session:
    session = view.state.session_of(group.name, MemberId(member))
    if session is not None:
        return session
    live = sorted(session.member for session in view.state.sessions_in(group.name))
    raise Conflict(
        f"member '{member}' of group '{group.name}' is not live (live: "
        f"{', '.join(live) or 'none'}); start it, or name another",
        group=group.name,
        member=member,
    )


def _check_quiet_period(view: LeaderView, name: GroupName) -> None:
    if view.state.quiet_ms:
        raise Conflict(
            f"the cluster was restored from a backup, and grants nothing until the old cluster's "
            f"leases have expired (at most {view.state.quiet_ms} ms); wait for it with: "
            f"coordctl watch {name}; or, {END_RESTORE_WAIT}",
            group=name,
        )


def _check_grantable(
    view: LeaderView, group: Group, slot: SlotIndex, target: Session, *, asserted: bool = False
) -> None:
    """Raises Conflict if a rule that an operator cannot override forbids the grant."""
    load = count_slots(view.state, group, [slot])[target.handle]
    problem = why_ineligible_by_state(view.state, target, load, forced=True, asserted=asserted)
    if group.deleting:
        raise Conflict(f"group '{group.name}' is being deleted", group=group.name)
    if problem:
        raise Conflict(
            f"'{target.member}' cannot take over '{group.name}': {problem}; name another member",
            group=group.name,
            member=target.member,
        )


def _check_hold(view: LeaderView, group: Group, index: SlotIndex) -> None:
    slot = group.slots[index]
    if left_ms := hold_left_ms(view, group, index):
        raise Conflict(
            f"the hold of group '{group.name}' lasts another {left_ms} ms; try again then, or add "
            f"--now if {slot.last_member} has certainly stopped",
            group=group.name,
        )


def switchover(
    view: LeaderView,
    name: GroupName,
    slot: SlotIndex,
    to: str,
    *,
    reason: str = "",
    actor: str = "",
    request_id: str = "",
    cause: Cause = Cause.SWITCHOVER,
    since_ms: MonoMs | None = None,
    force: bool = False,
) -> AskRelease:
    """Builds a planned handover, which asks the owner to release. An empty `to` selects the best
    standby. If the successor only has to catch up, the Conflict has the fact `behind`, and also
    `unlisted` if its primary should make it promotable now. For `since_ms`, see `why_behind`;
    without it, a successor that only has to be made promotable is accepted."""
    group = get_group(view, name)
    current = get_slot(group, slot)
    owner = view.state.sessions.get(current.owner)
    if owner is None:
        raise Conflict(
            f"slot {slot} of group '{name}' has no owner to switch over from; grant it "
            f"with: {failover_command(group, slot)}",
            group=name,
        )
    if to == owner.member:
        raise Conflict(f"'{to}' is already the primary of '{name}'", group=name, member=to)
    if to:
        target = _get_live_session(view, group, to)
        _check_grantable(view, group, slot, target)
        if problem := rank_for(view, group, [slot], planned=True).rejections.get(target.member):
            raise Conflict(
                f"'{to}' cannot take over '{name}': {problem}; to force it: "
                f"{failover_command(group, slot, to)}",
                group=name,
                member=to,
            )
    else:
        ranking = rank_for(view, group, [slot], frozenset({owner.handle}), planned=True)
        if not ranking.accepted:
            why = "; ".join(f"{v.member}: {v.reason}" for v in ranking.verdicts)
            raise Conflict(
                f"no standby of '{name}' is fit to take over ({why or 'there is none'})", group=name
            )
        target = min(
            ranking.eligible,
            key=lambda c: (
                bool(view.succession(c.session.handle).obstacle),
                bool(why_unfit(group, c.report)),
                bool(lacking(view, group, slot, c.session)),
                bool(why_behind(view, group, slot, c, force=True)),
                may_lack_data(view.state, c.session),
            ),
        ).session
        to = target.member
    report = view.reports.get(target.handle, NO_REPORT)
    if report.replication and report.replication.state == ReplicationState.STOPPED:
        raise Conflict(
            f"'{to}' cannot take over '{name}': {why_unfit(group, report)}; to force it: "
            f"{failover_command(group, slot, to)}",
            group=name,
            member=to,
        )
    if not force and (obstacle := view.succession(target.handle).obstacle):
        raise Conflict(
            f"'{to}' cannot take over '{name}': {obstacle}. '{owner.member}' stays primary; "
            f"correct that, or risk an outage: coordctl switchover {name} --to {to} --force",
            group=name,
            member=to,
        )
    if not force and (missing := lacking(view, group, slot, target)):
        raise Conflict(
            f"'{to}' cannot take over '{name}': it lacks {missing}. '{owner.member}' stays "
            f"primary; see coordctl status, or accept that loss: coordctl switchover {name} "
            f"--to {to} --force",
            group=name,
            member=to,
            behind=f"it lacks {missing}",
        )
    successor = next(c for c in view.candidates(group) if c.session is target)
    unlisted = since_ms is not None and may_lack_data(view.state, target)
    # Commits would wait for a standby that is behind, so it has to catch up first.
    if unlisted and not why_behind(view, group, slot, successor, force=force):
        raise Conflict(
            f"'{to}' cannot take over '{name}' yet: '{owner.member}' has not made it a synchronous "
            f"standby, and stays primary; see the log of its agent, or accept data loss: "
            f"{failover_command(group, slot, to)}",
            group=name,
            member=to,
            behind="it is not promotable yet",
            unlisted=to,
        )
    if behind := why_behind(view, group, slot, successor, since_ms, force=force):
        raise Conflict(
            f"'{to}' cannot take over '{name}' yet: {behind}. '{owner.member}' stays primary; try "
            f"again when coordctl status shows that '{to}' has caught up, or accept that nobody "
            f"serves until then: {failover_command(group, slot, to)}",
            group=name,
            member=to,
            behind=behind,
        )
    return AskRelease(
        request_id=request_id,
        asked=(AskedRelease(group=name, slot=slot, term=current.term, to=MemberId(to)),),
        cause=cause,
        reason=reason or "switchover",
        actor=actor,
        at_ms=view.wall_ms,
    )


def failover(
    view: LeaderView,
    name: GroupName,
    slot: SlotIndex,
    to: str,
    *,
    now: bool,
    reason: str = "",
    actor: str = "",
    request_id: str = "",
) -> tuple[AskRelease | Transfer, list[str]]:
    """Builds a manual failover, even to an ineligible member. Also returns what it may lose.

    A live owner is asked to release the slot. If it does not, the grant waits for its lease to
    expire. With `now`, the operator asserts that the owner is dead, and the slot is granted
    immediately.
    """
    group = get_group(view, name)
    current = get_slot(group, slot)
    _check_quiet_period(view, name)
    target = _get_live_session(view, group, to)
    owner = view.state.sessions.get(current.owner)
    if owner is not None and owner.handle == target.handle:
        if not _awaits_override(view, group, owner):
            raise Conflict(f"'{to}' is already the primary of '{name}'", group=name, member=to)
        now = False  # It releases the slot, and is granted it again by force.
    _check_grantable(view, group, slot, target, asserted=now)
    if not now:
        _check_hold(view, group, slot)
    losses = list_losses(view, group, slot, target, owner, now)
    if owner is not None and not now:
        release = AskedRelease(group=name, slot=slot, term=current.term, to=target.member)
        return AskRelease(
            request_id=request_id,
            asked=(release,),
            cause=Cause.MANUAL,
            forced=True,
            reason=reason or "manual failover",
            actor=actor,
            at_ms=view.wall_ms,
        ), losses
    endings = () if owner is None else (Ending(handle=owner.handle, cause=Cause.ASSERTED),)
    grants = [
        Grant(
            group=name,
            slot=slot,
            judged_term=current.term,
            judged_owner=current.owner,
            to=target.handle,
            forced=True,
            former_stopped=now and group.failsafe is not None,
        )
    ]
    if owner is not None:
        grants += _reassign_other_slots(view, group, slot, target)
    reasoning = Reasoning(
        group=name,
        cause=Cause.ASSERTED if owner else Cause.MANUAL,
        detect_ms=not_serving.unserved_ms(view, current),
        evidence=reason
        or ("an operator asserted that the owner is dead" if owner else "manual failover"),
        actor=actor,
    )
    if owner is None:
        reasoning = downtime.of_vacancy(view, group, current, reasoning)
    else:
        reasoning = downtime.of_loss(view, group, current, Cause.ASSERTED, reasoning)
    return Transfer(
        request_id=request_id,
        endings=endings,
        grants=tuple(grants),
        reasons=(reasoning,),
        at_ms=view.wall_ms,
    ), losses


def may_yet_object(view: LeaderView, name: GroupName, member: str) -> bool:
    """Whether this is a database's new owner, of which it is not known yet if it needs force."""
    group, owner = view.state.groups.get(name), view.state.owner_of(name)
    if group is None or not group.data or owner is None or owner.member != member:
        return False
    slot = group.slots[0]
    return bool(slot.starting) and not slot.forced and not _awaits_override(view, group, owner)


def _awaits_override(view: LeaderView, group: Group, owner: Session) -> bool:
    """Whether this owner may be a database that refuses to open because it could lack commits."""
    report = view.reports.get(owner.handle, NO_REPORT)
    database = bool(group.data) or report.replication is not None
    return report.health == FAILED and database


def _reassign_other_slots(
    view: LeaderView, group: Group, slot: SlotIndex, target: Session
) -> tuple[Grant, ...]:
    """Successors for the other slots of an owner that is declared dead."""
    slots = list(group.slots)
    dead = slots[slot].owner
    slots[slot] = Slot(term=slots[slot].term, owner=target.handle)  # Counts towards its capacity.
    others = {
        SlotIndex(index): Cause.ASSERTED
        for index, other in enumerate(slots[: group.spec.slots])
        if other.owner == dead
    }
    return choose(view, replace(group, slots=tuple(slots)), others, ended=frozenset({dead})).grants


def list_losses(
    view: LeaderView,
    group: Group,
    slot: SlotIndex,
    target: Session,
    owner: Session | None = None,
    now: bool = False,
) -> list[str]:
    """The known risks of making `target` the primary."""
    losses = []
    problem = rank_for(view, group, [slot]).rejections.get(target.member)
    # The risk of overriding failsafe mode is listed below.
    if problem and not (now and problem == failsafe.why_ineligible(view.state, target)):
        losses.append(f"{target.member}: {problem}")
    if missing := lacking(view, group, slot, target):
        losses.append(f"{target.member} lacks {missing}")
    max_progress = view.max_progress(group)
    own = view.reports[target.handle].progress if target.handle in view.reports else -1
    if own >= 0 and max_progress > own:
        losses.append(f"{target.member} is {max_progress - own} behind the furthest member")
    if owner is not None and now:
        # Other nodes may have vouched for a later heartbeat, so a whole lease may be left.
        silent_ms = view.leases.silent_ms(owner.handle)
        losses.append(
            f"{owner.member} sent a heartbeat {silent_ms} ms ago and may still act as primary "
            f"for {owner.ttl_ms} ms: only resources that check terms are safe"
        )
    if now and (record := group.failsafe) and (record.armed or record.former_term):
        losses.append(
            f"in failsafe mode, an earlier primary that is still running continues until one of "
            f"the members that it asks for promises learns of the new term, or for up to "
            f"{max(record.limit_ms, record.former_wait_ms) // 1000} s"
        )
    return losses
