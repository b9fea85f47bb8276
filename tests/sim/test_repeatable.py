"""One seed, one run: on any machine, in any process, byte for byte."""

import hashlib
import os
import subprocess
import sys

from coord.sim.runner import Simulation

SEED = "105"


def story(seed: str) -> list[str]:
    lines: list[str] = []
    Simulation(seed, trace=lines.append).run()
    return lines


def fingerprint(seed: str) -> str:
    """Of all that happened, and of every state that any node was in."""
    lines: list[str] = []
    simulation = Simulation(seed, trace=lines.append)
    simulation.run()
    lines += [f"{index} {digest.hex()}" for index, digest in simulation.checker.digests.items()]
    lines.append(str(simulation.world.events))
    return hashlib.sha256("\n".join(lines).encode()).hexdigest()


def test_a_seed_gives_the_same_run_whatever_python_hashes_by() -> None:
    script = f"import runpy; m = runpy.run_path({__file__!r}); print(m['fingerprint']({SEED!r}))"
    found = {
        subprocess.run(
            [sys.executable, "-c", script],
            env={**os.environ, "PYTHONHASHSEED": hash_seed},
            capture_output=True,
            text=True,
            check=True,
        ).stdout.strip()
        for hash_seed in ("1", "2")
    }
    assert found == {fingerprint(SEED)}


def test_another_seed_gives_another_run() -> None:
    assert story("105") != story("109")


def test_a_run_can_be_followed_to_any_moment() -> None:
    lines: list[str] = []
    Simulation(SEED, trace=lines.append).run(until_s=5)
    assert lines == story(SEED)[: len(lines)]
    assert len(lines) > 10
