"""Checks docs/development/testing.md: its tests exist, its commands parse, its walk-through is
accurate."""

import asyncio
import json
import os
import re
import shlex
import sys
from contextlib import AsyncExitStack
from pathlib import Path

import click
import pytest

import coord
from coord.cli.main import cli
from coord.daemon.local import LocalCluster

ROOT = Path(__file__).parent.parent
PAGE = ROOT / "docs/development/testing.md"
SETTINGS = '[[group]]\nname = "payments"\nlease = "4s"\n'
TIMEOUT_S = 120
OPERATOR = r"[\w.-]+@[\w.-]+( \([^)]*\))?"


def feature_tables() -> str:
    return PAGE.read_text().partition("\n## Features\n")[2]


def features() -> list[tuple[str, str, str]]:
    """Return (feature, usage, test ID) for every table row."""
    rows = re.findall(r"^\| (.+?) \| (.+?) \| `(tests/.+?)` \|$", feature_tables(), re.M)
    assert len(rows) > 40
    return rows


def test_every_feature_has_a_test_that_exists() -> None:
    for feature, _, test_id in features():
        file, _, name = test_id.partition("::")
        assert re.search(rf"def {name}\(", (ROOT / file).read_text()), f"{feature}: no {test_id}"


def test_every_table_line_is_parsed() -> None:
    lines = [line for line in feature_tables().splitlines() if line.startswith("| ")]
    headers = sum(line.startswith(("| feature", "| ---")) for line in lines)
    assert len(lines) - headers == len(features())


def test_every_command_parses() -> None:
    commands = re.findall(r"`coordctl (.+?)`", feature_tables())
    assert len(commands) > 15
    for line in commands:
        args, command = shlex.split(line), cli
        while isinstance(command, click.Group):
            command = command.commands[args.pop(0)]
        command.make_context(line, args, resilient_parsing=False, obj=None).close()


# ---- walk-through ----


def normalize(text: str) -> list[str]:
    """Remove what varies between runs: numbers, the operator's name and column padding."""
    text = re.sub(OPERATOR, "operator", text)
    text = re.sub(r"\d+(\.\d+)?( ms| s)\b", "N s", text)
    text = re.sub(r"\d+", "N", text)
    return [" ".join(line.split()) for line in text.strip().splitlines()]


RUNNER = """
import json, shlex, sys
from click.testing import CliRunner
from coord.cli.main import cli
for line in sys.stdin:
    done = CliRunner().invoke(cli, shlex.split(line)[1:], prog_name="coordctl")
    print(json.dumps(done.output), flush=True)
"""
"""Runs many coordctl commands in one process, since startup takes longer than most commands."""


async def run_commands(commands: list[str], endpoints: list[str]) -> list[str]:
    """Run the commands in order and return the output of each."""
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-c", RUNNER),
        env={**os.environ, "COORD_ENDPOINTS": ",".join(endpoints), "TZ": "UTC"},
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
    )
    async with asyncio.timeout(TIMEOUT_S):
        printed, _ = await process.communicate("\n".join(commands).encode())
    return [json.loads(line) for line in printed.splitlines()]


@pytest.mark.slow
async def test_walkthrough_matches_the_real_output(tmp_path: Path) -> None:
    """To regenerate: REWRITE_GOLDEN=1 scripts/test tests/test_features.py"""
    page = PAGE.read_text()
    [walkthrough] = re.findall(r"^```console\n(.*?)^```", page, re.M | re.S)
    steps = re.split(r"^\$ ", walkthrough, flags=re.M)[1:]
    async with LocalCluster(tmp_path, settings=SETTINGS) as cluster, AsyncExitStack() as cleanup:
        for number, zone in enumerate("abc", 1):
            member = coord.Member(
                "payments", f"gateway-{number}", endpoints=cluster.endpoints, zone=zone
            )
            await cleanup.enter_async_context(member)
            if number == 1:
                await member.until_primary()
        commands = [step.partition("\n")[0] for step in steps]
        printed = await run_commands(commands, cluster.endpoints)
    outputs = zip(commands, printed, strict=True)
    actual = [f"$ {command}\n{output.rstrip()}\n" for command, output in outputs]
    if os.environ.get("REWRITE_GOLDEN"):
        anonymized = re.sub(OPERATOR, "admin@host", "\n".join(actual))
        PAGE.write_text(page.replace(walkthrough, anonymized))
        return
    for step, output in zip(steps, actual, strict=True):
        assert normalize(output) == normalize(f"$ {step}")
