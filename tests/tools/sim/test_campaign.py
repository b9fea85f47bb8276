"""Campaigns: their output, and shrinking a failure."""

import json
from collections.abc import Collection
from dataclasses import dataclass
from typing import Any

import pytest

from tools.sim import __main__ as program
from tools.sim.campaign import Campaign, shrink
from tools.sim.runner import RunResult


@dataclass(frozen=True, slots=True)
class Broken(Campaign):
    """A cluster that fails whenever the faults 3 and 7 both happen."""

    def run(self, seed: str, *, only: Collection[int] | None = None, **_: Any) -> RunResult:
        fails = only is None or {3, 7} <= set(only)
        return RunResult(
            seed=seed, faults=20, virtual_s=1800, violations=["two primaries"] if fails else []
        )


def test_shrinking_keeps_only_the_necessary_faults() -> None:
    campaign = Broken()
    assert shrink(campaign, campaign.run("105"), lambda _: None) == [3, 7]


def test_a_failure_prints_the_command_that_reproduces_it(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(program, "Campaign", Broken)
    assert program.main(["--seeds", "2", "--from", "5", "--json"]) == 1
    output = capsys.readouterr()
    assert "scripts/simulate --from 5 --seeds 1 --trace" in output.err
    stats = json.loads(output.out)
    assert stats["runs"] == 2
    assert stats["faults"] == 40
    assert stats["virtual_hours"] == 1
    assert (stats["violations"], stats["liveness_failures"]) == (2, 0)


def test_a_cluster_toml_can_be_simulated(capsys: pytest.CaptureFixture[str]) -> None:
    assert program.main(["--seeds", "1", "--until", "5", "--config", "cluster.toml"]) == 0
    assert capsys.readouterr().out.startswith("1 runs")
