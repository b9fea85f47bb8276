"""Appointments <-> the public contract."""

from collections.abc import Mapping
from functools import lru_cache
from typing import Final

from coord.api.v1 import types_pb2
from coord.core.ids import GroupName, MemberId, SlotIndex, WallMs
from coord.core.schedule import APPOINTMENTS_MAX, Appointment, ScheduledAction, due_at_ms
from coord.core.spec import LONGEST_MS
from coord.core.state import State
from coord.core.time_windows import DAY_MS, STEPS_MAX
from coord.errors import InvalidArgument
from coord.wire.api import check_text, duration_from_proto, duration_to_proto, timestamp_to_proto

LOOKUPS_MAX: Final = 4_000
"""Calendar steps times entries of `within` and `blocked`, to find a new appointment's time."""


def appointment_from_proto(asked: types_pb2.Appointment, now_ms: int) -> Appointment:
    """What an operator wants done later. Raises InvalidArgument; what its hours mean is judged by
    `core.agenda`."""
    acts = {act.name.lower(): act for act in ScheduledAction}
    if asked.act not in acts:
        raise InvalidArgument(f"act: one of {', '.join(acts)}, not '{asked.act[:40]}'", field="act")
    for what in ("to", "reason"):
        check_text(what, getattr(asked, what))
    every_ms = duration_from_proto(asked.every)
    if not 0 <= every_ms <= LONGEST_MS:
        raise InvalidArgument(f"every: 0 to {LONGEST_MS} ms, not {every_ms}", field="every")
    drill = acts[asked.act] is ScheduledAction.DRILL
    return Appointment(
        group=GroupName(asked.group),
        act=acts[asked.act],
        kind=(asked.kind or "switchover") if drill else "",
        slot=SlotIndex(asked.slot),
        to=MemberId(asked.to),
        reason=asked.reason,
        due_ms=WallMs(asked.at.ToMilliseconds() if asked.HasField("at") else now_ms),
        every_ms=every_ms,
        within=tuple(asked.within),
        blocked=tuple(asked.blocked),
    )


def check_windows(appointment: Appointment, now_ms: int) -> None:
    """Raises InvalidArgument if the search for its time, which every node repeats, is too long."""
    entries = len(appointment.within) + len(appointment.blocked)
    steps = min(STEPS_MAX, LOOKUPS_MAX // max(1, entries))
    try:
        if due_at_ms(appointment, now_ms, steps) is not None:
            return
        why = "its hours are all blocked"
        if steps < STEPS_MAX:
            why += f" for {steps} days or periods in a row; name a later time, or fewer hours"
        else:
            why += ", so it would never be kept"
    except ValueError as error:
        why = str(error)
    raise InvalidArgument(f"this cannot be scheduled: {why}")


@lru_cache(maxsize=2 * APPOINTMENTS_MAX)
def _searches(appointment: Appointment, day: int) -> dict[int, WallMs | None]:
    """The day's last search for its time: when it was made, and the result."""
    return {}


def _next_time(appointment: Appointment, now_ms: int) -> WallMs | None:
    """`due_at_ms`, which is too slow to repeat for every read. Its result holds until it passes."""
    last = _searches(appointment, now_ms // DAY_MS)
    for searched_ms, at_ms in last.items():
        if searched_ms <= now_ms and (at_ms is None or now_ms <= at_ms):
            return at_ms
    last.clear()
    last[now_ms] = due_at_ms(appointment, now_ms)
    return last[now_ms]


def appointment_to_proto(
    appointment: Appointment, now_ms: int, waiting: str = ""
) -> types_pb2.Appointment:
    """`waiting`: why it has not begun although it is due."""
    at_ms = _next_time(appointment, now_ms)
    return types_pb2.Appointment(
        id=appointment.id,
        group=appointment.group,
        act=appointment.act.name.lower(),
        kind=appointment.kind,
        slot=appointment.slot,
        to=appointment.to,
        reason=appointment.reason,
        actor=appointment.actor,
        at=None if at_ms is None else timestamp_to_proto(at_ms),
        every=duration_to_proto(appointment.every_ms) if appointment.every_ms else None,
        within=appointment.within,
        blocked=appointment.blocked,
        begun=bool(appointment.begun_ms),
        outcome=waiting or appointment.outcome,
    )


def appointments_to_proto(
    state: State, now_ms: int, group: str = "", waiting: Mapping[str, str] | None = None
) -> list[types_pb2.Appointment]:
    """Those of one group, or of all; the next first."""
    told = [
        appointment_to_proto(one, now_ms, (waiting or {}).get(one.id, ""))
        for one in state.appointments.values()
        if group in ("", one.group)
    ]
    told.sort(key=lambda one: (not one.HasField("at"), one.at.ToMilliseconds(), one.id))
    return told
