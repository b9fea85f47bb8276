"""A seed gives the same run in any process."""

import hashlib
import os
import subprocess
import sys
from functools import cache

import pytest

from tools.sim.campaign import Campaign
from tools.sim.runner import Simulation

pytestmark = pytest.mark.slow

SEED = "105"


def beginning_of(seed: str) -> list[str]:
    lines: list[str] = []
    Campaign().run(seed, until_s=5, trace=lines.append)
    return lines


@cache
def record_of(seed: str) -> list[str]:
    """The trace, every state digest and the number of events."""
    lines: list[str] = []
    simulation = Simulation(seed, Campaign().options(seed), trace=lines.append)
    simulation.run()
    lines += [f"{index} {digest.hex()}" for index, digest in simulation.checker.digests.items()]
    return [*lines, str(simulation.world.events)]


def fingerprint(seed: str) -> str:
    return hashlib.sha256("\n".join(record_of(seed)).encode()).hexdigest()


def test_a_run_does_not_depend_on_the_hash_seed() -> None:
    script = f"import runpy; m = runpy.run_path({__file__!r}); print(m['fingerprint']({SEED!r}))"
    fingerprints = {
        subprocess.run(
            [sys.executable, "-c", script],
            env={**os.environ, "PYTHONHASHSEED": hash_seed},
            capture_output=True,
            text=True,
            check=True,
        ).stdout.strip()
        for hash_seed in ("1", "2")
    }
    assert fingerprints == {fingerprint(SEED)}


def test_another_seed_gives_another_run() -> None:
    assert beginning_of("105") != beginning_of("109")


def test_a_trace_does_not_change_the_run() -> None:
    """It would if it read a clock."""
    runs = [Simulation(SEED, Campaign().options(SEED), trace=one) for one in (None, [].append)]
    for run in runs:
        run.run(until_s=5)
    assert len({(run.world.events, run.world.readings_left) for run in runs}) == 1


def test_a_shortened_run_is_a_prefix_of_the_full_run() -> None:
    lines = beginning_of(SEED)
    assert lines == record_of(SEED)[: len(lines)]
    assert len(lines) > 10
