"""Mutants of the rules that keep a member with its cluster, and of a restore's sources."""

from dataclasses import replace
from typing import Any

from coord.client.transport import binding
from coord.client.transport.binding import ClusterBinding
from coord.core.fsm import restore
from coord.core.identity import ClusterIdentity
from coord.wire.identity import naming
from tools.sim.mutants.base import mutant
from tools.sim.patches import Original, Patches

SECOND_CLUSTER = ("second_cluster_takes_an_endpoint",)


@mutant(
    "a member uses only its own cluster, whichever answers at its endpoints", faults=SECOND_CLUSTER
)
def any_cluster_is_joined(patches: Patches) -> None:
    def admit(original: Original, self: ClusterBinding, header: Any) -> bool:
        original(self, header)
        return True

    patches.replace(binding, "naming", lambda _: ())
    patches.wrap(ClusterBinding, "admit", admit)


@mutant(
    "a cluster with the same ID and another UID refuses a member's calls", faults=SECOND_CLUSTER
)
def uid_not_named(patches: Patches) -> None:
    patches.replace(binding, "naming", lambda cluster: naming(ClusterIdentity(cluster.id)))


@mutant("a restarted member stays with the cluster in its state file", faults=SECOND_CLUSTER)
def cluster_forgotten(patches: Patches) -> None:
    patches.replace(ClusterBinding, "restore", lambda *_: True)


@mutant(
    "a restore waits for a failsafe limit that only the old data shows",
    faults=("restore_from_before_failsafe",),
    failsafe=True,
)
def old_data_ignored(patches: Patches) -> None:
    """The ancestors still come from all sources."""

    def judge(original: Original, *sources: Any) -> Any:
        return replace(original(*sources), failsafe_ms=original(*sources[:3]).failsafe_ms)

    patches.wrap(restore, "judge", judge)
