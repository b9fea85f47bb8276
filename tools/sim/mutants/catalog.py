"""The list of all mutants, and the code that runs one.

A mutant runs seeds until a checker reports a failure. If none does, either the safeguard has no
effect or the checkers have a gap.

One safeguard has no mutant: a new leader collects heartbeats from its peers before it expires
sessions. A member that it would expire too early has already stepped down, and the expiry's
compare-and-set protects one that was renewed. Collecting only spares such a member a new session.
"""

import re
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from types import ModuleType

from tools.sim.mutants import (
    clocks,
    clusters,
    core,
    failsafe,
    host,
    member,
    minority,
    node,
    overload,
    raft,
    reads,
    receipts,
    settings,
    timers,
    vouching,
    work,
)
from tools.sim.mutants.base import Mutant
from tools.sim.options import Options
from tools.sim.patches import PatchError, Patches
from tools.sim.runner import RunResult, Simulation

RUNS_MAX = 60
"""The number of seeds after which a mutant counts as undetected."""
OUTDATED = re.compile(r"\b(AttributeError|NameError|TypeError): ")
"""A mutant that uses an outdated name or signature crashes. That must not count as detection."""


MODULES = (
    host,
    member,
    work,
    core,
    node,
    reads,
    timers,
    clusters,
    receipts,
    raft,
    settings,
    failsafe,
    clocks,
    minority,
    overload,
    vouching,
)


def mutants_in(*modules: ModuleType) -> list[Mutant]:
    return [one for module in modules for one in vars(module).values() if isinstance(one, Mutant)]


MUTANTS = mutants_in(*MODULES)


@contextmanager
def apply_mutant(mutant: Mutant) -> Iterator[None]:
    patches = Patches()
    try:
        mutant.change(patches)
        yield
    finally:
        patches.undo()


@dataclass(frozen=True, slots=True)
class MutantResult:
    mutant: Mutant
    runs: int
    result: RunResult | None
    """The run that detected it; None if it survived."""
    baseline: RunResult | None = None
    """The same run without the mutation."""

    @property
    def description(self) -> str:
        if self.baseline is not None and self.baseline.failed:
            first = (self.baseline.violations or self.baseline.liveness_failures)[0]
            return f"ALSO FAILS WITHOUT THE MUTATION: {first}"
        if self.result is None:
            return f"NOT DETECTED in {self.runs} runs"
        return (self.result.violations or self.result.liveness_failures)[0]


def run_mutant(
    mutant: Mutant, seeds: Collection[str], draw: Callable[[str], Options] | None = None
) -> MutantResult:
    """`draw` replaces the options that are adjusted to the mutant."""
    for count, seed in enumerate(seeds, 1):
        options = (draw or mutant.options)(seed)
        with apply_mutant(mutant):
            result = Simulation(seed, options).run()
        for violation in result.violations:
            if OUTDATED.search(violation):
                raise PatchError(f"mutant {mutant.name} does not fit the code: {violation}")
        if result.failed:
            # The failure counts only if the same run passes without the mutation.
            early = result.violations and result.virtual_s <= options.duration_s
            until_s = result.virtual_s if early else None
            baseline = Simulation(seed, options).run(until_s)
            return MutantResult(mutant, count, None if baseline.failed else result, baseline)
    return MutantResult(mutant, len(seeds), None)


def select_mutants(names: Collection[str]) -> list[Mutant]:
    """The named mutants, or all if `names` is empty. Raises KeyError for an unknown name."""
    by_name = {mutant.name: mutant for mutant in MUTANTS}
    return [by_name[name] for name in names] or list(MUTANTS)
