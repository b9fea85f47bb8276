"""Many runs, one after the other or in several processes, and what is left when one fails."""

import gc
from collections.abc import Callable, Collection, Iterable, Iterator
from dataclasses import dataclass, field
from multiprocessing import get_context
from pathlib import Path
from threading import Event, Semaphore
from traceback import format_exc

from coord.config import load
from coord.sim.env.rng import SimRandomSource
from coord.sim.faults.catalog import FAULTS
from coord.sim.options import Options, options_from_config
from coord.sim.runner import Result, Simulation
from coord.system import process_cpu_s

SHRINK_RUNS = 300
"""Tries to make a failure smaller: some minutes."""


@dataclass(frozen=True, slots=True)
class Campaign:
    """What all runs of a campaign share."""

    config: Path | None = None
    """A cluster.toml to take nodes, groups and times from."""

    def options(self, seed: str) -> Options | None:
        if self.config is None:
            return None
        return options_from_config(
            load(self.config), SimRandomSource(f"{seed}/options"), tuple(FAULTS)
        )

    def run(
        self,
        seed: str,
        *,
        only: Collection[int] | None = None,
        until_s: float | None = None,
        trace: Callable[[str], None] | None = None,
    ) -> Result:
        # A run makes much, and most of it lives as long as the run: looking for rubbish is waste.
        gc.set_threshold(200_000, 20, 100)
        started_s = process_cpu_s()
        simulation = Simulation(seed, self.options(seed), only=only, trace=trace)
        try:
            result = simulation.run(until_s)
            result.cpu_s = process_cpu_s() - started_s
            return result
        except Exception:
            return Result(seed=seed, violations=[f"the simulation itself broke: {format_exc()}"])


@dataclass(slots=True)
class Summary:
    """What a campaign came to."""

    runs: int = 0
    faults: int = 0
    virtual_s: float = 0
    dense_faults: int = 0
    dense_cpu_s: float = 0
    """Without the runs in which hours go by: those are for time, not for faults."""
    failed: list[Result] = field(default_factory=list)

    def add(self, result: Result) -> None:
        self.runs += 1
        self.faults += result.faults
        self.virtual_s += result.virtual_s
        if not result.sparse_faults:
            self.dense_faults += result.faults
            self.dense_cpu_s += result.cpu_s
        if result.failed:
            self.failed.append(result)

    @property
    def faults_per_cpu_s(self) -> float:
        return self.dense_faults / max(self.dense_cpu_s, 1e-3)

    @property
    def violations(self) -> int:
        return sum(1 for result in self.failed if result.violations)

    def stats(self) -> dict[str, float]:
        return {
            "runs": self.runs,
            "faults": self.faults,
            "virtual_hours": round(self.virtual_s / 3600, 2),
            "violations": self.violations,
            "liveness_failures": len(self.failed) - self.violations,
        }

    @property
    def exit_code(self) -> int:
        """1: something happened that never may. 2: something that must happen did not."""
        return 1 if self.violations else 2 if self.failed else 0


def run_all(campaign: Campaign, seeds: Iterable[str], jobs: int) -> Iterator[Result]:
    """Results as they come. With several jobs each has a process of its own."""
    if jobs <= 1:
        yield from map(campaign.run, seeds)
        return
    # The pool would take all seeds at once, and a campaign could not end after some minutes.
    free, ended = Semaphore(2 * jobs), Event()

    def throttled_seeds() -> Iterator[str]:
        for seed in seeds:
            free.acquire()
            if ended.is_set():
                return
            yield seed

    with get_context("spawn").Pool(jobs) as pool:
        try:
            for result in pool.imap_unordered(campaign.run, throttled_seeds()):
                free.release()
                yield result
        finally:
            ended.set()
            free.release()


def shrink(campaign: Campaign, result: Result, log: Callable[[str], None]) -> list[int]:
    """The numbers of a few faults that still make this seed fail in the same way: parts of the list
    are left out as long as the failure stays, larger ones first."""
    simulation = Simulation(result.seed, campaign.options(result.seed))
    end_us = result.virtual_s * 1e6
    kept = [fault.number for fault in simulation.planned if fault.at_us <= end_us]
    runs, part = 0, max(1, len(kept) // 2)
    while runs < SHRINK_RUNS:
        start, shrunk = 0, False
        while start < len(kept) and runs < SHRINK_RUNS:
            fewer = kept[:start] + kept[start + part :]
            tried = campaign.run(result.seed, only=fewer)
            runs += 1
            if tried.failed and bool(tried.violations) == bool(result.violations):
                kept, shrunk = fewer, True
                log(f"{len(kept)} faults are enough")
            else:
                start += part
        if part == 1 and not shrunk:
            break
        part = max(1, part // 2)
    return kept
