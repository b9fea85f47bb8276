"""Imports take most of a command's time, so a command loads only what it needs."""

import subprocess
import sys
from pathlib import Path

import pytest

from coord.cli.command_table import SECTIONS
from coord.cli.main import cli
from coord.cli.options import SUMMARY_MAX_LENGTH

SAMPLE = Path(__file__).parents[2] / "cluster.toml"


def printed_at_exit(expression, *arguments):
    code = (
        f"import atexit, gc, sys; atexit.register(lambda: print({expression}, file=sys.stderr))\n"
        "from coord.cli.main import main; main()"
    )
    done = subprocess.run([sys.executable, "-c", code, *arguments], capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    return set(done.stderr.splitlines()[-1].split())


@pytest.mark.slow
def test_help_loads_no_command_and_no_large_library():
    loaded = printed_at_exit("*sys.modules", "--help")
    assert "click" in loaded
    slow = {
        "asyncio",
        "grpc",
        "google.protobuf",
        "coord.cli.commands",
        "coord.config",
        "coord.core",
    }
    assert not loaded & slow


@pytest.mark.slow
def test_status_loads_neither_the_state_machine_nor_the_sdk(node):
    loaded = printed_at_exit("*sys.modules", "--config", SAMPLE, "-e", node.endpoint, "status")
    assert "coord.config.load" in loaded
    assert not loaded & {
        "coord.core.state",
        "coord.core.commands",
        "coord.client.lease.tracker",
        "coord.cli.commands.backup",
        "cryptography",
    }


@pytest.mark.slow
def test_a_command_runs_with_garbage_collection(node):
    assert printed_at_exit("gc.isenabled()", "-e", node.endpoint, "status") == {"True"}


def test_the_table_agrees_with_the_commands():
    for summaries in SECTIONS.values():
        for name, summary in summaries.items():
            command = cli.commands[name]
            assert (command.name, command.get_short_help_str(SUMMARY_MAX_LENGTH)) == (name, summary)
