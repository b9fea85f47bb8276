"""The table of the databases' members."""

import click
import pytest

from coord.api.v1 import types_pb2
from coord.cli.commands.status import format_groups
from coord.cli.output.replication import format_replication
from coord.core.warnings import GroupCode
from coord.wire.warnings import add_warnings


def rows(group):
    return [" ".join(click.unstyle(line).split()) for line in format_replication([group])][2:]


@pytest.mark.parametrize(
    ("timeline", "settings", "shown"),
    [
        (2, {"synchronous": "on"}, "2 2.0 KiB"),
        (0, {"synchronous": "on"}, "- 2048 txn"),
        (0, {}, "- 2048"),
    ],
)
def test_every_member_has_a_row_and_the_lag_has_its_databases_unit(timeline, settings, shown):
    group = types_pb2.Group(name="g")
    status = {"state": 3, "sync": 2, "timeline": timeline, "lag": 2048, "lag_ms": 1500}
    add = group.members.add
    add(id="a", address="a:1", role="ROLE_PRIMARY", slots=[0], slot_state="serving")
    add(id="b", address="b:1", role="ROLE_STANDBY", replication=status, settings=settings)
    add(id="c", address="c:1", role="ROLE_STANDBY")
    add(id="d", address="d:1", state="lost")
    add(id="e", role="ROLE_STANDBY", replication={"state": 3}, unfit="it cannot be reached")
    add(id="job", role="ROLE_STANDBY", lock=True)
    assert rows(group) == [
        "g/a a:1 primary serving - - - -",
        f"g/b b:1 standby streaming sync {shown} 1.5 s",
        "g/c c:1 standby unknown - - - -",
        "g/d d:1 - lost - - - -",
        "g/e - standby unfit - - - -",
    ]


def test_a_stopped_member_is_listed_and_counted_only_in_a_database():
    group = types_pb2.Group(name="g", slots=[{}], members=[{"id": "a", "state": "left"}])
    assert rows(group) == []
    assert "0 of 0" in "".join(format_groups([group], None))
    add_warnings(group, [GroupCode.MEMBER_LOST("a was stopped", member="a")])
    assert rows(group) == ["g/a - - left - - - -"]
    assert "0 of 1" in "".join(format_groups([group], None))
