"""The checkers detect a disabled safeguard. To run all mutants: scripts/simulate --mutants."""

from dataclasses import replace

import pytest

from coord.node.replica import Replica
from tests.support.mutant_seeds import seeds_for
from tools.sim.mutants import host, work
from tools.sim.mutants.catalog import MUTANTS, apply_mutant, mutants_in, run_mutant, select_mutants
from tools.sim.patches import PatchError

QUICK = (
    *(mutant.name for mutant in mutants_in(host, work)),
    "lease-from-ack",
    "copy-taken-for-rollback",
    "viewer-proves-rollback",
    "no-drift-margins",
    "released-term-resumed",
    "released-before-stopped",
    "lost-link-is-death",
    "drained-are-eligible",
    "schedule-runs-twice",
    "apply-reads-a-clock",
    "corruption-undetected",
    "rollback-undetected",
    "appends-unchecked",
    "stale-replies-count",
    "no-leader-stickiness",
    "emptied-disk-admitted",
    "restored-at-once",
    "any-cluster-is-joined",
    "old-data-ignored",
    "pause-unnoticed",
    "pause-overcounted",
    "stop-before-renewal",
    "guardian-ignores-pause",
    "timers-ignore-pause",
    "promise-follows-slew",
    "pause-on-the-wall-clock",
    "damage-taken-as-torn",
    "damaged-node-votes",
    "lost-acks-count",
    "record-ahead-of-sync",
    "finding-forgotten",
    "no-leader-means-unchanged",
    "retry-forgets-attempt",
)


@pytest.mark.extended
@pytest.mark.parametrize("name", QUICK)
def test_the_mutant_is_detected(name: str) -> None:
    (mutant,) = select_mutants([name])
    outcome = run_mutant(mutant, seeds_for(name, 5))
    assert outcome.result is not None, f"not detected: {mutant.safeguard}"
    assert outcome.result.violations


def test_every_mutant_patches_names_that_exist() -> None:
    for mutant in MUTANTS:
        with apply_mutant(mutant):
            pass


@pytest.mark.parametrize(
    "change",
    [
        lambda patches: patches.replace(Replica, "renamed", None),
        lambda patches: patches.wrap(Replica, "renamed", lambda original: None),
        lambda patches: patches.wrap(Replica, "step", lambda original, self: self.renamed),
    ],
    ids=["replaced", "wrapped", "used"],
)
def test_a_mutant_with_an_outdated_name_is_an_error(change) -> None:
    with pytest.raises(PatchError, match="renamed"):
        run_mutant(replace(MUTANTS[0], change=change), ["1"])
