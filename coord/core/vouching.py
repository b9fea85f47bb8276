"""The rules by which the nodes renew a lease from memory while their disks are slow.

docs/development/vouching.md states and numbers them. A majority must *vouch* for a heartbeat that
is acknowledged before its commit, and a majority must *consent* to an expiry. Any two majorities
share a node, and that node never does both for the same part of a lease.

    1   `request_for`, `Poll`
    2   `Voter.vouch`, `scan_log`
    3   `Consents`
    4   `Voter.consent`
    5   `Voter.follow`
    6   `coord.core.fsm.transfers.transfer`

There is no I/O here. Times are in ms of `Clock.node_ms`, read at the moment of the call. The lease
clock would not do, because it stands still during a sync. `coord.node.vouching` has the messages.
"""

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, field
from math import inf
from typing import NamedTuple

from coord.core.commands import CheckReceipt, Command, Configure, Transfer
from coord.core.ids import Handle, LogIndex, NodeName
from coord.core.leases import expiry_wait_ms
from coord.core.levels import VOUCHING_LEVEL
from coord.core.nodes import Roster
from coord.core.state import Session, State

Expiry = tuple[Handle, LogIndex]
"""A session, and the index of the renewal whose lease has run out."""


class Voters(NamedTuple):
    """The voting nodes of one configuration. An answer counts only under the same one."""

    names: frozenset[NodeName]
    id: str

    @classmethod
    def of(cls, roster: Roster) -> "Voters":
        # Two configurations can have the same epoch until one of them is committed.
        nodes = " ".join(f"{name}/{since}" for name, since in sorted(roster.voters))
        return cls(frozenset(name for name, _ in roster.voters), f"{roster.epoch} {nodes}")

    def has_majority(self, nodes: Iterable[NodeName]) -> bool:
        return 2 * len(self.names.intersection(nodes)) > len(self.names)


class VouchRequest(NamedTuple):
    """Asks a voter to vouch for a heartbeat."""

    handle: Handle
    renewed_index: LogIndex
    """The index of the last renewal that the asking node has applied, or 0."""
    wait_ms: int
    """For how much longer the session must not expire."""
    roles_index: LogIndex = LogIndex(0)
    """The index of the roles sent with the acknowledgement, or 0."""


class UnappliedLog(NamedTuple):
    """What a node's log has beyond its state. Any of it may be committed already."""

    endings: Collection[Handle] = ()
    may_end_all: bool = False
    lease_max_ms: float = inf
    releases: Collection[Handle] = ()


def scan_log(commands: Iterable[Command]) -> UnappliedLog:
    endings: set[Handle] = set()
    releases: set[Handle] = set()
    lease_max_ms = inf
    for command in commands:
        match command:
            case Transfer():
                endings.update(ending.handle for ending in command.endings)
                releases.update(release.handle for release in command.releases)
            case Configure():
                lease_max_ms = min(lease_max_ms, command.settings.lease_max_ms)
            case CheckReceipt():
                return UnappliedLog(may_end_all=True)
    return UnappliedLog(endings, lease_max_ms=lease_max_ms, releases=releases)


def request_for(state: State, handle: Handle, waited_ms: int) -> VouchRequest | None:
    """The request for a heartbeat that arrived `waited_ms` ago, or None if it cannot be vouched
    for. Its lease counts from arrival, delaying no failover."""
    session = state.sessions.get(handle)
    if session is None or not _may_renew(state, session):
        return None
    wait_ms = expiry_wait_ms(session.ttl_ms, session.drift_ppm) - waited_ms
    return VouchRequest(handle, _last_renewal(state, session), wait_ms) if wait_ms > 0 else None


def _may_renew(state: State, session: Session) -> bool:
    has_promises = state.groups[session.group].failsafe is not None and not session.lock
    return not (session.refused or has_promises)


def _last_renewal(state: State, session: Session) -> LogIndex:
    """The last renewal's index, or 0: until then, a session can be claimed or withdrawn."""
    index = state.renewed[session.handle][0]
    return index if index > session.opened_index else LogIndex(0)


class Voter:
    """What one node has vouched for and consented to. It is only in memory."""

    def __init__(self) -> None:
        self.voters = Voters(frozenset(), "")
        """The voters of the newest configuration in the log."""
        self._changed_ms = 0
        """When this node started, or `voters` changed. That counts as vouching for all sessions."""
        self._vouched_until_ms: dict[Handle, int] = {}
        """Until when it consents to no expiry of each session. It only grows."""
        self._consented: dict[Handle, LogIndex] = {}
        """The highest renewal of each live session to whose expiry it has consented."""
        self.unknown_up_to: LogIndex | None = None
        """The index up to which any renewal's expiry may be on its way, because an earlier process
        consented to it, or it needed no consent. None: every index."""
        self._released: dict[Handle, LogIndex] = {}
        """The last applied entry in which each live session released a slot."""
        self.snapshot_index = LogIndex(0)
        """The index up to which any session may have released one."""
        self._applied = LogIndex(0)
        self.applied_ms: float = -inf
        """When this node last applied an entry."""

    def follow(self, state: State, voters: Voters, now_ms: int) -> None:
        """Notes changes of the log or state. Call it at the start too."""
        if voters.id != self.voters.id:
            self.voters, self._changed_ms = voters, now_ms
        if state.applied != self._applied:
            self._applied, self.applied_ms = state.applied, now_ms

    def on_applied(self, index: LogIndex, command: Command) -> None:
        if isinstance(command, Transfer):
            self._released.update((release.handle, index) for release in command.releases)

    def begin(self, state: State, last_index: LogIndex, *, abstaining: bool) -> None:
        """Sets `unknown_up_to`; call it with `follow` until then. The log of an abstaining node may
        lack renewals that it had applied."""
        if state.feature_level >= VOUCHING_LEVEL and not abstaining:
            self.unknown_up_to = last_index

    def vouch(self, state: State, log: UnappliedLog, request: VouchRequest, now_ms: int) -> bool:
        handle, until_ms = request.handle, now_ms + request.wait_ms
        if log.may_end_all or handle in log.endings or self._outlasts_restore(state, log, until_ms):
            return False
        if self._may_be_expiring(handle, self._known_renewal(state, request)):
            return False
        if request.roles_index and self._may_have_released(log, handle, request.roles_index):
            return False
        self._vouched_until_ms[handle] = max(until_ms, self._vouched_until_ms.get(handle, 0))
        return True

    def _known_renewal(self, state: State, request: VouchRequest) -> LogIndex:
        """The session's last renewal that either node has applied; 0 if it may have no more."""
        session = state.sessions.get(request.handle)
        if session is None:
            has_ended = state.applied >= request.renewed_index
            return LogIndex(0) if has_ended else request.renewed_index
        if not _may_renew(state, session):
            return LogIndex(0)
        return max(request.renewed_index, _last_renewal(state, session))

    def _may_be_expiring(self, handle: Handle, renewed_index: LogIndex) -> bool:
        """Whether this renewal may be expiring. Only a later one cancels that."""
        if self.unknown_up_to is None:
            return True
        return renewed_index <= max(self.unknown_up_to, self._consented.get(handle, 0))

    def _may_have_released(self, log: UnappliedLog, handle: Handle, after: LogIndex) -> bool:
        """Whether the live session may have released a slot after that index."""
        return handle in log.releases or after < max(
            self._released.get(handle, 0), self.snapshot_index
        )

    def _outlasts_restore(self, state: State, log: UnappliedLog, until_ms: int) -> bool:
        """Whether it could outlast a restored cluster's wait: `lease_max` from the last entry."""
        return until_ms > self.applied_ms + min(state.settings.lease_max_ms, log.lease_max_ms)

    def consent(self, state: State, expiry: Expiry, now_ms: int) -> bool:
        handle, index = expiry
        session = state.sessions.get(handle)
        # After a restart, `unknown_up_to` covers the index only if the entry was on this disk.
        if session is None or state.applied < index or now_ms < self._bound_until_ms(session):
            return False
        self._consented[handle] = max(index, self._consented.get(handle, index))
        return True

    def _bound_until_ms(self, session: Session) -> int:
        changed_until_ms = self._changed_ms + expiry_wait_ms(session.ttl_ms, session.drift_ppm)
        return max(changed_until_ms, self._vouched_until_ms.get(session.handle, 0))

    def vouched_left_ms(self, handle: Handle, now_ms: int) -> int:
        return max(0, self._vouched_until_ms.get(handle, 0) - now_ms)

    def prune(self, state: State, now_ms: int) -> None:
        """Frees what can no longer affect an answer."""
        self._vouched_until_ms = {h: ms for h, ms in self._vouched_until_ms.items() if ms > now_ms}
        self._consented = {h: index for h, index in self._consented.items() if h in state.sessions}
        self._released = {h: index for h, index in self._released.items() if h in state.sessions}


@dataclass(slots=True)
class Poll:
    """The answers to one message with requests."""

    voters: Voters
    sequences: dict[Handle, int]
    """The heartbeats that have no majority yet."""
    _vouched: dict[Handle, set[NodeName]] = field(default_factory=dict)

    def count(self, node: NodeName, handles: Iterable[Handle]) -> list[tuple[Handle, int]]:
        """Returns the heartbeats that may be acknowledged with this answer."""
        accepted = []
        for handle in handles:
            if handle in self.sequences:
                nodes = self._vouched.setdefault(handle, set())
                nodes.add(node)
                if self.voters.has_majority(nodes):
                    accepted.append((handle, self.sequences.pop(handle)))
        return accepted


class Consents:
    """On the leader: who has consented to the expiries that are due."""

    def __init__(self, name: NodeName, voter: Voter) -> None:
        self._name = name
        self._voter = voter
        self._voters = voter.voters
        self._nodes: dict[Expiry, set[NodeName]] = {}
        """The consenting nodes under `_voters`, for each expiry to which this node itself consented
        at the last `update`."""

    def update(
        self, state: State, due: Sequence[Expiry], now_ms: int
    ) -> tuple[list[Expiry], list[Expiry]]:
        """Returns the expiries that may be proposed now, and those that lack others' consent."""
        if state.feature_level < VOUCHING_LEVEL:
            return list(due), []
        earlier = self._nodes if self._voters == self._voter.voters else {}
        self._voters = self._voter.voters
        self._nodes = {
            expiry: earlier.get(expiry) or {self._name}
            for expiry in due
            if self._voter.consent(state, expiry, now_ms)
        }
        agreed: list[Expiry] = []
        lacking: list[Expiry] = []
        for expiry, nodes in self._nodes.items():
            (agreed if self._voters.has_majority(nodes) else lacking).append(expiry)
        return agreed, lacking

    def count(self, node: NodeName, voters_id: str, expiries: Iterable[Expiry]) -> None:
        if voters_id == self._voters.id:
            for expiry in self._nodes.keys() & expiries:
                self._nodes[expiry].add(node)
