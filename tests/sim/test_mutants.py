"""The checkers notice when a safeguard is missing. All of them: scripts/simulate --mutants."""

import pytest

from coord.sim.mutants.catalog import hunt, named, taken_out
from coord.sim.mutants.host import HOSTS
from coord.sim.runner import Simulation

QUICK = (
    *(mutant.name for mutant in HOSTS),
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
    (mutant,) = named([name])
    found = hunt(mutant, ["1", "2", "3", "4", "5"])
    assert found.result is not None, f"nobody missed this: {mutant.without}"
    assert found.result.violations


def test_afterwards_everything_is_back_in_its_place() -> None:
    (mutant,) = named(["released-taken-up-again"])
    with taken_out(mutant):
        pass
    assert not Simulation("1", mutant.options("1")).run().failed
