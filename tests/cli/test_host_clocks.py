"""`status`, `member list` and `group show` name each member's host clock."""

import json

import pytest

from coord.api.v1 import admin_pb2, member_pb2
from coord.core.state import Member, Session
from coord.errors import InvalidArgument
from coord.wire.api import member_to_proto, opening_from_proto

CLOCKS = {"a": "/dev/ptp0", "b": "none", "c": ""}


@pytest.fixture
def group():
    members = [
        member_to_proto(
            Member(id=name), Session(handle=1, id=b"", group="g", member=name, host_clock=clock), []
        )
        for name, clock in CLOCKS.items()
    ]
    return {"name": "g", "slots": [{}], "members": members}


def test_status_names_the_members_of_each_clock(coordctl, node, group):
    node.responses["GetStatus"] = admin_pb2.GetStatusResponse(quorum=True, groups=[group])
    lines = coordctl("status").stdout.splitlines()
    assert "Host clock of g/a: /dev/ptp0" in lines
    assert "Host clock of g/b: none, so a pause of the VM goes unnoticed" in lines
    assert sum("set host_clock to" in line for line in lines) == 1
    assert "Host clock of g/c: not reported" in lines
    members = json.loads(coordctl("status", "-o", "json").stdout)["groups"][0]["members"]
    assert {member["id"]: member["host_clock"] for member in members} == CLOCKS


def test_the_member_table_has_a_column_for_the_clock(coordctl, node, group):
    node.responses["GetGroup"] = admin_pb2.GetGroupResponse(group=group)
    rows = {line[0]: line for line in coordctl("group", "show", "g").stdout.splitlines() if line}
    assert "HOST CLOCK" in rows["M"]
    assert "/dev/ptp0" in rows["a"]
    assert "none" in rows["b"]


def test_a_clock_name_is_one_short_line():
    request = member_pb2.Open(group="g", member="a", host_clock="rtc")
    assert opening_from_proto(request, b"id").host_clock == "rtc"
    request.host_clock = "rtc\n"
    with pytest.raises(InvalidArgument, match="host_clock"):
        opening_from_proto(request, b"id")
