"""Exact output of the read-only commands, compared with the files in golden/."""

import json

import pytest

COMMANDS = {
    "status": "status",
    "history": "history payments",
    "explain": "explain payments",
    "group-list": "group list",
    "group-show": "group show payments",
    "member-list": "member list payments",
    "node-list": "node list",
    "drill-report": "drill report",
}


@pytest.mark.parametrize("name", COMMANDS)
def test_output_matches_golden_file(coordctl, golden, name) -> None:
    result = coordctl(*COMMANDS[name].split())
    assert result.exit_code == 0
    golden(name, result.stdout)


@pytest.mark.parametrize("args", COMMANDS.values())
def test_json_output_is_one_object_with_proto_field_names(coordctl, args) -> None:
    result = coordctl(*args.split(), "-o", "json")
    data = json.loads(result.stdout)
    assert result.exit_code == 0
    assert data["header"]["applied_index"] == "48213"
    assert data["header"]["raft_term"] == "14"


def test_a_pipe_gets_no_colour(coordctl) -> None:
    assert "\x1b" not in coordctl("status").output


def test_a_terminal_gets_colour_unless_no_color_is_set(coordctl) -> None:
    assert "\x1b[" in coordctl("status", color=True).output
    assert "\x1b" not in coordctl("status", color=True, env={"NO_COLOR": "1"}).output


def test_control_characters_from_members_are_sanitized(coordctl, node) -> None:
    from coord.api.v1 import discovery_pb2, types_pb2

    malicious = types_pb2.Member(id="m", state="live", detail="\x1b]0;owned\x07 \n and more")
    node.responses["ListMembers"] = discovery_pb2.ListMembersResponse(members=[malicious])
    output = coordctl("member", "list", "payments").stdout
    assert "\x1b" not in output
    assert "?]0;owned?   and more" in output
    data = json.loads(coordctl("member", "list", "payments", "-o", "json").stdout)
    assert data["members"][0]["detail"] == malicious.detail
