"""Scheduled operations (`Appointment`): switchovers, restarts and recurring drills.

The schedule is replicated, so whichever node leads at the due time runs the operation. It follows
the wall clock, which is safe because running a minute late does no harm. A drill starts with a log
entry that only one leader can get accepted, so a change of leader cannot run it twice.
"""

from dataclasses import dataclass
from enum import IntEnum

from coord.core import levels
from coord.core.ids import GroupName, MemberId, SlotIndex, WallMs
from coord.core.levels import field_since
from coord.core.restarts import RestartOptions
from coord.core.time_windows import STEPS_MAX, TimeWindow, find_allowed_time, parse_window

APPOINTMENTS_MAX = 2_000
"""Per cluster: enough for a drill and a switchover in each of 1,000 groups."""
LATE_MS = 600_000
"""A switchover or restart that cannot start within this time after it is due is skipped."""


class ScheduledAction(IntEnum):
    SWITCHOVER = 0
    DRILL = 1
    RESTART = 2


@dataclass(frozen=True, slots=True, kw_only=True)
class Appointment:
    """A scheduled operation. Times are in ms."""

    id: str = ""
    """Assigned by the state machine and never reused."""
    group: GroupName
    act: ScheduledAction = field_since(
        levels.ALWAYS,
        ScheduledAction.SWITCHOVER,
        values={levels.RESTART_LEVEL: lambda act: act == ScheduledAction.RESTART},
    )
    kind: str = ""
    """For a drill: "switchover", "crash" or "freeze"."""
    slot: SlotIndex = SlotIndex(0)
    to: MemberId = MemberId("")
    reason: str = ""
    actor: str = ""
    due_ms: WallMs = WallMs(0)
    """The earliest start. The time windows may delay it further."""
    every_ms: int = 0
    """The interval between runs. 0: it runs once."""
    within: tuple[str, ...] = ()
    """Time windows in which it may run (see `time_windows`). Empty: at any time."""
    blocked: tuple[str, ...] = ()
    """Time windows in which it must not run."""
    begun_ms: WallMs = WallMs(0)
    """When the current run started. 0: it is not running."""
    outcome: str = ""
    """The outcome of the last run."""
    restart: RestartOptions | None = field_since(levels.RESTART_LEVEL, None)
    """For a restart."""


def due_at_ms(appointment: Appointment, now_ms: int, steps: int = STEPS_MAX) -> WallMs | None:
    """The first allowed start at or after `now_ms`, or None if `steps` search steps find none."""
    return find_allowed_time(
        max(appointment.due_ms, now_ms),
        [parse_window(text) for text in appointment.within],
        [parse_window(text) for text in appointment.blocked],
        steps,
    )


def next_due_ms(appointment: Appointment, now_ms: int) -> WallMs:
    """The due time of the next run, or 0 if there is none."""
    if not appointment.every_ms:
        return WallMs(0)
    # With time windows, the next run is due a tenth of the interval early. Otherwise each run would
    # start a little later than the last, until one misses its window.
    early_ms = appointment.every_ms // 10 if appointment.within else 0
    return WallMs(now_ms + appointment.every_ms - early_ms)


def why_invalid(appointment: Appointment, now_ms: int) -> str:
    """Why a new scheduled operation is invalid. Empty if it is valid.

    Apply stores these messages in the replicated state, so they cannot be reworded. In them,
    "hours" are time windows and "kept" means run.
    """
    try:
        windows: list[TimeWindow] = [
            parse_window(t) for t in (*appointment.within, *appointment.blocked)
        ]
    except ValueError as error:
        return str(error)
    if len(windows) > 32:
        return "at most 32 hours and days can be named"
    if appointment.due_ms < now_ms:
        return "its time has passed already"
    if appointment.every_ms < 0:
        return "it cannot come back before it was"
    if due_at_ms(appointment, now_ms) is None:
        return "its hours are all blocked, so it would never be kept"
    return ""
