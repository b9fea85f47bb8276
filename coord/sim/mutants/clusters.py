"""Mutants of the rules that keep a member with its cluster, and of a restore's sources."""

from collections.abc import Callable
from dataclasses import replace
from typing import Any

from coord.client.transport import binding
from coord.client.transport.binding import ClusterBinding
from coord.core.fsm import restore
from coord.core.identity import ClusterIdentity
from coord.sim.mutants.base import Mutant
from coord.sim.patches import Patches
from coord.wire.identity import naming

SECOND_CLUSTER = ("second_cluster_takes_an_endpoint",)


def any_cluster_is_joined(patches: Patches) -> None:
    def admit(original: Callable[..., Any], self: ClusterBinding, header: Any) -> bool:
        original(self, header)
        return True

    patches.replace(binding, "naming", lambda _: ())
    patches.wrap(ClusterBinding, "admit", admit)


def uid_is_not_named(patches: Patches) -> None:
    patches.replace(binding, "naming", lambda cluster: naming(ClusterIdentity(cluster.id)))


def cluster_is_forgotten(patches: Patches) -> None:
    patches.replace(ClusterBinding, "restore", lambda *_: True)


def old_data_is_ignored(patches: Patches) -> None:
    """The ancestors still come from all sources."""

    def judge(original: Callable[..., Any], *sources: Any) -> Any:
        return replace(original(*sources), failsafe_ms=original(*sources[:3]).failsafe_ms)

    patches.wrap(restore, "judge", judge)


CLUSTER_MUTANTS = (
    Mutant(
        name="any-cluster-is-joined",
        safeguard="a member uses only its own cluster, whichever answers at its endpoints",
        change=any_cluster_is_joined,
        faults=SECOND_CLUSTER,
    ),
    Mutant(
        name="uid-not-named",
        safeguard="a cluster with the same ID and another UID refuses a member's calls",
        change=uid_is_not_named,
        faults=SECOND_CLUSTER,
    ),
    Mutant(
        name="cluster-forgotten",
        safeguard="a restarted member stays with the cluster in its state file",
        change=cluster_is_forgotten,
        faults=SECOND_CLUSTER,
    ),
    Mutant(
        name="old-data-ignored",
        safeguard="a restore waits for a failsafe limit that only the old data shows",
        change=old_data_is_ignored,
        faults=("restore_from_before_failsafe",),
        failsafe=True,
    ),
)
