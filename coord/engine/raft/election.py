"""Who may stand for election, and whom to vote for.

The problem (D9): a node that cannot hear the leader would raise its term again and again, and each
time it gets a message through, the working leader falls. One cut link gave 25 leader changes a
minute.

The rule: before a node raises its term it asks the others, changing nothing. Whoever has heard a
leader within the shortest election timeout says no, to that question and to a real election alike.
Only a leader who hands over on purpose may break his own protection: his successor's request says
so. The election itself is the library's.

A leader whose process dies need not be waited for: his host's kernel closes his connections, and a
node whose own one was closed asks at once, and says yes to others who ask. A majority must have
seen it: one connection that breaks, or a node that alone has lost him, topples nobody; and where he
is connected again he is protected again.

So all of them ask within the same few milliseconds. If each said yes to the others, several would
stand, none would win, and the next try would cost a whole timeout. Therefore the one with the newer
log, and of equals the one with the lower name, goes first: he says no to the others for a moment,
and they give way to him.
"""

from collections.abc import Callable
from math import inf

from coord.core.ids import NodeName
from coord.engine.port import majority
from coord.engine.raft.backoff import Backoff
from coord.engine.raft.core import RaftCore
from coord.engine.raft.membership import Membership
from coord.engine.settings import EngineSettings
from coord.engine.storage.journal import Journal
from coord.ports import Clock
from coord.store.v1 import peer_pb2


class PreVote:
    """One node's rounds of the question "could I win?"."""

    def __init__(self, name: NodeName, voters: int, number: int = 0) -> None:
        self._name = name
        self.quorum = majority(range(voters))
        self._granted: set[NodeName] = set()
        self.number = number
        """Answers to earlier rounds do not count: who said yes then may hear a leader now."""

    def start(self) -> bool:
        """A new round, with our own yes. True if that is enough."""
        self.number += 1
        self._granted = {self._name}
        return len(self._granted) >= self.quorum

    def cancel(self) -> None:
        """There is a leader again, or an election has begun."""
        self._granted = set()

    @property
    def active(self) -> bool:
        return bool(self._granted)

    def record_grant(self, voter: NodeName, answered: int) -> bool:
        """Notes a yes. True if this one made the majority."""
        if answered != self.number or not self._granted or voter in self._granted:
            return False
        self._granted.add(voter)
        return len(self._granted) == self.quorum


class Elections:
    """What one node does about them."""

    core: RaftCore

    def __init__(
        self,
        name: NodeName,
        membership: Membership,
        journal: Journal,
        settings: EngineSettings,
        clock: Clock,
        send: Callable[..., None],
        leads_well: Callable[[float], bool],
        backoff: Backoff,
    ) -> None:
        self._name = name
        self._membership = membership
        self._journal = journal
        self._clock = clock
        self._election_min_s = settings.election_min_ms / 1000
        self._patience_s = settings.election_max_ms / 1000
        self._send = send
        self._leads_well = leads_well
        self._backoff = backoff
        # Not what this node had before it was started again, either.
        first_round = int(clock.engine_s() * 1000)
        self._pre_vote = PreVote(name, len(membership.voters) + 1, first_round)
        self._voters: set[NodeName] = set()
        self._voters_term = 0
        self._heard_s = -inf
        """When a leader last spoke."""
        self._lost = False
        """His connection has been closed since."""
        self._asked_s = -inf
        """When this node last asked whether it could win."""
        self._refused: dict[NodeName, tuple[int, peer_pb2.VoteRequest]] = {}
        """Who asked (raft term, question) while the leader seemed well: perhaps they only heard of
        his death sooner."""
        self._should_campaign = False
        """This node stands with the next tick: a majority agreed, or the leader did."""
        self._is_transferee = False
        """It is the leader who asked for it."""

    # ---- the leader, as others see him ----

    def on_leader_contact(self, leader: NodeName) -> None:
        """A leader has spoken."""
        self._heard_s = self._clock.engine_s()
        self._backoff.expect(leader, self._heard_s)
        self._lost = False
        self._refused.clear()
        self._cancel_campaign()

    def on_leader_disconnected(self) -> None:
        """The link to the leader broke. Mostly his process has ended, and the others see it too. If
        not, they will not agree to an election."""
        self._lost = True
        self.core.expire_election_timer()

    def on_leader_reconnected(self) -> None:
        """There is a link to the leader again: he lives, or will be missed like any other."""
        self._lost = False

    def has_leader_contact(self) -> bool:
        timeout_s = self._patience_s + self._backoff.extra_s
        return not self._lost and self._clock.engine_s() - self._heard_s < timeout_s

    def _has_live_leader(self) -> bool:
        """There is a leader who works: nobody needs a new one."""
        timeout_s = self._backoff.timeout_s()
        if self.core.is_leader():
            return self._leads_well(timeout_s)
        return not self._lost and self._clock.engine_s() - self._heard_s < timeout_s

    # ---- standing ----

    def before_tick(self) -> None:
        """The library would raise its term as soon as its patience ends: that moment never comes,
        unless a majority has agreed."""
        if self.core.is_leader():
            return
        if not self._membership.is_voter:
            self.core.reset_election_timer()
            return
        if self._refused and not self._has_live_leader():
            self._retry_rejected()
        others = self._membership.voters
        if not self._should_campaign and self._clock.engine_s() >= self.core.election_due_s():
            self.core.reset_election_timer()
            self._start_pre_vote()
        if self._should_campaign and (not others or any(map(self.core.is_connected, others))):
            self.core.campaign()

    def after_tick(self) -> None:
        self._should_campaign = self._is_transferee = False

    def on_timeout_now(self) -> None:
        """The leader hands over to this node."""
        self._should_campaign = self._is_transferee = True

    def _cancel_campaign(self) -> None:
        """Somebody else leads, or is about to."""
        self._pre_vote.cancel()
        self._should_campaign = self._is_transferee

    def _start_pre_vote(self) -> None:
        self._asked_s = self._clock.engine_s()
        self._pre_vote.quorum = self._membership.quorum
        self._should_campaign = self._pre_vote.start()
        for peer in self._membership.voters:
            self._ask(peer, pre=True)

    def request_vote(self, peer: NodeName) -> None:
        """For its vote."""
        self._pre_vote.cancel()
        self._ask(peer, pre=False)

    def _ask(self, peer: NodeName, *, pre: bool) -> None:
        _, last_index, last_term = self._journal[-1]
        request = peer_pb2.VoteRequest(
            last_index=last_index,
            last_term=last_term,
            pre=pre,
            transfer=self._is_transferee,
            sequence=self._pre_vote.number,
        )
        self._send(peer, vote_request=request, raft_term=self.core.term() + pre)

    def on_reply(self, peer: NodeName, raft_term: int, reply: peer_pb2.VoteReply) -> None:
        if peer not in self._membership.voters:
            return
        if raft_term > self.core.term():
            self.core.step_down(raft_term)
            if not self._has_live_leader():
                self._start_pre_vote()  # We had asked for a term that is over: ask for the next one.
        elif reply.granted and reply.pre:
            self._should_campaign |= self._pre_vote.record_grant(peer, reply.sequence)
        elif reply.granted and raft_term == self.core.term():
            self._count_vote(peer)

    def _count_vote(self, peer: NodeName) -> None:
        """The library counts answers; only voters count (D17)."""
        if self._voters_term != self.core.term():
            self._voters_term, self._voters = self.core.term(), set()
        if peer not in self._voters:
            self._voters.add(peer)
            self.core.handle_vote(peer)

    # ---- voting ----

    def on_request(self, peer: NodeName, raft_term: int, request: peer_pb2.VoteRequest) -> None:
        if raft_term < self.core.term() or request.pre:
            self._answer(peer, raft_term, request)
        elif request.transfer or not self._has_live_leader():
            if raft_term > self.core.term():
                self._cancel_campaign()  # What the others said of the term before counts no more.
            self.core.handle_vote_request(peer, raft_term, (request.last_term, request.last_index))

    def _answer(self, peer: NodeName, raft_term: int, request: peer_pb2.VoteRequest) -> None:
        """Whether `peer` may stand, as far as this node is concerned."""
        _, last_index, last_term = self._journal[-1]
        mine, candidate = (last_term, last_index), (request.last_term, request.last_index)
        granted = raft_term > self.core.term() and candidate >= mine
        if granted and self._has_live_leader():
            granted = False
            if not self.core.is_leader():
                self._refused[peer] = (raft_term, request)
        if granted and (self._pre_vote.active or self._should_campaign):
            granted = candidate > mine or peer < self._name or not self._pre_vote_is_recent()
        if granted:
            self._cancel_campaign()
            self.core.reset_election_timer()
        reply = peer_pb2.VoteReply(pre=True, granted=granted, sequence=request.sequence)
        self._send(peer, vote_reply=reply)

    def _retry_rejected(self) -> None:
        refused, self._refused = self._refused, {}
        for peer, (raft_term, request) in refused.items():
            self._answer(peer, raft_term, request)

    def _pre_vote_is_recent(self) -> bool:
        """Long enough for the answers; not so long that a node whom nobody hears is in the way."""
        return self._clock.engine_s() - self._asked_s < self._election_min_s / 4
