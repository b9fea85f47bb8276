"""Patches that disable the safeguards of a linearizable read.

Two conditions of `Replicator.is_confirmed` have no mutant, because no result depends on them: that
the node still leads, and in the same term. The replies that it counts prove its leadership at the
time of the check, and it never loses an entry that was committed by then.
"""

from collections.abc import Callable, Iterable
from typing import Any

from coord.core.ids import LogIndex, NodeName
from coord.engine.interface import LeadershipCheck
from coord.engine.raft.replication import Replicator
from coord.engine.raft.stepper import Stepper
from coord.node.leader.leadership import Leadership
from coord.node.leader.reads import READ_BIT, Reads
from coord.node.pending import PendingRequests
from coord.node.replica import Replica
from tools.sim.mutants.base import mutant
from tools.sim.patches import Original, Patches
from tools.sim.runner import QUIET

# ---- the node that serves the read ----


@mutant("a linearizable read waits for a barrier", script="lagging nodes")
def reads_at_once(patches: Patches) -> None:
    def add(original: Original, self: PendingRequests, token: int) -> None:
        original(self, token)
        self.confirm_barriers([token], LogIndex(0))

    patches.wrap(PendingRequests, "add_barrier", add)


@mutant("a read waits until its node has applied the leader's log", script="lagging nodes")
def read_ignores_log(patches: Patches) -> None:
    patches.wrap(PendingRequests, "take_passed", lambda original, self, _: original(self, 1 << 60))


@mutant("a read waits for the last entry of the leader's log too", script="lagging nodes")
def read_skips_last_entry(patches: Patches) -> None:
    patches.wrap(PendingRequests, "take_passed", lambda original, self, at: original(self, at + 1))


@mutant("the leader's answer confirms only the reads that it names", script="overlapping reads")
def answer_covers_later_reads(patches: Patches) -> None:
    def confirm(original: Original, self: PendingRequests, _: object, index: LogIndex) -> None:
        original(self, list(self._barriers), index)

    patches.wrap(PendingRequests, "confirm_barriers", confirm)


def _keep_answer(patches: Patches, choose: Callable[[LogIndex, LogIndex], LogIndex]) -> None:
    def confirm(self: PendingRequests, tokens: Iterable[int], index: LogIndex) -> None:
        for token in self._barriers.keys() & tokens:
            self._confirmed[token] = choose(self._confirmed.get(token, index), index)

    patches.replace(PendingRequests, "confirm_barriers", confirm)


@mutant("a read that is sent again waits for no more entries", script="node that always lags")
def latest_answer_counts(patches: Patches) -> None:
    _keep_answer(patches, lambda first, latest: latest)


@mutant("a read does not wait for entries that were lost", script="shorter log")
def first_answer_counts(patches: Patches) -> None:
    _keep_answer(patches, lambda first, latest: first)


@mutant("a read without an answer is sent again", script="no majority")
def read_sent_once(patches: Patches) -> None:
    def due(original: Original, self: PendingRequests, leader: NodeName, now_ms: int) -> list[int]:
        unsent = {token for token, (sent_to, _) in self._barriers.items() if sent_to is None}
        return [token for token in original(self, leader, now_ms) if token in unsent]

    patches.wrap(PendingRequests, "barriers_due", due)


# ---- the leader's checks ----


@mutant("a read does not join a check that began before it", script="overlapping reads")
def read_joins_check(patches: Patches) -> None:
    def check(original: Original, self: Reads) -> None:
        if self._checks:
            for origin, tokens in self.new.items():
                self._checks[-1][1].setdefault(origin, []).extend(tokens)
            self.new = {}
        original(self)

    patches.wrap(Reads, "check", check)


@mutant("each check needs its own replies", script="overlapping reads")
def oldest_check_confirms_all(patches: Patches) -> None:
    def take(self: Reads) -> list[Any]:
        if (index := self._confirmed_index()) is None:
            return []
        confirmed = [(*reads, index) for _, tokens in self._checks for reads in tokens.items()]
        self._checks.clear()
        return confirmed

    patches.replace(Reads, "take_confirmed", take)


@mutant("a new leader does not rely on its commit index", script="new leader")
def new_leader_reads_commit_index(patches: Patches) -> None:
    """Either of the two rules that this removes would suffice."""

    def add(self: Leadership, origin: NodeName | None, tokens: list[int]) -> None:
        self.reads.add(origin, (token for token in tokens if token & READ_BIT))
        self._barriers.extend(token for token in tokens if not token & READ_BIT)

    def index(original: Original, self: Stepper, check: LeadershipCheck) -> int | None:
        return None if original(self, check) is None else self._replicator.core.commit_index()

    patches.replace(Leadership, "add_barriers", add)
    patches.wrap(Stepper, "confirmed_index", index)


@mutant("a check does not wait for the next regular append", script=QUIET)
def check_waits_for_append(patches: Patches) -> None:
    def check(self: Stepper) -> LeadershipCheck:
        sequences = {peer: one.sequence for peer, one in self._replicator.progress.items()}
        return LeadershipCheck(self._replicator.core.term(), sequences)

    patches.replace(Stepper, "check_leadership", check)


@mutant("the reply that confirms a read causes a step", script=QUIET)
def confirmation_waits_for_step(patches: Patches) -> None:
    has_input = property(lambda self: bool(self._inbox or self._engine.has_input))
    patches.replace(Replica, "has_input", has_input)


# ---- the replies that confirm a check ----


@mutant("a majority confirms the leader of a read", script="deposed leader")
def leader_trusts_itself(patches: Patches) -> None:
    patches.replace(Replicator, "is_confirmed", lambda self, _: self.core.is_leader())


@mutant("only a reply to an append after the read confirms it", script="deposed leader")
def earlier_append_confirms(patches: Patches) -> None:
    def is_confirmed(original: Original, self: Replicator, check: LeadershipCheck) -> Any:
        earlier = {peer: sequence - 1 for peer, sequence in check.sequences.items()}
        return original(self, check._replace(sequences=earlier))

    patches.wrap(Replicator, "is_confirmed", is_confirmed)


@mutant("only a reply that accepts an append confirms a read", script="early reply")
def any_reply_confirms(patches: Patches) -> None:
    def on_reply(original: Original, self: Replicator, peer: NodeName, *args: Any) -> None:
        original(self, peer, *args)
        raft_term, reply = args
        if raft_term == self.core.term():
            self.progress[peer].accepted = reply.sequence

    patches.wrap(Replicator, "_on_append_reply", on_reply)


def _count_replies(patches: Patches, *, of: str, needed: Callable[[int], int]) -> None:
    """`of`: the field of `Membership` with the peers that count. `needed`: of so many voters."""

    def is_confirmed(self: Replicator, check: LeadershipCheck) -> bool:
        confirming = sum(
            self.progress[peer].accepted > check.sequences.get(peer, 0)
            for peer in getattr(self.membership, of)
        )
        return self.core.is_leader() and confirming + 1 >= needed(len(self.membership.voters) + 1)

    patches.replace(Replicator, "is_confirmed", is_confirmed)


@mutant("observers and learners do not confirm a read", script="deposed leader")
def non_voters_confirm(patches: Patches) -> None:
    _count_replies(patches, of="others", needed=lambda voters: voters // 2 + 1)


@mutant("half of the voters do not confirm a read", script="deposed during a change")
def half_confirms(patches: Patches) -> None:
    _count_replies(patches, of="voters", needed=lambda voters: (voters + 1) // 2)


@mutant("one follower of five does not confirm a read", script="deposed leader", nodes=5)
def one_follower_confirms(patches: Patches) -> None:
    _count_replies(patches, of="voters", needed=lambda voters: min(voters, 2))
