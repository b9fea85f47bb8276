"""Checks each planner decision against the group's settings and the leader's view at that time.

A pause or a report that arrives between a decision and its log entry does not void the decision, so
these settings cannot be checked from the log. Nothing here calls the planner's eligibility rules.
"""

from collections.abc import Iterator

from coord.core.commands import AskRelease, Command, Grant, Transfer
from coord.core.planning.ranking import FAILED, HEALTHY, NO_REPORT
from coord.core.planning.view import LeaderView
from coord.core.state import Cause, Failback, FailoverMode, Group, Session, Slot

AUTOMATIC = (Cause.UNHEALTHY, Cause.FAILBACK, Cause.REBALANCED)
PLANNED = (Cause.DRAINED, Cause.FAILBACK)
FAILURES = (Cause.EXPIRED, Cause.WITNESSED, Cause.UNHEALTHY)


def check_decision(view: LeaderView, command: Command) -> Iterator[str]:
    if isinstance(command, AskRelease) and command.cause in PLANNED and not command.cancel:
        yield from _check_obstacles(view, command)
    if isinstance(command, Transfer):
        for grant in command.grants:
            for problem in () if grant.forced else _check_grant(view, command, grant):
                member = view.state.sessions[grant.to].member
                yield f"{member} was chosen for {grant.group}/{grant.slot} despite {problem}"
    elif isinstance(command, AskRelease) and command.cause in AUTOMATIC and not command.cancel:
        for release in command.asked:
            group = view.state.groups[release.group]
            problems = list(_automation_limits(view, group))
            if view.state.sessions[group.slots[release.slot].owner].lock:
                problems.append("being a lock")
            if target := view.state.session_of(release.group, release.to):
                problems += _check_report(view, group, target)
                if command.cause == Cause.FAILBACK:
                    problems += _check_failback(view, group, target)
            for problem in problems:
                yield f"the owner of {group.name}/{release.slot} was demoted despite {problem}"


def _check_obstacles(view: LeaderView, command: AskRelease) -> Iterator[str]:
    for release in command.asked:
        group = view.state.groups[release.group]
        for one in _sessions(view, group):
            is_owner = one.handle == group.slots[release.slot].owner
            may_succeed = not is_owner and release.to in ("", one.member)
            if may_succeed and view.succession(one.handle).obstacle:
                yield f"{group.name}/{release.slot} may move to {one.member} despite its obstacle"


def _check_grant(view: LeaderView, command: Transfer, grant: Grant) -> Iterator[str]:
    group, to = view.state.groups[grant.group], view.state.sessions[grant.to]
    slot = group.slots[grant.slot]
    ending = {item.handle for item in command.endings}
    if to.handle in ending:  # It stands for the member's queued session, which has no report yet.
        if not group.spec.resume:
            yield "resume = false"
        return
    yield from _check_report(view, group, to)
    if to.member == slot.last_member or _operator_requested(slot, to):
        return
    if not _was_declared_dead(slot, command):
        yield from _automation_limits(view, group, first_owner=not slot.term)
    if group.spec.slots == 1 and not (slot.request and slot.request.to == to.member):
        for other in _sessions(view, group):
            if other.handle not in {*ending, slot.owner} and _certainly_eligible(
                view, group, other
            ):
                yield from _check_order(view, group, to, other)


def _operator_requested(slot: Slot, to: Session) -> bool:
    """Whether an operator asked for this move."""
    request = slot.request
    return request is not None and request.cause not in AUTOMATIC and request.to in ("", to.member)


def _was_declared_dead(slot: Slot, command: Transfer) -> bool:
    """`failover --now` names one slot, but has all slots of its owner filled."""
    causes = {ending.handle: ending.cause for ending in command.endings}
    return (causes.get(slot.owner) if slot.owner else slot.vacant_cause) == Cause.ASSERTED


def _automation_limits(
    view: LeaderView, group: Group, *, first_owner: bool = False
) -> Iterator[str]:
    spec = group.spec
    if group.pause:
        yield "the pause"
    crashed = any(slot.vacant_cause in FAILURES for slot in group.slots)
    if first_owner or (group.lock and not (crashed and spec.failover == FailoverMode.MANUAL)):
        return
    if spec.failover == FailoverMode.MANUAL:
        yield "failover = manual"
    recent = [
        item
        for item in view.state.history.get(group.name, ())
        if item.cause in FAILURES
        and not item.exempt
        and view.age_ms(item.at_ms) < spec.flap_window_ms
        and any(move.new and move.new != move.old for move in item.moves)
    ]
    if len(recent) >= spec.max_failovers > 0:
        yield f"max_failovers = {spec.max_failovers}"


def _check_report(view: LeaderView, group: Group, to: Session) -> Iterator[str]:
    report = view.reports.get(to.handle, NO_REPORT)
    if report.health == FAILED:
        yield f"{to.member} reporting itself failed"
    lag = max(_progress(view, other) for other in _sessions(view, group)) - report.progress
    if report.progress >= 0 and lag > group.spec.max_lag > 0:
        yield f"max_lag = {group.spec.max_lag}: {to.member} is {lag} behind a live member"


def _check_failback(view: LeaderView, group: Group, to: Session) -> Iterator[str]:
    if group.spec.failback == Failback.NEVER:
        yield "failback = never"
    if to.priority <= view.state.sessions[group.slots[0].owner].priority:
        yield "its priority"


def _check_order(view: LeaderView, group: Group, to: Session, other: Session) -> Iterator[str]:
    spec, ahead = group.spec, _progress(view, other) - _progress(view, to)
    if ahead < 0 and (spec.by_progress or spec.max_lag):
        return
    if view.reports.get(to.handle, NO_REPORT).health != HEALTHY:
        yield f"{other.member} being healthier"
    elif spec.by_progress and ahead > 0:
        yield f"by_progress: {other.member} is {ahead} ahead"
    elif other.priority > to.priority and not spec.start_grace_ms:
        yield f"the higher priority of {other.member}"


def _certainly_eligible(view: LeaderView, group: Group, session: Session) -> bool:
    """Errs towards False; lag is left to the caller."""
    member, report = (
        view.state.members[group.name][session.member],
        view.reports.get(session.handle),
    )
    return (
        report is not None
        and report.health == HEALTHY
        and not view.succession(session.handle).obstacle
        and view.leases.silent_ms(session.handle) < session.ttl_ms / 2
        and not (session.nofailover or session.refused or session.capacity)
        and not member.passed_over_ms  # It ranks last after it has failed to serve.
        and not (member.drained or member.removing or view.state.drained_places)
        and (not group.heirs or session.member in group.heirs)
        and _is_confirmed_successor(group, session)
    )


def _is_confirmed_successor(group: Group, session: Session) -> bool:
    record = group.failsafe
    return record is None or any(
        entry.session == session.handle and entry.since <= record.confirmed
        for entry in record.successors
    )


def _sessions(view: LeaderView, group: Group) -> list[Session]:
    return [session for session in view.state.sessions.values() if session.group == group.name]


def _progress(view: LeaderView, session: Session) -> int:
    return view.reports.get(session.handle, NO_REPORT).progress
