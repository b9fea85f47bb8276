"""What is to be done later: switchovers at a time, drills every so many days.

Appointments are replicated, so that whoever leads when their time comes keeps them. Their times are
the one place where wall clocks count: an appointment that is kept a minute late harms nobody. A
drill is begun by an entry that only one leader can win; so a change of leader kills nothing twice.
"""

from dataclasses import dataclass
from enum import IntEnum

from coord.core.ids import GroupName, MemberId, SlotIndex, WallMs
from coord.core.time_windows import STEPS_MAX, TimeWindow, find_allowed_time, parse_window

APPOINTMENTS_MAX = 2_000
"""In one cluster: a drill and a switchover for each of a thousand groups."""
LATE_MS = 600_000
"""A switchover that could not be begun for so long after its time is not wanted any more."""


class ScheduledAction(IntEnum):
    SWITCHOVER = 0
    DRILL = 1


@dataclass(frozen=True, slots=True, kw_only=True)
class Appointment:
    """Something that an operator wants done later. Times in ms."""

    id: str = ""
    """Given by the state machine; never reused."""
    group: GroupName
    act: ScheduledAction = ScheduledAction.SWITCHOVER
    kind: str = ""
    """Of a drill: "switchover", "crash" or "freeze"."""
    slot: SlotIndex = SlotIndex(0)
    to: MemberId = MemberId("")
    reason: str = ""
    actor: str = ""
    due_ms: WallMs = WallMs(0)
    """Not before this time; hours may put it off further."""
    every_ms: int = 0
    """0: once."""
    within: tuple[str, ...] = ()
    """Hours in which it may be kept (see `hours`); none: any."""
    blocked: tuple[str, ...] = ()
    """Hours and days in which it must not."""
    begun_ms: WallMs = WallMs(0)
    """Not 0: it is being kept since then."""
    outcome: str = ""
    """How it went the last time."""


def due_at_ms(appointment: Appointment, now_ms: int, steps: int = STEPS_MAX) -> WallMs | None:
    """When it will be kept, seen from `now_ms`; None: not within `steps` looks at its hours."""
    return find_allowed_time(
        max(appointment.due_ms, now_ms),
        [parse_window(text) for text in appointment.within],
        [parse_window(text) for text in appointment.blocked],
        steps,
    )


def next_due_ms(appointment: Appointment, now_ms: int) -> WallMs:
    """The time for the appointment after this one; 0: there is none."""
    if not appointment.every_ms:
        return WallMs(0)
    # With hours given these decide. A tenth early, or each would begin a little later than the last
    # one, until it misses its hours.
    early_ms = appointment.every_ms // 10 if appointment.within else 0
    return WallMs(now_ms + appointment.every_ms - early_ms)


def why_invalid(appointment: Appointment, now_ms: int) -> str:
    """What is wrong with a new appointment; empty: nothing."""
    try:
        every: list[TimeWindow] = [
            parse_window(t) for t in (*appointment.within, *appointment.blocked)
        ]
    except ValueError as error:
        return str(error)
    if len(every) > 32:
        return "at most 32 hours and days can be named"
    if appointment.due_ms < now_ms:
        return "its time has passed already"
    if appointment.every_ms < 0:
        return "it cannot come back before it was"
    if due_at_ms(appointment, now_ms) is None:
        return "its hours are all blocked, so it would never be kept"
    return ""
