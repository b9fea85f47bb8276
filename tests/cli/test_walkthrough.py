"""Runs an operator's session on a real cluster, and compares the output with the recorded one."""

import asyncio
import json
import os
import re
import sys
from contextlib import AsyncExitStack
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

import coord
from coord.daemon.local import LocalCluster

pytestmark = pytest.mark.slow

GOLDEN = Path(__file__).parent / "golden/walkthrough.txt"
SETTINGS = '[[group]]\nname = "payments"\nlease = "4s"\n'
TIMEOUT_S = 120
OPERATOR = r"[\w.-]+@[\w.-]+( \([^)]*\))?"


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


async def test_walkthrough_matches_the_real_output(tmp_path: Path) -> None:
    """To regenerate: REWRITE_GOLDEN=1 scripts/test tests/cli/test_walkthrough.py"""
    # Within its window, the scheduled drill would start at once.
    window = f"{datetime.now(UTC) + timedelta(days=3):%a} 02:00"
    text = re.sub(r"[A-Z][a-z]{2} 02:00", window, GOLDEN.read_text())
    steps = re.split(r"^\$ ", text, flags=re.M)[1:]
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
        GOLDEN.write_text(re.sub(OPERATOR, "admin@host", "\n".join(actual)))
        return
    for step, output in zip(steps, actual, strict=True):
        assert normalize(output) == normalize(f"$ {step}")
