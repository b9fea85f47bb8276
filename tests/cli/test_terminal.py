"""On a terminal, output fits the width, and whatever an operator copies stays in one piece."""

import json
import os
import pty
import re
import shlex
import subprocess
import sys
import termios
import tomllib
from contextlib import suppress
from pathlib import Path

import click
import pytest
from google.protobuf import json_format
from hypothesis import given, settings
from hypothesis import strategies as st
from rich.cells import cell_len

from coord.agent.cli import _format_status, agent
from coord.api.v1 import admin_pb2, discovery_pb2
from coord.cli.main import cli
from coord.cli.output.cells import Cell
from coord.cli.output.render import records
from coord.cli.output.terminal_table import render_table
from coord.daemon.main import main as coordd
from coord.errors import Conflict
from coord.system.terminal import fit

COORDCTL = [sys.executable, "-c", "from coord.cli.main import main; main()"]
POD = "payments-gateway-production-7d9f8b6c5d-x2k4p"
ADDRESS = "gateway-0.gateway.payments-production.svc.cluster.local:9001"
TERM = "9223372036854775807"
DETAIL = "[bold]队列已满[/bold] :smile:"


def run_on_terminal(node, *args, columns=80, typed=b"", **env):
    ours, theirs = pty.openpty()
    termios.tcsetwinsize(theirs, (24, columns))
    inherited = {k: v for k, v in os.environ.items() if k not in ("COLUMNS", "NO_COLOR")}
    env = inherited | {"COORD_ENDPOINTS": node.endpoint, "TERM": "xterm"} | env
    shown = b""
    with subprocess.Popen([*COORDCTL, *args], stdin=theirs, stdout=theirs, stderr=theirs, env=env):
        os.close(theirs)
        os.write(ours, typed)
        with suppress(OSError):  # Linux reports the end of the output as EIO.
            while part := os.read(ours, 4096):
                shown += part
    os.close(ours)
    return shown.decode().replace("\r\n", "\n")


def widest(text):
    return max(map(cell_len, click.unstyle(text).splitlines()))


@pytest.fixture
def long_names(node):
    """The canned responses, with names as long as they are on Kubernetes."""
    for rpc in ("GetStatus", "ListTransitions", "ListMembers", "Failover"):
        text = (Path(__file__).parent / "responses" / f"{rpc}.json").read_text()
        text = text.replace("gateway-2", POD).replace("10.0.2.21:9001", ADDRESS)
        text = re.sub(r'"term": "?\d+"?', f'"term": "{TERM}"', text)
        kind = getattr(discovery_pb2 if rpc == "ListMembers" else admin_pb2, f"{rpc}Response")
        node.responses[rpc] = json_format.Parse(text.replace("queue is", DETAIL), kind())
    return node


@pytest.mark.slow
@pytest.mark.parametrize(
    ("command", "values"),
    [
        ("status", [POD, TERM, "coordctl failover orders-db --to MEMBER"]),
        ("history payments", [POD, TERM, "2026-03-02 03:12:44", "3042 ms"]),
        ("member list payments", [POD, ADDRESS, *DETAIL.split()]),
        (f"failover payments --to {POD} --now", [POD, "Nothing was done"]),
    ],
)
def test_output_fits_80_columns(long_names, command, values):
    shown = run_on_terminal(long_names, *command.split(), typed=b"n\n" * ("--now" in command))
    # The answer was typed ahead, so no line break follows the prompt.
    assert widest(shown.replace("[y/N]: ", "[y/N]:\n")) <= 80
    assert "\x1b[" in shown
    assert [value for value in values if value not in shown] == []


@pytest.mark.slow
@pytest.mark.parametrize("env", [{"NO_COLOR": "1"}, {"TERM": "dumb"}])
def test_narrow_terminal_without_colour(node, env):
    shown = run_on_terminal(node, "status", columns=50, **env)
    assert widest(shown) <= 50
    assert "\x1b" not in shown


@pytest.mark.slow
def test_token_fits_and_is_valid_toml(node):
    shown = run_on_terminal(node, "token", "bob", "--role", "viewer")
    assert widest(shown) <= 80
    assert tomllib.loads(shown[shown.index("[[access]]") :])["access"][0]["name"] == "bob"


@pytest.mark.slow
def test_json_is_not_wrapped(long_names, coordctl):
    shown = run_on_terminal(long_names, "history", "-o", "json", columns=40)
    assert shown == coordctl("history", "-o", "json").stdout
    assert json.loads(shown)["transitions"]


@pytest.mark.slow
def test_command_in_an_error_can_be_pasted_into_a_shell(node):
    command = ["coordctl", "failover", "payments", "--to", POD, "--reason", "host b is off; gone"]
    node.responses["Resume"] = Conflict("no standby is eligible " * 9, next=shlex.join(command))
    shown = click.unstyle(run_on_terminal(node, "resume", "payments"))
    assert widest(shown) <= 80
    pasted = shown.partition("next:")[2]
    words = subprocess.check_output(["sh", "-c", f"printf '%s\\n' {pasted}"], text=True)
    assert words.splitlines() == command


@pytest.mark.slow
def test_piped_output_does_not_load_rich(node):
    code = "from coord.cli.main import cli; import sys; cli(standalone_mode=False)"
    code += "; sys.exit('rich' in sys.modules)"
    command = [sys.executable, "-c", code, "-e", node.endpoint, "status"]
    assert b"NODE" in subprocess.check_output(command)


def test_command_inside_a_sentence_is_not_broken():
    text = "the primary cannot be cloned, so run `coordctl switchover orders` first and try again"
    for width in range(30, 80):
        assert "`coordctl switchover orders`" in fit(text, width)


def test_word_wider_than_the_terminal_is_not_broken():
    assert fit(f"cannot reach {ADDRESS} now", 40) == f"cannot reach\n{ADDRESS}\nnow"


def test_piped_output_keeps_an_id_in_one_piece():
    for before in range(100):
        text = f"{'x' * before} {POD} is late"
        shown = "\n".join(records(["NAME", "WHY"], [(["n" * 80, text], text)]))
        assert shown.split().count(POD) == 2


WORDS = st.lists(st.text("ab-9[/]:队é", min_size=1, max_size=18), max_size=5).map(" ".join)


@pytest.mark.slow
@settings(deadline=None, max_examples=50)
@given(st.lists(st.tuples(*[WORDS] * 4), max_size=3), st.integers(40, 120))
def test_a_table_fits_and_keeps_every_word(rows, width):
    cells = [([Cell(text, "red") for text in row[:3]], row[3]) for row in rows]
    shown = click.unstyle("\n".join(render_table(["NAME", ">LEASE LEFT", "WHY"], cells, width)))
    assert widest(shown) <= width
    texts = [text for row in rows for text in row if text != "-"]  # That marks an empty cell.
    assert {word for text in texts for word in text.split()} <= {*shown.split()}


def help_pages(context):
    yield context.command.get_help(context)
    for name, child in getattr(context.command, "commands", {}).items():
        yield from help_pages(click.Context(child, context, info_name=name))


@pytest.mark.parametrize(
    ("name", "command"), [("coordctl", cli), ("coordd", coordd), ("coord-agent", agent)]
)
def test_help_fits_80_columns(name, command, monkeypatch):
    monkeypatch.setenv("COLUMNS", "80")
    pages = help_pages(click.Context(command, info_name=name, **command.context_settings))
    assert [line for page in pages for line in page.splitlines() if len(line) > 80] == []


def test_agent_status_wraps_only_on_a_terminal(monkeypatch):
    fields = {"role": "none", "trouble": f"no answer from {ADDRESS} in 3 s, so it tries again"}
    assert _format_status(fields).count("\n") == 1
    monkeypatch.setattr("coord.agent.cli.terminal_width", lambda _: 80)
    assert _format_status(fields).splitlines()[1:3] == [
        "trouble        no answer from",
        f"               {ADDRESS} in",
    ]
