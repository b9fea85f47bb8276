"""Scripted orders of events in which a read could be stale, or never pass.

Each script suits several numbers of voters, and begins by adding an observer and a learner. It only
arranges the events and waits for the reads, which `reads.ReadChecker` judges.
"""

from collections.abc import Callable, Sequence
from functools import partial

from coord.core.nodes import Node, NodeRole
from coord.node.pending import RESEND_MS
from coord.store.v1 import peer_pb2
from tools.sim.checks.script import NodeScript, run_node_script
from tools.sim.cluster.identity import ACTIVE
from tools.sim.cluster.node import SimNode
from tools.sim.faults.context import FaultContext
from tools.sim.faults.membership import latest_membership

HOLD_MS = 100
"""Long enough for a read to pass wrongly, and too short for an election."""
STEP_MS = 0.3
"""Long enough for a node to notice its input, and too short for a round trip."""


def _voters(script: NodeScript) -> list[SimNode]:
    """Without the leader."""
    return [node for node in script.others if node.name in script.sim.options.nodes]


def _non_voters(script: NodeScript) -> list[SimNode]:
    """The observer and the learner."""
    return script.sim.nodes[-2:]


def _add_non_voters(script: NodeScript) -> None:
    for node, role in zip(_non_voters(script), (NodeRole.OBSERVER, NodeRole.LEARNER), strict=True):
        node.status, node.identity.observer = ACTIVE, role is NodeRole.OBSERVER
        node.start()
        roster = latest_membership(script.sim).with_node(Node(name=node.name, role=role))
        script.propose_nodes(roster)
        script.settle()
    script.run(script.timing.election_min_ms)  # Until all links are up.


def _limit_logs(nodes: Sequence[SimNode], index: int | None) -> None:
    for node in nodes:
        node.log_limit = index


def _lagging(script: NodeScript) -> None:
    """As many nodes as a commit can spare lack just the latest decision."""
    voters = _voters(script)
    lagging = voters[: len(voters) // 2] + _non_voters(script)
    _limit_logs(lagging, script.leader.journal.last_index)
    script.decide(script.leader)
    script.read(script.nodes)
    script.run(HOLD_MS)
    _limit_logs(lagging, None)
    script.wait_for_reads(HOLD_MS)


def _always_lagging(script: NodeScript) -> None:
    """A node stays so far behind a growing log that it sends its read again."""
    observer, ends = _non_voters(script)[0], [script.leader.journal.last_index] * 3
    for number in range(5):
        observer.log_limit = ends[number]
        script.decide(script.leader)
        ends.append(script.leader.journal.last_index)
        if number == 0:
            observer.read()
        script.run(0.6 * RESEND_MS)
    script.wait_for_reads(HOLD_MS)


def _overlapping(script: NodeScript) -> None:
    """Reads begin at every stage of the checks and the commits that are in progress."""
    for number in range(20):
        script.read(script.nodes)
        if number % 4 == 0:
            script.write(script.leader)
        script.run(script.trip_ms / 10)
    script.wait_for_reads(HOLD_MS)


def _without_majority(script: NodeScript) -> None:
    """The leader reaches the observer, the learner, and one voter too few."""
    voters = _voters(script)
    script.separate(voters[(len(voters) - 1) // 2 :])
    script.read(script.nodes)
    _heal(script)


def _depose(script: NodeScript, with_it: Sequence[SimNode]) -> None:
    """The others elect a leader and decide, while the old one's machine is suspended. So it notices
    nothing, and finds the replies that were under way. It and `with_it` then begin reads."""
    old = script.leader
    old.freeze(machine=True)
    script.run(script.trip_ms)
    script.separate([old, *with_it])
    script.wait_for("another leader", lambda: script.sim.ready_leader not in (None, old))
    assert script.sim.ready_leader is not None
    script.decide(script.sim.ready_leader)
    old.thaw()
    script.read([old, *with_it])


def _heal(script: NodeScript) -> None:
    script.run(HOLD_MS)
    script.sim.network.heal()
    script.wait_for_reads()


def _minority(script: NodeScript) -> list[SimNode]:
    """As many nodes as can stay with the leader while the rest elects another."""
    voters = _voters(script)
    return voters[: len(voters) // 2 - 1] + _non_voters(script)


def _deposed(script: NodeScript) -> None:
    """The replies to an earlier read's check reach the old leader after the new reads."""
    script.leader.read()
    script.run(STEP_MS)
    _depose(script, _minority(script))
    _heal(script)


def _early_reply(script: NodeScript) -> None:
    """A follower of 0.7.0 that resumes a snapshot replies to an append before that is sent."""
    old, with_it = script.leader, _minority(script)
    raft_term, progress = old.engine.leadership().raft_term, old.engine._replicator.progress
    _depose(script, with_it)
    for node in _voters(script):
        reply = peer_pb2.AppendReply(sequence=progress[node.name].sequence + 1, snapshot_bytes=1)
        script.run(STEP_MS)
        old.receive(
            node.name, peer_pb2.Envelope(raft={"raft_term": raft_term, "append_reply": reply})
        )
    _heal(script)


def _deposed_during_change(script: NodeScript) -> None:
    """Only the old leader's side knows that the learner has become a voter. Of an odd number of
    voters, the rest is still a majority, and that side is now exactly half."""
    learner, with_it = _non_voters(script)[1], _minority(script)
    script.separate([script.leader, *with_it])
    roster = latest_membership(script.sim).with_voter(learner.name, learner.identity.incarnation)
    script.propose_nodes(roster)
    _depose(script, with_it)
    _heal(script)


def _new_leader(script: NodeScript) -> None:
    """Only the old leader knew of the last commit, and the new one cannot commit yet."""
    old, others = script.leader, script.others
    script.write(old)
    index = old.journal.last_index + 1
    script.run_until(lambda: old.journal.last_index == index, HOLD_MS, 0.05)
    for node in others:
        script.sim.network.path_delays_ms[old.name, node.name] = HOLD_MS
    script.wait_for("the commit", lambda: old.replica.state.applied == index)
    _limit_logs(others, index)
    old.crash(power=False)
    script.read(others)
    script.wait_for("another leader", script.sim.leader)
    script.run(HOLD_MS)
    _limit_logs(others, None)
    script.wait_for_reads()


def _shorter_log(script: NodeScript) -> None:
    """Reads are confirmed for entries that only the leader has, and that are then lost."""
    old, others = script.leader, script.others
    _limit_logs(others, old.journal.last_index)
    for _ in range(7):
        script.write(old)
    script.read(others)
    script.run(HOLD_MS)
    old.crash(power=False)
    _limit_logs(others, None)
    # A new leader that is asked before it is active commits a barrier, which would hide the case.
    late = _non_voters(script)
    script.separate(late)
    script.wait_for("another leader", lambda: script.sim.ready_leader)
    script.sim.network.heal()
    script.wait_for_reads()


def _run(steps: Callable[[NodeScript], None], sim: FaultContext) -> list[str]:
    def all_steps(script: NodeScript) -> None:
        _add_non_voters(script)
        steps(script)

    return run_node_script(all_steps, sim)


WITHOUT_ELECTION = {
    "lagging nodes": _lagging,
    "node that always lags": _always_lagging,
    "overlapping reads": _overlapping,
    "no majority": _without_majority,
}
WITH_ELECTION = {
    "deposed leader": _deposed,
    "early reply": _early_reply,
    "deposed during a change": _deposed_during_change,
    "new leader": _new_leader,
    "shorter log": _shorter_log,
}
"""These need at least three voters."""
READ_SCRIPTS = {
    name: partial(_run, steps) for name, steps in (WITHOUT_ELECTION | WITH_ELECTION).items()
}
