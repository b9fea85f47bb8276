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
from typing import TYPE_CHECKING

from coord.core.ids import NodeName
from coord.engine.port import majority
from coord.engine.raft.backoff import Backoff
from coord.engine.raft.membership import Electorate
from coord.engine.settings import EngineSettings
from coord.engine.storage.journal import Journal
from coord.ports import Clock
from coord.store.v1 import peer_pb2

if TYPE_CHECKING:
    from coord.engine.raft.syncobj import SyncObj


class Rounds:
    """One node's rounds of the question "could I win?"."""

    def __init__(self, name: NodeName, voters: int, number: int = 0) -> None:
        self._name = name
        self.needed = majority(range(voters))
        self._yes: set[NodeName] = set()
        self.number = number
        """Answers to earlier rounds do not count: who said yes then may hear a leader now."""

    def begin(self) -> bool:
        """A new round, with our own yes. True if that is enough."""
        self.number += 1
        self._yes = {self._name}
        return len(self._yes) >= self.needed

    def end(self) -> None:
        """There is a leader again, or an election has begun."""
        self._yes = set()

    @property
    def open(self) -> bool:
        return bool(self._yes)

    def count(self, voter: NodeName, answered: int) -> bool:
        """Notes a yes. True if this one made the majority."""
        if answered != self.number or not self._yes or voter in self._yes:
            return False
        self._yes.add(voter)
        return len(self._yes) == self.needed


class Elections:
    """What one node does about them."""

    core: "SyncObj"

    def __init__(
        self,
        name: NodeName,
        electorate: Electorate,
        journal: Journal,
        settings: EngineSettings,
        clock: Clock,
        send: Callable[..., None],
        leads_well: Callable[[float], bool],
        backoff: Backoff,
    ) -> None:
        self._name = name
        self._electorate = electorate
        self._journal = journal
        self._clock = clock
        self._protected_s = settings.election_min_ms / 1000
        self._patience_s = settings.election_max_ms / 1000
        self._send = send
        self._leads_well = leads_well
        self._backoff = backoff
        # Not what this node had before it was started again, either.
        first_round = int(clock.engine_s() * 1000)
        self._rounds = Rounds(name, len(electorate.voters) + 1, first_round)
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
        self._stands = False
        """This node stands with the next tick: a majority agreed, or the leader did."""
        self._stands_in = False
        """It is the leader who asked for it."""

    # ---- the leader, as others see him ----

    def heard(self, leader: NodeName) -> None:
        """A leader has spoken."""
        self._heard_s = self._clock.engine_s()
        self._backoff.expect(leader, self._heard_s)
        self._lost = False
        self._refused.clear()
        self._give_way()

    def lost(self) -> None:
        """The link to the leader broke. Mostly his process has ended, and the others see it too. If
        not, they will not agree to an election."""
        self._lost = True
        self.core.hasten_election()

    def found(self) -> None:
        """There is a link to the leader again: he lives, or will be missed like any other."""
        self._lost = False

    def hears_leader(self) -> bool:
        timeout_s = self._patience_s + self._backoff.extra_s
        return not self._lost and self._clock.engine_s() - self._heard_s < timeout_s

    def _is_protected(self) -> bool:
        """There is a leader who works: nobody needs a new one."""
        timeout_s = self._backoff.timeout_s()
        if self.core.leading():
            return self._leads_well(timeout_s)
        return not self._lost and self._clock.engine_s() - self._heard_s < timeout_s

    # ---- standing ----

    def before_tick(self) -> None:
        """The library would raise its term as soon as its patience ends: that moment never comes,
        unless a majority has agreed."""
        if self.core.leading():
            return
        if not self._electorate.votes:
            self.core.postpone_election()
            return
        if self._refused and not self._is_protected():
            self._answer_again()
        others = self._electorate.voters
        if not self._stands and self._clock.engine_s() >= self.core.election_due_s():
            self.core.postpone_election()
            self._ask_first()
        if self._stands and (not others or any(map(self.core.is_connected, others))):
            self.core.stand()

    def after_tick(self) -> None:
        self._stands = self._stands_in = False

    def stand_in(self) -> None:
        """The leader hands over to this node."""
        self._stands = self._stands_in = True

    def _give_way(self) -> None:
        """Somebody else leads, or is about to."""
        self._rounds.end()
        self._stands = self._stands_in

    def _ask_first(self) -> None:
        self._asked_s = self._clock.engine_s()
        self._rounds.needed = self._electorate.needed
        self._stands = self._rounds.begin()
        for peer in self._electorate.voters:
            self._ask(peer, pre=True)

    def ask(self, peer: NodeName) -> None:
        """For its vote."""
        self._rounds.end()
        self._ask(peer, pre=False)

    def _ask(self, peer: NodeName, *, pre: bool) -> None:
        _, last_index, last_term = self._journal[-1]
        request = peer_pb2.VoteRequest(
            last_index=last_index,
            last_term=last_term,
            pre=pre,
            transfer=self._stands_in,
            sequence=self._rounds.number,
        )
        self._send(peer, vote_request=request, raft_term=self.core.term() + pre)

    def on_reply(self, peer: NodeName, raft_term: int, reply: peer_pb2.VoteReply) -> None:
        if peer not in self._electorate.voters:
            return
        if raft_term > self.core.term():
            self.core.adopt(raft_term)
            if not self._is_protected():
                self._ask_first()  # We had asked for a term that is over: ask for the next one.
        elif reply.granted and reply.pre:
            self._stands |= self._rounds.count(peer, reply.sequence)
        elif reply.granted and raft_term == self.core.term():
            self._count_vote(peer)

    def _count_vote(self, peer: NodeName) -> None:
        """The library counts answers; only voters count (D17)."""
        if self._voters_term != self.core.term():
            self._voters_term, self._voters = self.core.term(), set()
        if peer not in self._voters:
            self._voters.add(peer)
            self.core.voted_for(peer)

    # ---- voting ----

    def on_request(self, peer: NodeName, raft_term: int, request: peer_pb2.VoteRequest) -> None:
        if raft_term < self.core.term() or request.pre:
            self._answer(peer, raft_term, request)
        elif request.transfer or not self._is_protected():
            if raft_term > self.core.term():
                self._give_way()  # What the others said of the term before counts no more.
            self.core.vote(peer, raft_term, (request.last_term, request.last_index))

    def _answer(self, peer: NodeName, raft_term: int, request: peer_pb2.VoteRequest) -> None:
        """Whether `peer` may stand, as far as this node is concerned."""
        _, last_index, last_term = self._journal[-1]
        mine, candidate = (last_term, last_index), (request.last_term, request.last_index)
        granted = raft_term > self.core.term() and candidate >= mine
        if granted and self._is_protected():
            granted = False
            if not self.core.leading():
                self._refused[peer] = (raft_term, request)
        if granted and (self._rounds.open or self._stands):
            granted = candidate > mine or peer < self._name or not self._asks_just_now()
        if granted:
            self._give_way()
            self.core.postpone_election()
        reply = peer_pb2.VoteReply(pre=True, granted=granted, sequence=request.sequence)
        self._send(peer, vote_reply=reply)

    def _answer_again(self) -> None:
        refused, self._refused = self._refused, {}
        for peer, (raft_term, request) in refused.items():
            self._answer(peer, raft_term, request)

    def _asks_just_now(self) -> bool:
        """Long enough for the answers; not so long that a node whom nobody hears is in the way."""
        return self._clock.engine_s() - self._asked_s < self._protected_s / 4
