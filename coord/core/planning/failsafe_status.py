"""Whether a group in failsafe mode would survive an outage, for status output and metrics."""

from collections.abc import Iterator
from dataclasses import dataclass
from enum import StrEnum

from coord.core import failsafe
from coord.core.ids import MemberId
from coord.core.planning.view import LeaderView
from coord.core.state import Failsafe, Group, Session, State, Successor
from coord.core.warnings import ClusterCode, StatusWarning

END_RESTORE_WAIT = (
    "if all primaries of the old cluster have certainly stopped, run: coordctl backup end-wait"
)
AWAITED_LISTED = 8


class Readiness(StrEnum):
    """The values of `FailsafeStatus.state` in the API."""

    READY = "ready"
    TESTING = "testing"
    """Not ready for a moment after each join and failover. It causes no warning."""
    EXPOSED = "exposed"
    WAITING = "waiting"
    OFF = "off"
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True)
class FailsafeStatus:
    readiness: Readiness
    reason: str = ""
    wait_left_ms: int = 0


def assess_failsafe(
    state: State, group: Group, wall_ms: int, leader: LeaderView | None = None
) -> FailsafeStatus:
    """Without `leader`, a wait is reported with its full length."""
    record = group.failsafe or Failsafe()
    if is_waiting(state, group):
        left_ms = _wait_left_ms(group, record, leader)
        reason = _describe_wait(state, group, record, left_ms)
        return FailsafeStatus(Readiness.WAITING, reason, left_ms)
    if not group.spec.failsafe_ms:
        reason = "failsafe mode is being turned off, which the primary has yet to acknowledge"
        return FailsafeStatus(Readiness.OFF, reason)
    reason = failsafe.why_exposed(state, group)
    if not reason:
        return FailsafeStatus(Readiness.READY)
    if _is_testing(state, group, record, wall_ms):
        return FailsafeStatus(Readiness.TESTING, "its members have yet to test their links")
    return FailsafeStatus(Readiness.EXPOSED, reason)


def is_waiting(state: State, group: Group) -> bool:
    """Whether a former primary may be running, and no live member can prove that it has stopped."""
    record = group.failsafe
    if record is None or not record.former_term or state.owner_of(group.name) is not None:
        return False
    return not any(entry.session in state.sessions for entry in _known_to_former(record))


def list_unregistered(state: State, group: Group, wall_ms: int) -> list[Session]:
    """The live members that have had time to register as successors, and have not."""
    record = group.failsafe
    if record is None or not group.spec.failsafe_ms:
        return []
    return [
        session
        for session in state.sessions_in(group.name)
        if not (session.lock or failsafe.is_registered(record, session))
        and not _is_registering(state, record, session, wall_ms)
    ]


def successor_state(state: State, group: Group, entry: Successor) -> str:
    """The value of `SuccessorStatus.state` in the API."""
    record = group.failsafe or Failsafe()
    if entry.session not in state.sessions:
        return "unregistered" if state.session_of(group.name, entry.member) else "no_session"
    if entry.session == group.slots[0].owner:
        return "primary"
    if entry.member in record.unreachable:
        return "unreachable"
    return "reachable" if record.tested == record.version else "untested"


def _is_testing(state: State, group: Group, record: Failsafe, wall_ms: int) -> bool:
    """Whether nothing is wrong, except that some registration or link test is still to come."""
    owner = state.owner_of(group.name)
    if owner is None or record.unreachable:
        return False
    needed = [owner, *(state.session_of(group.name, entry.member) for entry in record.successors)]
    return all(
        session is not None
        and (
            failsafe.is_registered(record, session)
            or _is_registering(state, record, session, wall_ms)
        )
        for session in needed
    )


def _is_registering(state: State, record: Failsafe, session: Session, wall_ms: int) -> bool:
    """Whether the session is new, or has sent no heartbeat since the mode or the set changed."""
    is_new = abs(wall_ms - session.opened_at_ms) < session.ttl_ms
    return is_new or state.renewed[session.handle][0] < record.version


def _known_to_former(record: Failsafe) -> list[Successor]:
    return [entry for entry in record.successors if entry.since <= record.confirmed]


def _wait_left_ms(group: Group, record: Failsafe, leader: LeaderView | None) -> int:
    seen = leader.former_since_ms.get(group.name) if leader else None
    if leader is None or seen is None or seen[0] != (record.former_term, record.former_wait_ms):
        return record.former_wait_ms
    return max(0, seen[1] + record.former_wait_ms - leader.leases.now_ms)


def _describe_wait(state: State, group: Group, record: Failsafe, left_ms: int) -> str:
    who = record.former_member or "an earlier primary"
    text = (
        f"waiting up to {format_wait(left_ms)} more for a former primary: {who} may still be "
        f"running in failsafe mode"
    )
    if_stopped = f"if {record.former_member or 'that primary'} has certainly stopped"
    if group.deleting:
        return (
            f"{text}; {if_stopped}, run: coordctl group delete {group.name} --now; until then the "
            f"group keeps its name"
        )
    if known := [entry.member for entry in _known_to_former(record)]:
        text += (
            f"; the wait ends if {' or '.join(known)} returns on its host without a reboot, or "
            f"with the state file of a clean stop"
        )
    if replaced := sorted({entry.member for entry in record.earlier}):
        text += f"; if an earlier process of {' or '.join(replaced)} hangs on its host, kill it"
    registered = [entry.member for entry in record.successors if entry.session in state.sessions]
    target = registered[0] if len(registered) == 1 else MemberId("MEMBER")
    text += f"; {if_stopped}, run: coordctl group end-wait {group.name}"
    if state.quiet_ms:  # A failover would be refused.
        return text
    first = "run: " if registered else "start a member, then run: "
    failover = f"coordctl failover {group.name} --to {target} --now"
    return f"{text}; or, to choose the next primary, {first}{failover}"


def list_restore_waits(state: State) -> Iterator[StatusWarning]:
    """The waits after a restore that belong to no existing group."""
    if state.quiet_ms:
        yield ClusterCode.RESTORE_WAIT(
            f"{state.loss}: nothing is granted for {format_wait(state.quiet_ms)}",
            f" from the current leader's election; {END_RESTORE_WAIT}",
        )
    for name, group in sorted(state.awaited.items())[:AWAITED_LISTED]:
        wait = format_wait(group.failsafe.former_wait_ms if group.failsafe else 0)
        yield ClusterCode.GROUP_AWAITED(
            f"{name}: if this group is created, it waits for a primary from before the restore",
            f", which may be running in failsafe mode for {wait} from the current leader's "
            f"election; if that has certainly stopped, run: coordctl group end-wait {name}",
            group=name,
        )


def format_wait(ms: int) -> str:
    """Rounds up, to minutes if it is long, so that a displayed message seldom changes."""
    seconds = -(-ms // 1000)
    if seconds < 120:
        return f"{seconds} s"
    hours, minutes = divmod(-(-seconds // 60), 60)
    return " ".join(f"{count} {unit}" for count, unit in ((hours, "h"), (minutes, "min")) if count)
