"""Elections: PreVote and leader stickiness in front of the library's own election.

Without them (D9), a node that cannot reach the leader keeps raising its term, and deposes the
leader whenever one of its messages gets through. One broken link caused 25 leader changes a minute.

So a node first asks for pre-votes, which change no state, and raises its term only if a majority
grants them. A node that has heard from a leader within the minimum election timeout grants neither
pre-votes nor votes. The exception is a leadership transfer, which is flagged in the vote request.

When a leader's process dies, its kernel closes its connections. A follower that sees this starts a
pre-vote at once and grants the pre-votes of others. A majority must have seen it, so one broken
connection deposes no leader, and stickiness returns when the leader reconnects.

All followers then start within the same few milliseconds. If each granted the others' pre-votes,
the vote would split and the next attempt would cost a whole timeout. So the node with the newer
log, or with equal logs the lower name, has priority: it briefly rejects the others, and they yield
to it.

A node that has just lost its majority as leader, or has a worse disk than another voter's, lets its
election timer expire once more before it asks for pre-votes. So it wins only if no other node can.
A candidate that has to ask again may be unable to receive the replies, so granting it a second
pre-vote for the same term does not restart the election timer.

A node whose journal has lost acknowledged entries abstains: it neither campaigns nor grants
pre-votes or votes. Otherwise it could help to elect a leader that lacks a committed entry.
"""

from collections.abc import Callable
from math import inf

from coord.core.ids import NodeName
from coord.engine.interface import DiskGrade, majority
from coord.engine.raft.backoff import Backoff
from coord.engine.raft.core import RaftCore
from coord.engine.raft.membership import Membership
from coord.engine.settings import EngineSettings
from coord.engine.storage.journal import Journal
from coord.interfaces import Clock
from coord.store.v1 import peer_pb2


class PreVote:
    """Counts the grants in this node's current pre-vote round."""

    def __init__(self, name: NodeName, voters: int, number: int = 0) -> None:
        self._name = name
        self.quorum = majority(range(voters))
        self._granted: set[NodeName] = set()
        self.number = number
        """The current round. Older grants are ignored: their senders may have a leader by now."""

    def start(self) -> bool:
        """Starts a round with this node's own grant. True if that is a quorum."""
        self.number += 1
        self._granted = {self._name}
        return len(self._granted) >= self.quorum

    def cancel(self) -> None:
        """Ends the round, because there is a leader again or an election has begun."""
        self._granted = set()

    @property
    def active(self) -> bool:
        return bool(self._granted)

    def record_grant(self, voter: NodeName, round_number: int) -> bool:
        """True if this grant completes the quorum."""
        if round_number != self.number or not self._granted or voter in self._granted:
            return False
        self._granted.add(voter)
        return len(self._granted) == self.quorum


class Elections:
    """Decides when this node campaigns, and answers the vote requests of others."""

    core: RaftCore
    has_better_candidate: Callable[[DiskGrade], bool]

    def __init__(
        self,
        name: NodeName,
        membership: Membership,
        journal: Journal,
        settings: EngineSettings,
        clock: Clock,
        send: Callable[..., None],
        has_quorum: Callable[[float], bool],
        backoff: Backoff,
    ) -> None:
        self._name = name
        self._membership = membership
        self._journal = journal
        self._clock = clock
        self._election_min_s = settings.election_min_ms / 1000
        self._election_max_s = settings.election_max_ms / 1000
        self._send = send
        self._has_quorum = has_quorum
        self._backoff = backoff
        # Seeded from the clock, so that round numbers are not reused after a restart.
        first_round = int(clock.engine_s() * 1000)
        self._pre_vote = PreVote(name, len(membership.voters) + 1, first_round)
        self._voters: set[NodeName] = set()
        self._voters_term = 0
        self._leader_contact_s = -inf
        """When the last message from a leader arrived."""
        self._leader_disconnected = False
        """The connection to the leader has closed since then."""
        self._pre_vote_started_s = -inf
        """When this node started its last pre-vote round."""
        self._rejected: dict[NodeName, tuple[int, peer_pb2.VoteRequest]] = {}
        """Pre-votes (raft term, request) that were rejected because the leader seemed alive. Their
        senders may only have noticed its death sooner."""
        self._should_campaign = False
        """Campaign with the next tick: the pre-vote succeeded, or the leader sent TimeoutNow."""
        self._is_transferee = False
        """The leader is transferring leadership to this node."""
        self._invited_round, self._invited_until_s = -1, -inf
        """The pre-vote round that the leader asked for, and by when it must have succeeded."""
        self._yielded_term: dict[NodeName, int] = {}
        """The term of the last pre-vote that each node got since the last leader contact."""
        self._led_last = False
        """No other node has led since this one."""
        self._deferred = False
        """Since the last contact with a leader, this node has given a better one its turn."""

    # ---- leader liveness ----

    def on_leader_contact(self, leader: NodeName) -> None:
        """A message from the leader arrived."""
        self._leader_contact_s = self._clock.engine_s()
        self._backoff.expect(leader, self._leader_contact_s)
        self._leader_disconnected = self._deferred = self._led_last = False
        self._rejected.clear()
        self._yielded_term.clear()
        if not self._is_invited():
            self._cancel_campaign()

    def on_leader_disconnected(self) -> None:
        """Usually the leader's process has ended, and the other nodes see that too. If not, they
        will reject the pre-vote."""
        self._leader_disconnected = True
        self.core.expire_election_timer()

    def on_leader_reconnected(self) -> None:
        """Restores stickiness. If the leader is dead after all, the normal timeout applies."""
        self._leader_disconnected = False

    def on_peer_connected(self) -> None:
        """Repeats the pre-vote that the peer has missed, if the leader is silent. After an
        interruption of the network, leases have no time for another timeout."""
        silent_s = self._clock.engine_s() - self._leader_contact_s
        if self._pre_vote.active and self._election_max_s < silent_s < inf:
            self.core.expire_election_timer()

    def has_leader_contact(self) -> bool:
        timeout_s = self._election_max_s + self._backoff.extra_s
        return (
            not self._leader_disconnected
            and self._clock.engine_s() - self._leader_contact_s < timeout_s
        )

    def is_idle(self) -> bool:
        """For a follower: whether it has nothing to do until its timer expires."""
        return not self._rejected and self.has_leader_contact()

    def contact_lost_s(self) -> float:
        """For a node that has just noticed that it has no leader: when that began. Silence is
        noticed only after a timeout. An election or a disconnect before then counts from now."""
        now_s, timeout_s = self._clock.engine_s(), self._election_max_s + self._backoff.extra_s
        if now_s - self._leader_contact_s < timeout_s:
            return now_s
        # A former leader's last contact with another leader is from before its own term.
        return max(self._leader_contact_s, now_s - 2 * timeout_s)

    def _has_live_leader(self) -> bool:
        """There is a working leader, so votes and pre-votes are rejected."""
        if self.core.is_leader():
            return self._has_quorum(self._backoff.timeout_s())
        # If the leader is often late, the candidate has backed off too. Otherwise the delays were
        # this node's own, as after a restart, and must not postpone a failover.
        timeout_s = self._backoff.timeout_s() - self._backoff.extra_s + self._backoff.overload_s
        return (
            not self._leader_disconnected
            and self.core.leader() is not None  # Otherwise a newer term has begun.
            and self._clock.engine_s() - self._leader_contact_s < timeout_s
        )

    # ---- campaigning ----

    @property
    def may_campaign(self) -> bool:
        return self._membership.is_voter and not self._abstains()

    def _abstains(self) -> bool:
        return self._journal.abstaining

    def before_tick(self) -> None:
        """Starts a pre-vote when the election timer expires. The library would raise its term at
        that point, so it sees an expired timer only after a successful pre-vote."""
        if self.core.is_leader():
            self._deferred, self._led_last = False, True
            return
        if not self.may_campaign:
            self.core.reset_election_timer()
            return
        if self._rejected and not self._has_live_leader():
            self._retry_rejected()
        others = self._membership.voters
        if not self._should_campaign and self._clock.engine_s() >= self.core.election_due_s():
            self._on_timeout()
        if self._should_campaign and (not others or any(map(self.core.is_connected, others))):
            self.core.campaign()

    def _on_timeout(self) -> None:
        if self._deferred or not (self._led_last or self.has_better_candidate(DiskGrade.HEALTHY)):
            self.core.reset_election_timer()
            self._start_pre_vote()
        else:
            # Until the other node's timer has certainly expired, and it has had its replies.
            self._deferred = True
            overdue_s = min(
                self._clock.engine_s() - self.core.election_due_s(), self._election_min_s
            )
            self.core.delay_election(overdue_s + self._election_max_s - 0.75 * self._election_min_s)

    def after_tick(self) -> None:
        self._should_campaign = self._is_transferee = False

    def on_timeout_now(self) -> None:
        """The leader is transferring leadership to this node: campaign without a pre-vote."""
        self._should_campaign = self._is_transferee = True

    def on_invitation(self) -> None:
        """The leader's links are slow; see `slow_links`. Any node whose disk works now accepts,
        because the one with the best disk may have slow links too."""
        if self._backoff.has_just_stalled() or self.has_better_candidate(DiskGrade.RECENTLY_SLOW):
            return
        if self.may_campaign and not self._should_campaign:
            self._invited_round = self._pre_vote.number + 1
            self._invited_until_s = self._clock.engine_s() + self._election_min_s / 2
            self._start_pre_vote()

    def _is_invited(self) -> bool:
        return (
            self._pre_vote.number == self._invited_round
            and self._clock.engine_s() < self._invited_until_s
        )

    def _cancel_campaign(self) -> None:
        """Another node is the leader, or is about to be."""
        self._pre_vote.cancel()
        self._should_campaign = self._is_transferee

    def _start_pre_vote(self) -> None:
        self._pre_vote_started_s = self._clock.engine_s()
        self._pre_vote.quorum = self._membership.quorum
        self._should_campaign = self._pre_vote.start()
        for peer in self._membership.voters:
            self._send_request(peer, pre=True)

    def request_vote(self, peer: NodeName) -> None:
        """Sends a real vote request, which ends the pre-vote."""
        self._pre_vote.cancel()
        self._send_request(peer, pre=False)

    def _send_request(self, peer: NodeName, *, pre: bool) -> None:
        _, last_index, last_term = self._journal[-1]
        request = peer_pb2.VoteRequest(
            last_index=last_index,
            last_term=last_term,
            pre=pre,
            transfer=self._is_invited() if pre else self._is_transferee,
            sequence=self._pre_vote.number,
        )
        self._send(peer, vote_request=request, raft_term=self.core.term() + pre)

    def on_reply(self, peer: NodeName, raft_term: int, reply: peer_pb2.VoteReply) -> None:
        if peer not in self._membership.voters:
            return
        if raft_term > self.core.term():
            self.core.step_down(raft_term)
            if not self._has_live_leader():
                self._start_pre_vote()  # The requested term is outdated: ask for the next one.
        elif reply.granted and reply.pre and reply.sequence == self._invited_round:
            if self._is_invited() and self._pre_vote.record_grant(peer, reply.sequence):
                self.on_timeout_now()
        elif reply.granted and reply.pre:
            self._should_campaign |= self._pre_vote.record_grant(peer, reply.sequence)
        elif reply.granted and raft_term == self.core.term():
            self._count_vote(peer)

    def _count_vote(self, peer: NodeName) -> None:
        """The library counts replies, so filter out a voter's duplicates (D17)."""
        if self._voters_term != self.core.term():
            self._voters_term, self._voters = self.core.term(), set()
        if peer not in self._voters:
            self._voters.add(peer)
            self.core.handle_vote(peer)

    # ---- voting ----

    def on_request(self, peer: NodeName, raft_term: int, request: peer_pb2.VoteRequest) -> None:
        if raft_term < self.core.term() or request.pre or self._abstains():
            self._reply_to_pre_vote(peer, raft_term, request)
        elif request.transfer or not self._has_live_leader():
            if raft_term > self.core.term():
                self._cancel_campaign()  # Pre-votes for the earlier term no longer count.
                if request.transfer:
                    self._on_transfer(request)
            self.core.handle_vote_request(peer, raft_term, (request.last_term, request.last_index))

    def _on_transfer(self, request: peer_pb2.VoteRequest) -> None:
        """A leader goes on proposing while it invites, so the candidate may have fallen behind
        since its pre-vote. It then deposes the leader and loses, and a follower with a newer log
        must not wait for a timeout. Among five nodes, the candidate may win without it."""
        _, last_index, last_term = self._journal[-1]
        if not self._led_last and (last_term, last_index) > (request.last_term, request.last_index):
            self.core.expire_election_timer()
            if len(self._membership.voters) > self._membership.quorum:
                self.core.delay_election(self._election_min_s / 2)

    def _reply_to_pre_vote(
        self, peer: NodeName, raft_term: int, request: peer_pb2.VoteRequest
    ) -> None:
        """Grants or rejects a pre-vote. Vote requests that cannot be granted, because their term
        is old or this node abstains, are rejected here too."""
        _, last_index, last_term = self._journal[-1]
        own, candidate = (last_term, last_index), (request.last_term, request.last_index)
        granted = raft_term > self.core.term() and candidate >= own and not self._abstains()
        if request.transfer:
            granted = granted and not self.core.is_leader()
        elif granted and self._has_live_leader():
            granted = False
            if not self.core.is_leader():
                self._rejected[peer] = (raft_term, request)
        if granted and (self._pre_vote.active or self._should_campaign):
            granted = candidate > own or peer < self._name or not self._pre_vote_is_recent()
        if granted:
            self._cancel_campaign()
            if self._yielded_term.get(peer) != raft_term:
                self._yielded_term[peer] = raft_term
                self.core.reset_election_timer()
        reply = peer_pb2.VoteReply(pre=True, granted=granted, sequence=request.sequence)
        self._send(peer, vote_reply=reply)

    def _retry_rejected(self) -> None:
        rejected, self._rejected = self._rejected, {}
        for peer, (raft_term, request) in rejected.items():
            self._reply_to_pre_vote(peer, raft_term, request)

    def _pre_vote_is_recent(self) -> bool:
        """Long enough for replies, but short enough that an isolated node blocks no other."""
        return self._clock.engine_s() - self._pre_vote_started_s < self._election_min_s / 4
