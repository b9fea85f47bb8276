"""The checkers notice when a safeguard is missing. All of them: scripts/simulate --mutants."""

import pytest

from coord.sim.mutants.catalog import apply_mutant, run_mutant, select_mutants
from coord.sim.mutants.host import HOST_MUTANTS
from coord.sim.runner import Simulation

QUICK = (
    *(mutant.name for mutant in HOST_MUTANTS),
    "lease-from-ack",
    "no-drift-margins",
    "released-taken-up-again",
    "released-before-stopped",
    "lost-link-is-death",
    "drained-are-eligible",
    "begun-by-everybody",
    "apply-reads-a-clock",
    "damage-unnoticed",
    "rolled-back-believed",
    "appends-as-they-come",
    "old-answers-count",
    "anybody-stands",
    "emptied-disks-take-part",
    "restored-at-once",
    "no-leader-means-unchanged",
    "retry-forgets-attempt",
)


@pytest.mark.parametrize("name", QUICK)
def test_it_is_missed_when_it_is_taken_out(name: str) -> None:
    (mutant,) = select_mutants([name])
    outcome = run_mutant(mutant, ["1", "2", "3", "4", "5"])
    assert outcome.result is not None, f"nobody missed this: {mutant.safeguard}"
    assert outcome.result.violations


def test_afterwards_everything_is_back_in_its_place() -> None:
    (mutant,) = select_mutants(["released-taken-up-again"])
    with apply_mutant(mutant):
        pass
    assert not Simulation("1", mutant.options("1")).run().failed
