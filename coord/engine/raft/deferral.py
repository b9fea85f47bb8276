"""In a series of writes, only as many followers as a commit needs get each entry at once.

The others get several entries in one message, which saves them most of their steps and syncs. To
Raft that is a delay on their links. It ends early if a commit is late or the series pauses.
Renewals, membership changes and large commands go to all followers at once.
"""

from collections.abc import Sequence

from coord.core.ids import NodeName
from coord.engine.raft.core import RaftCore
from coord.engine.raft.membership import Membership
from coord.engine.settings import EngineSettings

BATCH_MAX = 8
"""More entries than this are worth a message of their own."""


class Deferral:
    """Chooses the followers that a leader leaves out when it sends."""

    core: RaftCore

    def __init__(self, membership: Membership, settings: EngineSettings) -> None:
        self.peers: Sequence[NodeName] = ()
        """Those that were left out the last time."""
        self.awaited_index = 0
        """Nobody is left out until all have been told that this entry is committed."""
        self._membership = membership
        self._longest_s = settings.append_period_ms / 2000
        self._until_s = 0.0
        self._told_index = 0
        self._fastest: list[NodeName] = []

    def on_commit(self) -> None:
        voters = [peer for peer in self._membership.voters if self._has_committed(peer)]
        voters.sort(key=lambda peer: peer not in self._fastest)
        self._fastest = voters[: self._membership.quorum - 1]

    def choose(self, now_s: float, *, in_series: bool) -> None:
        if (
            in_series
            and now_s < self._until_s
            and self._told_index >= self.awaited_index
            and sum(map(self._has_committed, self._fastest)) + 1 >= self._membership.quorum
        ):
            self.peers = [peer for peer in self._membership.others if peer not in self._fastest]
        else:
            self.peers = ()
            self._until_s, self._told_index = now_s + self._longest_s, self.core.commit_index()

    def _has_committed(self, peer: NodeName) -> bool:
        core = self.core
        return core.is_connected(peer) and core.match_index(peer) >= core.commit_index()
