"""A seed gives the same run in any process."""

import hashlib
import os
import subprocess
import sys

import pytest

from coord.sim.runner import Simulation

pytestmark = pytest.mark.slow

SEED = "105"


def trace_of(seed: str) -> list[str]:
    lines: list[str] = []
    Simulation(seed, trace=lines.append).run()
    return lines


def fingerprint(seed: str) -> str:
    """A hash of the trace, every state digest and the number of events."""
    lines: list[str] = []
    simulation = Simulation(seed, trace=lines.append)
    simulation.run()
    lines += [f"{index} {digest.hex()}" for index, digest in simulation.checker.digests.items()]
    lines.append(str(simulation.world.events))
    return hashlib.sha256("\n".join(lines).encode()).hexdigest()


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
    assert trace_of("105") != trace_of("109")


def test_a_shortened_run_is_a_prefix_of_the_full_run() -> None:
    lines: list[str] = []
    Simulation(SEED, trace=lines.append).run(until_s=5)
    assert lines == trace_of(SEED)[: len(lines)]
    assert len(lines) > 10
