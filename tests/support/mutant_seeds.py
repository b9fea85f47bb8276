"""The order in which the tests try seeds on the simulator's mutants."""

DETECTED_BY = {
    "any-cluster-is-joined": 2,
    "lease-from-ack": 2,
    "no-failsafe-limit": 4,
    "old-stop-is-proof": 2,
    "pause-on-the-wall-clock": 2,
    "pause-overcounted": 3,
    "restored-at-once": 3,
    "restored-standbys-trusted": 2,
    "retry-forgets-attempt": 3,
    "stop-ends-wait-at-once": 6,
    "unregistered-are-eligible": 3,
}
"""An outdated entry only costs time, because the other seeds follow."""


def seeds_for(name, count):
    """The seeds from 1 to `count`, beginning with one that is known to detect the mutant."""
    seeds = sorted(range(1, count + 1), key=lambda seed: seed != DETECTED_BY.get(name))
    return [str(seed) for seed in seeds]
