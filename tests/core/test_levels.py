"""The level that a command needs follows from the declarations of its parts."""

from dataclasses import replace

import pytest

from coord.core import commands as c
from coord.core.levels import required_level, without_newer
from coord.core.schedule import Appointment, ScheduledAction
from coord.core.state import GroupSpec, LockMode, Opening, Settings


def put(**settings):
    return c.PutGroup(request_id="r", name="g", spec=GroupSpec(**settings))


def configure(from_file=GroupSpec(), **settings):
    group = c.ConfiguredGroup(name="g", spec=GroupSpec(), from_file=from_file)
    return c.Configure(
        request_id="r", settings=Settings(**settings), previous=Settings(), groups=(group,)
    )


def schedule(act):
    return c.PutAppointment(request_id="r", appointment=Appointment(group="g", act=act))


@pytest.mark.parametrize(
    ("command", "needed"),
    [
        (put(slots=3, probe="tcp"), (0, "")),
        (put(failsafe_ms=9000), (5, "failsafe mode")),
        (put(failsafe_ms=9000, serve_timeout_ms=1), (8, "serve_timeout")),
        (configure(), (4, "Configure")),
        (configure(GroupSpec(failsafe_ms=9000)), (5, "failsafe mode")),
        (configure(ancestors=("old",)), (6, "ancestors")),
        (c.EndWait(request_id="r"), (7, "ending a wait")),
        (schedule(ScheduledAction.DRILL), (0, "")),
        (schedule(ScheduledAction.RESTART), (8, "this value of act")),
    ],
)
def test_a_command_needs_the_highest_level_of_what_it_uses(command, needed):
    assert required_level(command) == needed


def test_only_the_fields_of_higher_levels_are_dropped():
    plain = Opening(id=b"i", group="g", member="m", priority=3)
    lock = replace(plain, lock=LockMode.WAIT)
    full = replace(lock, min_hold_ms=5)
    assert [without_newer(full, level) for level in (7, 8, 9, 10)] == [plain, lock, lock, full]
