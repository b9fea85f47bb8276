"""Records <-> the public contract (coord.api.v1).

`..._told` is how a record is shown; `..._from` is what a caller's message means, with every limit
checked, because what is let in here is kept by all nodes for as long as the session or group lives.
InvalidArgument names the field, in its sentence and as the fact `field`.
"""

from collections.abc import Sequence
from typing import Any, Final

from google.protobuf.duration_pb2 import Duration
from google.protobuf.timestamp_pb2 import Timestamp

from coord.api.v1 import admin_pb2, member_pb2, types_pb2
from coord.core.ids import (
    NAME,
    NAME_RULE,
    GroupName,
    LogIndex,
    MemberId,
    SessionId,
    WallMs,
)
from coord.core.slo import summarize_delays
from coord.core.spec import GROUP_SETTINGS, Setting, SettingKind
from coord.core.state import (
    Audit,
    Cause,
    Group,
    GroupSpec,
    Member,
    Opening,
    Pause,
    Session,
    Slot,
    State,
    Transition,
    Verdict,
)
from coord.errors import InvalidArgument

TEXT_MAX: Final = 200
"""Characters of an address, a zone, a reason: each is kept for every session, on every node."""
LABELS_MAX: Final = 32
WEIGHT_MAX: Final = 10_000
"""A hundred times the default: more only means that the others should have none."""
LATEST_MS: Final = 253_402_128_000_000
"""9999-12-30: in every time zone it has a date that JSON and `datetime` can show."""
DURATION_MAX_MS: Final = 315_576_000_000_000
"""10,000 years: the range of a protobuf Duration."""
NUMBER_MAX: Final = (1 << 63) - 1
"""The largest number that the stored formats hold."""
SESSION_ID_BYTES: Final = 16


# ---- times ----


def duration_to_proto(ms: float) -> Duration:
    """Clamped like `moment`."""
    ms = max(-DURATION_MAX_MS, min(ms, DURATION_MAX_MS))
    return Duration(seconds=int(ms // 1000), nanos=int(ms % 1000 * 1_000_000))


def timestamp_to_proto(at_ms: int) -> Timestamp:
    """`at_ms`: since 1970, UTC. Clamped: earlier versions stored times that JSON cannot show."""
    at_ms = max(0, min(at_ms, LATEST_MS))
    return Timestamp(seconds=at_ms // 1000, nanos=at_ms % 1000 * 1_000_000)


def duration_from_proto(told: Duration) -> int:
    """Whole ones: what is finer is dropped."""
    return int(told.seconds * 1000 + told.nanos // 1_000_000)


# ---- what callers ask for ----


def check_name(what: str, name: str) -> None:
    """Raises InvalidArgument with what is allowed."""
    if not NAME.fullmatch(name):
        shown = repr(name) if len(name) <= 140 else f"{name[:60]!r}... ({len(name)} characters)"
        raise InvalidArgument(f"{what} {shown} is no name: {NAME_RULE}", field=what)


def check_text(what: str, text: str) -> None:
    if len(text) > TEXT_MAX or not text.isprintable():
        raise InvalidArgument(
            f"{what} must be at most {TEXT_MAX} printable characters on one line, not {len(text)} "
            f"characters starting {text[:20]!r}",
            field=what,
        )


def opening_from_proto(wish: member_pb2.Open, session: SessionId) -> Opening:
    """What a member says about itself, for the session id that it will get."""
    check_name("group", wish.group)
    check_name("member", wish.member)
    for what in ("request_id", "incarnation", "address", "zone", "region", "witness"):
        check_text(what, getattr(wish, what))
    if len(wish.labels) > LABELS_MAX:
        raise InvalidArgument(
            f"labels: at most {LABELS_MAX}, not {len(wish.labels)}", field="labels"
        )
    for name, value in wish.labels.items():
        check_name("label", name)
        check_text(f"label {name}", value)
    if wish.weight > WEIGHT_MAX:
        raise InvalidArgument(f"weight: at most {WEIGHT_MAX}, not {wish.weight}", field="weight")
    # A token that is cut off proves as little as a wrong one: the member starts anew.
    resume = wish.resume_token if len(wish.resume_token) == SESSION_ID_BYTES else b""
    return Opening(
        id=session,
        group=GroupName(wish.group),
        member=MemberId(wish.member),
        incarnation=wish.incarnation,
        address=wish.address,
        zone=wish.zone,
        region=wish.region,
        priority=wish.priority,
        weight=wish.weight or 100,
        capacity=wish.capacity,
        nofailover=wish.nofailover,
        # A map has no order of its own; the log needs one.
        labels=tuple(sorted(wish.labels.items())),
        witness=wish.witness,
        drillable=wish.drillable,
        resume=SessionId(resume),
    )


def spec_from_proto(message: types_pb2.GroupSpec) -> GroupSpec:
    """Converts group settings. Unset fields get their defaults.

    Checks each value's maximum. `core.fsm.admin.validate_spec` checks the rest, because some rules
    depend on the cluster's settings, such as the longest lease.
    """
    values = {
        setting.attribute: _setting_from_proto(setting, message) for setting in GROUP_SETTINGS
    }
    return GroupSpec(**values)


def _setting_from_proto(setting: Setting, message: types_pb2.GroupSpec) -> Any:
    name, value = setting.name, getattr(message, setting.name)
    if not (message.HasField(name) if setting.kind is SettingKind.DURATION else value):
        return setting.default
    match setting.kind:
        case SettingKind.DURATION:
            value = duration_from_proto(value)
            if not 0 <= value <= setting.maximum:
                raise InvalidArgument(
                    f"{name} must be 0 to {setting.maximum} ms, not {value} ms", field=name
                )
        case SettingKind.INTEGER if value > setting.maximum:
            raise InvalidArgument(
                f"{name} must be {setting.minimum} to {setting.maximum}, not {value}", field=name
            )
        case SettingKind.CHOICE:
            # Public enums start with UNSPECIFIED, so each value is one above the record's.
            if value - 1 not in setting.choices.values():
                raise InvalidArgument(
                    f"{name} has the unknown value {value}; is the client newer than this node?",
                    field=name,
                )
            value = type(setting.default)(value - 1)
    return value


# ---- what is shown ----


def cause_to_proto(cause: Cause) -> str:
    """One lower-case word: "expired", "switchover"."""
    return cause.name.lower()


def spec_to_proto(spec: GroupSpec) -> types_pb2.GroupSpec:
    """Sets every field, so that `spec_from_proto` returns an equal record."""
    values: dict[str, Any] = {}
    for setting in GROUP_SETTINGS:
        value = getattr(spec, setting.attribute)
        if setting.kind is SettingKind.DURATION:
            value = duration_to_proto(value)
        elif setting.kind is SettingKind.CHOICE:
            value = int(value) + 1
        elif setting.kind is SettingKind.INTEGER:
            value = min(value, setting.maximum)  # Earlier versions accepted more from a file.
        values[setting.name] = value
    return types_pb2.GroupSpec(**values)


def slot_to_proto(place: int, slot: Slot, owner: Session | None) -> types_pb2.Slot:
    """`owner`: the session behind `slot.owner`."""
    return types_pb2.Slot(**_slot_fields(place, slot, owner))


def _slot_fields(place: int, slot: Slot, owner: Session | None) -> dict[str, Any]:
    """As arguments: a group may have thousands, and each message made apart would be copied."""
    told: dict[str, Any] = {"index": place, "term": slot.term}
    if owner is not None:
        told["owner"] = owner.member
        told["owner_address"] = owner.address
        told["granted_at"] = _moment_fields(slot.granted_at_ms)
    elif slot.term:
        told["vacant_because"] = cause_to_proto(slot.vacant_cause)
        told["vacant_since"] = _moment_fields(slot.vacant_since_ms)
    if slot.release is not None:
        told["moving_to"] = slot.release.to or "*"
        told["moving_since"] = _moment_fields(slot.release.asked_at_ms)
    return told


def _moment_fields(at_ms: int) -> dict[str, int]:
    """A Timestamp, as the arguments of one."""
    return {"seconds": at_ms // 1000, "nanos": at_ms % 1000 * 1_000_000}


def pause_to_proto(pause: Pause) -> types_pb2.Pause:
    return types_pb2.Pause(
        reason=pause.reason,
        actor=pause.actor,
        since=timestamp_to_proto(pause.since_ms),
        until=timestamp_to_proto(pause.until_ms) if pause.until_ms else None,
    )


def group_to_proto(state: State, group: Group) -> types_pb2.Group:
    """A group with its slots; members and warnings are the caller's to add."""
    told = types_pb2.Group(
        name=group.name,
        spec=spec_to_proto(group.spec),
        generation=group.generation,
        pause=None if group.pause is None else pause_to_proto(group.pause),
        deleting=group.deleting,
    )
    add, sessions = told.slots.add, state.sessions
    for place, slot in enumerate(group.slots):
        add(**_slot_fields(place, slot, sessions.get(slot.owner)))
    return told


def delays_to_proto(state: State, group: Group) -> types_pb2.DelayRecord:
    """How fast the group failed over so far."""
    known = summarize_delays(state.history.get(group.name, ()), group.spec.objective_ms)
    return types_pb2.DelayRecord(
        failovers=known.failovers,
        within_objective=known.within_objective,
        median=duration_to_proto(known.median_ms),
        p90=duration_to_proto(known.p90_ms),
        p99=duration_to_proto(known.p99_ms),
        worst=duration_to_proto(known.worst_ms),
    )


def departed_member_to_proto(member: Member) -> types_pb2.Member:
    """A member without a live session."""
    left = member.ended_cause in (Cause.CLOSED, Cause.REMOVED)
    return types_pb2.Member(
        id=member.id,
        state="left" if left else "lost",
        address=member.address,
        zone=member.zone,
        region=member.region,
        drained=member.drained,
    )


def member_to_proto(member: Member, session: Session, slots: Sequence[int]) -> types_pb2.Member:
    """A live member that owns `slots`. What only the leader knows (health, progress, lease left) is
    the caller's to add."""
    return types_pb2.Member(
        id=member.id,
        role=types_pb2.ROLE_PRIMARY if slots else types_pb2.ROLE_STANDBY,
        state="refused" if session.refused else "queued" if member.queued else "live",
        address=session.address,
        zone=session.zone,
        region=session.region,
        priority=session.priority,
        weight=session.weight,
        labels=dict(session.labels),
        lease=duration_to_proto(session.ttl_ms),
        drained=member.drained,
        slots=slots,
        opened_at=timestamp_to_proto(session.opened_at_ms),
        nofailover=session.nofailover,
        incarnation=session.incarnation,
        drillable=session.drillable,
        witnessed=bool(session.witness),
    )


def verdict_to_proto(verdict: Verdict) -> types_pb2.Verdict:
    return types_pb2.Verdict(
        member=verdict.member, accepted=verdict.accepted, reason=verdict.reason
    )


def transition_to_proto(transition: Transition) -> types_pb2.Transition:
    known = transition.acknowledged_ms
    return types_pb2.Transition(
        index=transition.index,
        group=transition.group,
        at=timestamp_to_proto(transition.at_ms),
        cause=cause_to_proto(transition.cause),
        moves=[
            types_pb2.Move(slot=move.slot, term=move.term, old_owner=move.old, new_owner=move.new)
            for move in transition.moves
        ],
        move_count=transition.move_count,
        detect=duration_to_proto(transition.detect_ms),
        decide=duration_to_proto(transition.decide_ms),
        acknowledged=duration_to_proto(known) if known else None,
        total=duration_to_proto(transition.delay_ms),
        evidence=transition.evidence,
        actor=transition.actor,
        verdicts=[verdict_to_proto(verdict) for verdict in transition.verdicts],
    )


def audit_to_proto(entry: Audit) -> admin_pb2.AuditEntry:
    return admin_pb2.AuditEntry(
        index=entry.index,
        at=timestamp_to_proto(entry.at_ms),
        actor=entry.actor,
        action=entry.action,
        target=entry.target,
        outcome=entry.outcome,
        previous=entry.previous,
    )


def audit_from_proto(told: admin_pb2.AuditEntry) -> Audit:
    """The entry again, exactly: a reader can then check the chain for himself."""
    return Audit(
        index=LogIndex(told.index),
        at_ms=WallMs(told.at.ToMilliseconds()),
        actor=told.actor,
        action=told.action,
        target=told.target,
        outcome=told.outcome,
        previous=told.previous,
    )
