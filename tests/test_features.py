"""docs/features.md is true: its tests exist, its commands are understood, its walk is typed."""

import asyncio
import json
import os
import re
import shlex
import sys
from contextlib import AsyncExitStack
from pathlib import Path

import click

import coord
from coord.cli.main import cli
from coord.daemon.local import LocalCluster

ROOT = Path(__file__).parent.parent
PAGE = ROOT / "docs/features.md"
SETTINGS = '[[group]]\nname = "payments"\nlease = "4s"\n'
TIMEOUT_S = 120
OPERATOR = r"[\w.-]+@[\w.-]+( \([^)]*\))?"


def features() -> list[tuple[str, str, str]]:
    """(feature, how, test) of every line of the tables."""
    rows = re.findall(r"^\| (.+?) \| (.+?) \| `(tests/.+?)` \|$", PAGE.read_text(), re.M)
    assert len(rows) > 40
    return rows


def test_every_feature_has_a_test_that_exists() -> None:
    for feature, _, proof in features():
        file, _, name = proof.partition("::")
        assert re.search(rf"def {name}\(", (ROOT / file).read_text()), f"{feature}: no {proof}"


def test_every_line_of_the_tables_is_read_by_these_tests() -> None:
    lines = [line for line in PAGE.read_text().splitlines() if line.startswith("| ")]
    heads = sum(line.startswith(("| feature", "| ---")) for line in lines)
    assert len(lines) - heads == len(features())


def test_every_command_is_understood() -> None:
    commands = re.findall(r"`coordctl (.+?)`", PAGE.read_text())
    assert len(commands) > 15
    for line in commands:
        words, command = shlex.split(line), cli
        while isinstance(command, click.Group):
            command = command.commands[words.pop(0)]
        command.make_context(line, words, resilient_parsing=False, obj=None).close()


# ---- the walk ----


def alike(text: str) -> list[str]:
    """Without what differs from run to run: numbers, who typed it, how columns are filled up."""
    text = re.sub(OPERATOR, "operator", text)
    text = re.sub(r"\d+(\.\d+)?( ms| s)\b", "N s", text)
    text = re.sub(r"\d+", "N", text)
    return [" ".join(line.split()) for line in text.strip().splitlines()]


TYPIST = """
import json, shlex, sys
from click.testing import CliRunner
from coord.cli.main import cli
for line in sys.stdin:
    done = CliRunner().invoke(cli, shlex.split(line)[1:], prog_name="coordctl")
    print(json.dumps(done.output), flush=True)
"""
"""coordctl, started once for many commands: starting costs more than what most of them do."""


async def typed(commands: list[str], endpoints: list[str]) -> list[str]:
    """What each prints, one after the other."""
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-c", TYPIST),
        env={**os.environ, "COORD_ENDPOINTS": ",".join(endpoints), "TZ": "UTC"},
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
    )
    async with asyncio.timeout(TIMEOUT_S):
        told, _ = await process.communicate("\n".join(commands).encode())
    return [json.loads(line) for line in told.splitlines()]


async def test_the_walk_looks_as_printed(tmp_path: Path) -> None:
    """After a change on purpose: REWRITE_GOLDEN=1 scripts/test tests/test_features.py"""
    page = PAGE.read_text()
    [walk] = re.findall(r"^```console\n(.*?)^```", page, re.M | re.S)
    steps = re.split(r"^\$ ", walk, flags=re.M)[1:]
    async with LocalCluster(tmp_path, settings=SETTINGS) as cluster, AsyncExitStack() as ending:
        for number, zone in enumerate("abc", 1):
            member = coord.Member(
                "payments", f"gateway-{number}", endpoints=cluster.endpoints, zone=zone
            )
            await ending.enter_async_context(member)
            if number == 1:
                await member.until_primary()
        commands = [step.partition("\n")[0] for step in steps]
        told = await typed(commands, cluster.endpoints)
    seen = [f"$ {typed}\n{said.rstrip()}\n" for typed, said in zip(commands, told, strict=True)]
    if os.environ.get("REWRITE_GOLDEN"):
        who = re.sub(OPERATOR, "ann@desk", "\n".join(seen))
        PAGE.write_text(page.replace(walk, who))
        return
    for step, now in zip(steps, seen, strict=True):
        assert alike(now) == alike(f"$ {step}")
