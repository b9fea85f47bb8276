"""Founds the cluster, creates the groups of `cluster.toml`, and raises the feature level."""

from functools import lru_cache
from itertools import islice

from coord.core.commands import (
    InitCluster,
    RaiseLevel,
)
from coord.core.fsm.admin import GROUPS_MAX
from coord.core.ids import NodeName
from coord.core.levels import (
    FEATURE_LEVEL,
    MIN_LEVEL,
    required_level,
    without_newer,
)
from coord.core.state import Group, GroupSpec, Settings, State
from coord.engine.interface import Engine
from coord.node.cluster_clock import ClusterClock
from coord.node.leader.proposer import Proposer, Retry

LEVEL_WAIT_MS = 3000
"""How long the leader of a cluster without sessions waits for the feature level that a configured
setting needs, so that the setting and its group exist when the first member joins."""
GROUPS_PER_ENTRY = 200
"""An entry is encoded, decoded and applied in one step each, which takes a few ms for this many."""


class LevelRaiser:
    def __init__(
        self, engine: Engine, proposer: Proposer, cluster_uid: str, receipt_key: bytes
    ) -> None:
        """The last two are random values, which this node proposes if the cluster has none."""
        self._engine = engine
        self._proposer = proposer
        self._cluster_uid = cluster_uid
        self._receipt_key = receipt_key
        self._retry = Retry()
        self.min_level = MIN_LEVEL
        """The level that needs no peer's report. No leader serves below it."""
        self.peer_levels: dict[NodeName, int] = {}
        """The feature level that each connected peer has reported. A missing peer counts as 0,
        because it may return with the previous release."""

    def propose_due(self, state: State, now_ms: int) -> None:
        """Enables the newest rules that all nodes, voting or not, are known to support, and
        gives a new or restored cluster its UID."""
        if not self._retry.is_due(now_ms):
            return
        peers = self._engine.status().peers
        level = min([FEATURE_LEVEL, *(self.peer_levels.get(peer.name, 0) for peer in peers)])
        level = max(level, self.min_level, state.feature_level)
        uid = "" if state.settings.cluster_uid else self._cluster_uid
        if uid or level > state.feature_level:
            command = RaiseLevel(level=level, cluster_uid=uid, receipt_key=self._receipt_key)
            self._retry.propose(self._proposer, command, now_ms)


class ClusterBootstrap:
    """Proposes, during one leadership, what this node's configuration has and the state lacks."""

    def __init__(
        self,
        settings: Settings,
        groups: tuple[Group, ...],
        clock: ClusterClock,
        proposer: Proposer,
        levels: LevelRaiser,
    ) -> None:
        self._settings = settings
        self._clock = clock
        self._proposer = proposer
        self._levels = levels
        self._missing = {group.name: group for group in groups}
        """The configured groups that were still to be created at the last `propose_due`."""
        self._created_count = 0
        """That many of `State.groups_from_file`, which only grows, are no longer in `_missing`."""
        self._needed_level: int | None = None
        """From this feature level on, `propose_due` has a group to propose. None: it has none."""
        self._groups_proposed: tuple[Group, ...] = ()
        """The groups in the latest `InitCluster`. One with others need not wait for `retry`."""
        self.retry = Retry()

    def has_ready_group(self, state: State) -> bool:
        """Whether the cluster has the feature level of a group that is still to be created."""
        return self._needed_level is not None and state.feature_level >= self._needed_level

    def propose_due(self, state: State, now_ms: int, deadline_ms: int) -> bool:
        """Proposes the cluster settings, new configured groups and the minimum level. True: not
        applied yet. Until the deadline, it also waits for a higher level that they need."""
        settings = without_newer(self._settings, state.feature_level)
        is_incomplete = settings != self._settings and not state.settings.cluster_id
        if is_incomplete and now_ms < deadline_ms:
            self._levels.propose_due(state, now_ms)
            return True
        for name in state.groups_from_file[self._created_count :]:
            self._missing.pop(name, None)
        self._created_count, new = len(state.groups_from_file), self._missing.values()
        # An older node would create a group without the settings that it does not know.
        allowed = (group for group in new if _level_of(group.spec) <= state.feature_level)
        ready = tuple(islice(allowed, GROUPS_PER_ENTRY))
        self._needed_level = min((_level_of(group.spec) for group in ready or new), default=None)
        if ready or not state.settings.cluster_id:
            if ready != self._groups_proposed:
                self._groups_proposed, self.retry = ready, Retry()
            command = InitCluster(settings=settings, groups=ready, at_ms=self._clock.now_ms())
            self.retry.propose(self._proposer, command, now_ms)
            return True
        awaits_level = new and not state.sessions and now_ms < deadline_ms
        if awaits_level or state.feature_level < self._levels.min_level:
            self.retry = Retry()
            self._levels.propose_due(state, now_ms)
            return True
        if first := next(iter(new), None):
            level, setting = required_level(first.spec)
            self._proposer.log(
                f"the configured group '{first.name}' uses {setting}, and is created when "
                f"every node has run with feature level {level}: start or upgrade them"
            )
        return False


@lru_cache(maxsize=GROUPS_MAX)
def _level_of(spec: GroupSpec) -> int:
    """Remembered, because it is slow, and most of thousands of groups have the same settings."""
    return required_level(spec)[0]
