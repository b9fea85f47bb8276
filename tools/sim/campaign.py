"""Runs many seeds, serially or in worker processes, and shrinks failing runs."""

import gc
from collections.abc import Callable, Collection, Iterable, Iterator
from dataclasses import dataclass, field, replace
from multiprocessing import get_context
from pathlib import Path
from threading import Event, Semaphore
from traceback import format_exc

from coord.config import load
from coord.system import process_cpu_s
from tools.sim.checks.overload import overload_options
from tools.sim.env.rng import SimRandomSource
from tools.sim.faults.catalog import FAULTS
from tools.sim.options import Options, maybe_trouble_minority, options_from_config, without_members
from tools.sim.runner import (
    QUIET,
    RunResult,
    Simulation,
    disk_options,
    failsafe_options,
    lock_options,
    minority_options,
    ordinary_options,
    vouching_options,
)

SHRINK_RUNS = 300
"""The most runs spent on shrinking one failure: a few minutes."""


@dataclass(frozen=True, slots=True)
class Campaign:
    """The settings shared by all runs of a campaign."""

    config: Path | None = None
    """A cluster.toml to take nodes, groups and timing from."""
    failsafe: bool = False
    """Only runs with `Options.failsafe_only`."""
    minority: bool = False
    """Only the phase with trouble in a minority of nodes."""
    locks: bool = False
    """Only runs with `GroupOptions.locks`."""
    overload: bool = False
    """Only runs whose nodes are short of CPU."""
    slow_disks: bool = False
    """Only the checks of `checks.slow_disks`."""
    vouching: bool = False
    """Only runs with `Options.always_vouch`."""

    def options(self, seed: str) -> Options:
        return replace(self._draw_options(seed), slow_readings=True)

    def _draw_options(self, seed: str) -> Options:
        if self.failsafe:
            return failsafe_options(seed)
        if self.minority:
            return minority_options(seed)
        if self.overload:
            return overload_options(seed)
        if self.locks:
            return lock_options(seed)
        if self.slow_disks:
            return disk_options(seed)
        if self.vouching:
            return vouching_options(seed)
        if self.config is None:
            return ordinary_options(seed)
        rng = SimRandomSource(f"{seed}/options")
        options = options_from_config(load(self.config), rng, tuple(FAULTS))
        return maybe_trouble_minority(options, rng.child("minority"))

    def run(
        self,
        seed: str,
        *,
        only: Collection[int] | None = None,
        until_s: float | None = None,
        trace: Callable[[str], None] | None = None,
    ) -> RunResult:
        """A run that passes is followed by a short one with a quiet cluster of the same nodes.
        Failsafe runs do without, because most have a single node."""
        # Most objects live as long as the run, so frequent garbage collection is wasted time.
        gc.set_threshold(200_000, 20, 100)
        started_s = process_cpu_s()
        simulation = Simulation(seed, self.options(seed), only=only, trace=trace)
        try:
            result = simulation.run(until_s)
            if not (result.failed or until_s or self.failsafe):
                options = without_members(simulation.options, QUIET)
                quiet = Simulation(seed, options, trace=trace).run()
                result.violations = [f"{QUIET}: {one}" for one in quiet.violations]
                result.liveness_failures = [f"{QUIET}: {one}" for one in quiet.liveness_failures]
            result.cpu_s = process_cpu_s() - started_s
            return result
        except Exception:
            return RunResult(
                seed=seed, violations=[f"internal error in the simulator: {format_exc()}"]
            )


@dataclass(slots=True)
class Summary:
    """The totals of a campaign."""

    runs: int = 0
    faults: int = 0
    virtual_s: float = 0
    faults_in_failsafe: int = 0
    extensions: int = 0
    takeovers: int = 0
    minority_runs: int = 0
    healthy_primary_s: float = 0
    vouched: int = 0
    dense_faults: int = 0
    dense_cpu_s: float = 0
    """Excludes runs with `sparse_faults`, which exist to cover time rather than faults."""
    failed: list[RunResult] = field(default_factory=list)

    def add(self, result: RunResult) -> None:
        self.runs += 1
        self.faults += result.faults
        self.virtual_s += result.virtual_s
        self.faults_in_failsafe += result.faults_in_failsafe
        self.extensions += result.extensions
        self.takeovers += result.takeovers
        self.minority_runs += result.healthy_primary_s > 0
        self.healthy_primary_s += result.healthy_primary_s
        self.vouched += result.vouched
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
            "faults_in_failsafe": self.faults_in_failsafe,
            "extensions_by_promises": self.extensions,
            "takeovers_after_promises": self.takeovers,
            "minority_runs": self.minority_runs,
            "healthy_primary_seconds": round(self.healthy_primary_s),
            "vouched_heartbeats": self.vouched,
        }

    @property
    def exit_code(self) -> int:
        """1 for a safety violation, 2 for a liveness failure, otherwise 0."""
        return 1 if self.violations else 2 if self.failed else 0


def run_all(campaign: Campaign, seeds: Iterable[str], jobs: int) -> Iterator[RunResult]:
    """Yields results as they complete. With `jobs` > 1, runs use that many worker processes."""
    if jobs <= 1:
        yield from map(campaign.run, seeds)
        return
    # Without a limit the pool would consume all seeds at once, and --minutes could not stop it.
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


def shrink(campaign: Campaign, result: RunResult, log: Callable[[str], None]) -> list[int]:
    """Returns the numbers of a small set of faults that still cause the same kind of failure.

    Delta debugging: drops chunks of the list, largest first, as long as the run still fails.
    """
    simulation = Simulation(result.seed, campaign.options(result.seed))
    end_us = result.virtual_s * 1e6
    kept = [fault.number for fault in simulation.planned if fault.at_us <= end_us]
    if result.virtual_s > simulation.options.duration_s:
        kept += [trouble.number for trouble in simulation.planned_troubles]
    runs, part = 0, max(1, len(kept) // 2)
    while runs < SHRINK_RUNS:
        start, shrunk = 0, False
        while start < len(kept) and runs < SHRINK_RUNS:
            fewer = kept[:start] + kept[start + part :]
            tried = campaign.run(result.seed, only=fewer)
            runs += 1
            if tried.failed and bool(tried.violations) == bool(result.violations):
                kept, shrunk = fewer, True
                log(f"still fails with {len(kept)} faults")
            else:
                start += part
        if part == 1 and not shrunk:
            break
        part = max(1, part // 2)
    return kept
