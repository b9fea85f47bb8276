"""The example in examples/agent behaves as its README describes."""

import json
import sys
from pathlib import Path

import pytest

from coord.daemon.local import spawn

pytestmark = pytest.mark.slow

EXAMPLE = Path(__file__).parents[2] / "examples/agent/keep_ticking.py"


async def test_a_script_restarts_in_place_then_fails_over_and_never_runs_twice(
    tmp_path: Path,
) -> None:
    process = await spawn(sys.executable, str(EXAMPLE), "--json", log=tmp_path / "log", pipe=True)
    assert process.stdout is not None
    report = json.loads(await process.stdout.read())
    first, restarted, moved = report["terms"]
    assert first == restarted < moved
    assert not report["ran_twice_at_once"]
