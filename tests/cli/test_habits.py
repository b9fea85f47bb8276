"""What people type before they have read the manual."""

import json
import re

import click
import pytest
from click.testing import CliRunner

from coord.agent.cli import agent
from coord.api.v1 import admin_pb2
from coord.cli.main import cli
from coord.daemon.main import main as coordd
from coord.errors import NotFound


def paths(command):
    yield ()
    for name, child in getattr(command, "commands", {}).items():
        yield from ((name, *path) for path in paths(child))


@pytest.mark.parametrize("program", [cli, coordd, agent], ids=["coordctl", "coordd", "agent"])
def test_every_way_to_ask_gives_the_same_help(program, monkeypatch):
    monkeypatch.setattr("logging.basicConfig", lambda **_: None)
    for path in paths(program):
        expected = CliRunner().invoke(program, [*path, "--help"]).output
        for words in [[*path, "-h"], *[["help", *path]] * (program is cli)]:
            result = CliRunner().invoke(program, words)
            assert (result.exit_code, result.output) == (0, expected), words


@pytest.mark.parametrize("words", ["nope", "group nope", "status nope"])
def test_help_for_an_unknown_command_is_an_error(coordctl, words):
    result = coordctl("help", *words.split())
    assert result.exit_code == 2
    assert "No such command 'nope'" in result.stderr


@pytest.mark.parametrize("option", ["-h", "--json"])
@pytest.mark.parametrize("path", [["lock"], ["service", "add"]])
def test_an_option_of_a_wrapped_program_is_not_taken(coordctl, path, option):
    result = coordctl(*path, "g", "df", option)
    assert result.exit_code == 2
    assert "after '--'" in result.stderr
    command = cli
    for name in path:
        command = command.commands[name]
    root = click.Context(cli, **cli.context_settings)
    context = command.make_context("c", ["g", "--json", "--", "df", option], root)
    assert context.params["command"] == ("df", option)


def test_version_needs_no_cluster(coordctl, node):
    text = coordctl("--version").stdout
    assert coordctl("version").stdout == text
    assert json.loads(coordctl("version", "--json").stdout) == {"version": text.split()[-1]}
    assert not node.requests


def test_status_of_a_group_omits_other_groups_but_not_the_nodes(coordctl):
    text = coordctl("status", "payments").stdout
    assert "node n3 has not reported" in text
    assert "gateway-1 reports itself degraded" in text
    assert "orders-db" not in text
    result = coordctl("--json", "status", "payments", env={"COORD_OUTPUT": "table"})
    data = json.loads(result.stdout)
    assert [group["name"] for group in data["groups"]] == ["payments"]
    assert [one["group"] for one in data["warning_details"]] == ["", "payments"]
    assert data["condition"] == "warning"


def test_only_a_current_node_can_say_that_a_group_is_unknown(coordctl, node):
    node.responses["GetGroup"] = NotFound("there is no group 'nope'")
    result = coordctl("status", "nope", "--json")
    assert (result.exit_code, result.stdout) == (3, "")
    assert "coordctl group list" in result.stderr
    node.responses["GetStatus"] = admin_pb2.GetStatusResponse(
        header={"staleness": {"message": "no leader"}}
    )
    assert coordctl("status", "nope").exit_code == 4


def test_the_help_tells_the_restoring_commands_apart(coordctl):
    section = coordctl("--help").stdout.partition("\nRecover:\n")[2].partition("\n\n")[0]
    for command in ("recover", "restore-cluster", "backup restore", "service restore"):
        assert f"  {command}  " in section
        assert coordctl("help", *command.split()).exit_code == 0


def test_the_help_of_status_explains_its_columns(coordctl):
    rows = re.findall(r"(?m)^(?:NODE|GROUP +PRIMARY) +(.*)", coordctl("status").stdout)
    assert len(rows) == 2
    text = coordctl("help", "status").stdout
    assert [name for name in re.split("  +", "  ".join(rows)) if f"  {name}  " not in text] == []


@pytest.mark.parametrize(
    ("stored", "owners", "shown"),
    [
        ("no heartbeat for 9 ms", "aa", "a sent no heartbeat for 9 ms"),
        ("no heartbeat for 9 ms", "ab", "a previous owner sent no heartbeat for 9 ms"),
        ("the member left", "a", "a left"),
        ("kernel update", "a", "kernel update"),
    ],
)
def test_history_says_whom_the_evidence_is_about(coordctl, node, stored, owners, shown):
    moves = [{"old_owner": owner, "new_owner": "c"} for owner in owners]
    node.responses["ListTransitions"] = admin_pb2.ListTransitionsResponse(
        transitions=[{"evidence": stored, "moves": moves}]
    )
    assert f"; {shown}\n" in coordctl("history").stdout
    assert json.loads(coordctl("history", "--json").stdout)["transitions"][0]["evidence"] == stored


def test_a_drill_says_whose_heartbeat_was_missing(coordctl, node):
    drill = {"detail": "a to b: no heartbeat for 9 ms"}
    node.responses["ListDrills"] = admin_pb2.ListDrillsResponse(drills=[drill])
    assert "a to b: a sent no heartbeat for 9 ms" in coordctl("drill", "report").stdout
