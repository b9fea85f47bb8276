"""What is left of a cluster, and the rules that forbid its restore. Does no I/O."""

from collections.abc import Collection, Iterator
from dataclasses import dataclass, field

from coord.deployment.directory.restore_record import first_id
from coord.deployment.restore.node_backups import NodeBackup
from coord.deployment.restore.sources import StateSource


@dataclass(slots=True)
class RestoreFindings:
    """What the restore has found, by hostname."""

    hosts: set[str]
    """The directory's hosts, which have all answered."""
    old_nodes: set[str] = field(default_factory=set)
    """The nodes in the directory and the survivors' files."""
    survivors: set[str] = field(default_factory=set)
    """The hosts with the old cluster's files, and the lost ones that answer at an old address."""
    blank: set[str] = field(default_factory=set)
    """The hosts without coord's files."""
    sources: list[StateSource] = field(default_factory=list)
    unreadable: dict[str, str] = field(default_factory=dict)
    """Why a host with a node's files has no source."""
    backups: list[NodeBackup] = field(default_factory=list)
    """Newest first. One is used only if the operator names it."""

    def list_backups(self) -> list[str]:
        heading = "the hosts have these backups, newest first; to use one, add --backup HOST:FILE"
        return [heading, *(f"  {one}" for one in self.backups)] if self.backups else []

    def note_backups(self, chosen: StateSource) -> Iterator[str]:
        """For the plan: each host's newest, and whether it has more than the chosen state."""
        newest = {one.host: one for one in reversed(self.backups)}
        for _, one in sorted(newest.items()):
            if one.name != chosen.name:
                remark = "is more advanced" if one.is_ahead_of(chosen) else "is not used"
                yield f"the backup {one} {remark}; --backup with that name restores it"

    def choose(self, given: StateSource | None) -> StateSource | None:
        return given or max(self.sources, key=lambda one: one.rank, default=None)

    def check_lost(self, lost: Collection[str], given: StateSource | None) -> Iterator[str]:
        """Objects unless the restore stops each old node, or the operator names it."""
        newest = self.choose(None) or given
        listed = {node.name for node in newest.state.roster.nodes} if newest else set()
        for name in sorted(self.survivors.intersection(lost)):
            yield (
                f"{name} is not lost: it answers, and has coord. Leave it out of --lost, also if "
                f"its node's data is gone, or turn that machine off for good"
            )
        missing = self.blank | ((self.old_nodes | listed) - self.hosts)
        for name in sorted(missing.difference(lost)):
            found = "has no coord" if name in self.blank else "had a node, but has no host now"
            yield f"{name} {found}; if its old machine cannot return, add: --lost {name}"

    def check_sources(self, given: StateSource | None, cluster_id: str) -> Iterator[str]:
        if (chosen := self.choose(given)) is None:
            yield from (f"{name}: {why}" for name, why in self.unreadable.items())
            yield "no node's data can be read; name your newest backup with --backup FILE"
            yield from self.list_backups()
            return
        if (newest := self.choose(None)) is None:
            if first_id(chosen.identity.id) != first_id(cluster_id):
                yield (
                    f"{chosen.name} is of the cluster '{chosen.identity.id}'; name a backup of "
                    f"'{cluster_id}', or put that id into cluster.toml if this cluster had it"
                )
            return
        for other in (one for one in self.sources if not one.is_related_to(chosen)):
            yield (
                f"{chosen.name} is of the cluster '{chosen.identity}', but {other.name} of "
                f"'{other.identity}'; name another backup, or move the wrong data away"
            )
        voters = {str(name) for name, _ in newest.state.roster.voters} or self.old_nodes
        intact = voters & {
            one.name
            for one in self.sources
            if one.has_run and one.identity.id == newest.identity.id
        }
        # With a backup of an earlier cluster, this may be a finished restore's command line.
        if 2 * len(intact) > len(voters) and not (
            given and given.identity.id == newest.identity.id
        ):
            yield (
                f"a majority of the nodes still has its data ({', '.join(sorted(intact))}); start "
                f"them or repair the network, which loses nothing. If they cannot elect a leader, "
                f"name a backup of '{newest.identity.id}' with --backup FILE"
            )
            yield from self.list_backups()
