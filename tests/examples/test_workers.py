"""The workers example (an active-active group), run as its README describes."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow

POOL = Path(__file__).parents[2] / "examples" / "workers" / "run.py"


def test_every_job_runs_once_while_workers_die_and_join() -> None:
    done = subprocess.run([sys.executable, POOL, "--json"], capture_output=True, check=True)
    result = json.loads(done.stdout)
    assert (result["run_once"], result["run_twice"], result["lost"]) == (result["jobs"], 0, 0)
    assert len(result["by_worker"]) == 4, "the added worker ran jobs too"
