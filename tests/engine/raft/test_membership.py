"""Membership changes in a running cluster never produce two majorities that disagree."""

from typing import Any

import pytest

from coord.core.ids import NodeName
from coord.core.nodes import Node, NodeRole, Roster
from coord.engine.interface import RaftRole
from coord.engine.raft.election import Elections
from coord.engine.raft.membership import Membership
from coord.engine.raft.syncobj import SyncObj
from coord.engine.settings import EngineSettings
from coord.errors import Conflict, CoordError, Unavailable
from tests.support.engine.cluster import Cluster
from tests.support.engine.safeguards import fails_without, nothing

N1, N2, N3, N4, N5 = (NodeName(f"n{i}") for i in range(1, 6))
CHECK_CHANGE = Membership.check_change


def never(*_: Any, **__: Any) -> None:
    """A replacement for a check that finds nothing."""


def learn(cluster: Cluster, name: NodeName) -> None:
    """Adds the node as a learner, and waits until it has caught up."""
    cluster.change(lambda roster: roster.with_node(Node(name=name)))
    cluster.join(name)
    cluster.commit(b"entry for %s" % name.encode())
    newest = max(member.applied for member in cluster.members.values())
    cluster.until(lambda: cluster.members[name].applied >= newest)


def promote(cluster: Cluster, name: NodeName) -> None:
    cluster.change(lambda roster: roster.with_voter(name, b"incarnation"))


def test_a_learner_is_promoted_and_can_become_leader() -> None:
    cluster = Cluster(3)
    learn(cluster, N4)
    promote(cluster, N4)
    cluster.until(lambda: cluster.members[cluster.wait_for_leader()].engine.transfer_leadership(N4))
    cluster.until(lambda: cluster.leader() == N4)
    cluster.commit(b"under n4")
    assert all(len(cluster.roster(name).voters) == 4 for name in cluster.members)


@fails_without(only_voters_count=[(Roster, "voters", property(lambda self: frozenset()))])
def test_every_node_can_be_replaced_one_at_a_time() -> None:
    cluster = Cluster(3)
    for old, new in ((N1, "n6"), (N2, "n7"), (N3, "n8")):
        learn(cluster, NodeName(new))
        promote(cluster, NodeName(new))
        if cluster.wait_for_leader() == old:
            cluster.members[old].engine.transfer_leadership()
            cluster.until(lambda old=old: cluster.leader() not in (old, None))
        cluster.change(lambda roster, old=old: roster.without_node(old))
        cluster.stop(old)
    cluster.commit(b"with new nodes only")


def count_everybody(self: Membership) -> None:
    REFRESH(self)
    self.voters, self.is_voter = self.others, True


REFRESH = Membership._refresh


@fails_without(voters_only=[(Membership, "_refresh", count_everybody)])
def test_a_learner_does_not_count_towards_a_majority() -> None:
    cluster = Cluster(2)
    learn(cluster, N3)
    leader = cluster.wait_for_leader()
    other = next(name for name in (N1, N2) if name != leader)
    cluster.cut(other)
    cluster.propose(leader, b"too early")
    cluster.run(0.15)
    assert b"too early" not in cluster.acknowledged
    cluster.stop(leader)
    cluster.run(3.0)
    assert cluster.status(N3).role is RaftRole.FOLLOWER


@fails_without(catching_up_first=[(Membership, "check_change", never)])
def test_a_learner_without_the_log_does_not_become_a_voter() -> None:
    cluster = Cluster(3)
    cluster.commit(b"a")
    cluster.change(lambda roster: roster.with_node(Node(name=N4)))
    cluster.run(1.0)
    leader = cluster.wait_for_leader()
    with pytest.raises(Unavailable, match="catching up"):
        cluster.set_nodes(leader, cluster.roster(leader).with_voter(N4, b"i"))


@fails_without(one_at_a_time=[(Membership, "check_change", never)])
def test_voters_are_removed_one_at_a_time() -> None:
    cluster = Cluster(5)
    leader = cluster.wait_for_leader()
    cluster.run(0.5)
    first, second, *_ = (name for name in cluster.members if name != leader)
    roster = cluster.roster(leader)
    one = roster.without_node(first)
    both = one.without_node(second)
    with pytest.raises(Conflict, match="one voting node"):
        cluster.set_nodes(leader, Roster(epoch=one.epoch, nodes=both.nodes))
    cluster.cut(leader)
    cluster.set_nodes(leader, one)
    cluster.step(leader)
    with pytest.raises(Unavailable, match="in progress"):
        cluster.set_nodes(leader, one.without_node(second))


def skip_noop_rule(self: Membership, roster: Roster, **facts: Any) -> CoordError | None:
    """Ignores the no-op rule, and the peers' match indexes as well."""
    matches = dict.fromkeys(facts["matches"], facts["committed"])
    return CHECK_CHANGE(self, roster, **(facts | {"noop_index": 0, "matches": matches}))


@fails_without(own_term_first=[(Membership, "check_change", skip_noop_rule)])
def test_a_new_leader_changes_nothing_before_an_entry_of_its_own_is_committed() -> None:
    """Two concurrent changes: the first leader promotes n5, and the second removes the first. Three
    of five and two of three need not overlap."""
    cluster = Cluster(4)
    learn(cluster, N5)
    first = cluster.wait_for_leader()
    cluster.run(0.1)
    cluster.cut(first, N5)
    cluster.set_nodes(first, cluster.roster(first).with_voter(N5, b"i"))
    cluster.until(lambda: cluster.roster(N5).voters == cluster.roster(first).voters)
    rest = [name for name in (N1, N2, N3, N4) if name != first]
    cluster.until(lambda: any(cluster.status(name).role is RaftRole.LEADER for name in rest))
    second = next(name for name in rest if cluster.status(name).role is RaftRole.LEADER)
    third, _ = (name for name in rest if name != second)
    cluster.cut(second, third)
    try:
        cluster.set_nodes(second, cluster.roster(second).without_node(first))
        cluster.propose(second, b"by two of three")
    except Unavailable:
        pass
    cluster.run(0.1)
    for pair, link in cluster.links.items():
        link.cut = (pair[0] in (second, third)) != (pair[1] in (second, third))
    cluster.run(5.0)
    cluster.heal()
    cluster.commit(b"the end")
    cluster.run(2.0)


@fails_without(identity=[(Membership, "accepts_reply", lambda *_: True)])
def test_a_node_with_an_emptied_disk_does_not_vote_as_its_predecessor() -> None:
    cluster = Cluster(3)
    leader = cluster.wait_for_leader()
    emptied, late = (name for name in (N1, N2, N3) if name != leader)
    cluster.cut(late)
    cluster.commit(b"known to two")
    cluster.stop(leader)
    cluster.heal()
    cluster.join(emptied)
    cluster.reconnect()
    cluster.run(5.0)
    assert cluster.leader() is None
    cluster.start(leader)
    cluster.reconnect()
    cluster.change(lambda roster: roster.with_node(Node(name=emptied)))
    cluster.commit(b"the end")
    cluster.until(lambda: cluster.members[emptied].applied >= cluster.members[leader].applied)
    promote(cluster, emptied)
    assert b"known to two" in cluster.applied_anywhere


@fails_without(transfer_first=[(Membership, "check_change", never)])
def test_a_leader_must_transfer_leadership_before_it_is_removed() -> None:
    cluster = Cluster(3)
    leader = cluster.wait_for_leader()
    cluster.commit(b"a")
    with pytest.raises(Conflict, match="transfer leadership"):
        cluster.set_nodes(leader, cluster.roster(leader).without_node(leader))
    assert cluster.members[leader].engine.transfer_leadership()
    cluster.until(lambda: cluster.leader() not in (leader, None))
    cluster.change(lambda roster: roster.without_node(leader))
    cluster.stop(leader)
    cluster.commit(b"without it")


@fails_without(keeping_a_majority=[(Membership, "check_change", never)])
def test_a_removal_that_would_lose_the_majority_is_refused() -> None:
    cluster = Cluster(3)
    leader = cluster.wait_for_leader()
    dead, alive = (name for name in (N1, N2, N3) if name != leader)
    cluster.stop(dead)
    cluster.commit(b"a")
    cluster.run(0.5)
    with pytest.raises(Conflict, match="lose its majority"):
        cluster.set_nodes(leader, cluster.roster(leader).without_node(alive))
    cluster.change(lambda roster: roster.without_node(dead))
    cluster.commit(b"b")


def campaign_at_once(self: Elections) -> None:
    self._should_campaign = True


@fails_without(
    pre_vote=[
        (Elections, "_start_pre_vote", campaign_at_once),
        (Elections, "_has_live_leader", never),
    ]
)
def test_a_removed_node_that_keeps_running_causes_no_election() -> None:
    cluster = Cluster(4)
    cluster.commit(b"a")
    leader = cluster.wait_for_leader()
    removed = next(name for name in cluster.members if name != leader)
    cluster.change(lambda roster: roster.without_node(removed))
    term = cluster.status(leader).raft_term
    cluster.run(10.0)
    assert (cluster.leader(), cluster.status(leader).raft_term) == (leader, term)
    cluster.stop(leader)
    assert cluster.wait_for_leader() != removed


def test_the_next_leader_continues_an_unfinished_change() -> None:
    """The leader dies after adding a learner and before promoting it."""
    cluster = Cluster(3)
    learn(cluster, N4)
    cluster.stop(cluster.wait_for_leader(), power=True)
    leader = cluster.wait_for_leader()
    assert cluster.roster(leader).node(N4).role is NodeRole.LEARNER
    promote(cluster, N4)
    cluster.commit(b"with three of four")


@fails_without(
    log=[(Membership, "on_append", lambda self, entries: False)],
    snapshot=[(Membership, "command_at", lambda self, index: b"")],
)
def test_after_a_restart_the_configuration_comes_from_the_log() -> None:
    settings = EngineSettings(tail_kept=2, free_bytes_min=0)
    cluster = Cluster(3, settings=settings, snapshot_every=5)
    learn(cluster, N4)
    promote(cluster, N4)
    roster = cluster.roster(N4)
    cluster.commit(*(b"%d" % i for i in range(30)))
    cluster.run(0.5)
    for name in cluster.members:
        cluster.snapshot(name)
    cluster.commit(b"cuts the log")
    for name in cluster.members:
        cluster.stop(name)
    for name in cluster.members:
        cluster.start(name)
        assert cluster.roster(name) == roster
    cluster.commit(b"the end")


def keep_all(self: Membership, entries: Any) -> bool:
    before = self._configurations
    changed = ON_APPEND(self, entries)
    self._configurations = max(before, self._configurations, key=lambda lists: lists[-1][2].epoch)
    self._refresh()
    return changed


ON_APPEND = Membership.on_append


@fails_without(rollback=[(Membership, "on_append", keep_all)])
def test_a_truncated_configuration_is_rolled_back() -> None:
    cluster = Cluster(5)
    cluster.commit(b"a")
    leader = cluster.wait_for_leader()
    cluster.run(0.1)
    gone = next(name for name in cluster.members if name != leader)
    cluster.cut(leader)
    cluster.set_nodes(leader, cluster.roster(leader).without_node(gone))
    cluster.step(leader)
    assert cluster.roster(leader).epoch == 1
    cluster.until(lambda: cluster.leader() not in (leader, None))
    cluster.heal()
    cluster.commit(b"b")
    cluster.until(lambda: cluster.members[leader].applied == cluster.members[gone].applied)
    assert cluster.roster(leader).epoch == 0


def test_an_observer_replicates_and_never_votes() -> None:
    cluster = Cluster(3)
    observer = Node(name=N4, role=NodeRole.OBSERVER)
    cluster.change(lambda roster: roster.with_node(observer))
    cluster.join(N4)
    cluster.commit(b"a")
    cluster.until(lambda: b"a" in cluster.members[N4].commands)
    for name in (N1, N2, N3):
        cluster.stop(name)
    cluster.run(5.0)
    assert cluster.status(N4).role is RaftRole.FOLLOWER


@pytest.mark.slow
@fails_without(match_reset=[(SyncObj, "reset_match_index", nothing)])
def test_a_learner_gets_the_log_despite_an_ack_from_its_predecessor() -> None:
    """An ack from the earlier node of that name arrives after the new configuration is appended."""
    cluster = Cluster(3)
    cluster.commit(*(b"%d" % i for i in range(5)))
    leader = cluster.wait_for_leader()
    old = next(name for name in cluster.members if name != leader)
    cluster.change(lambda roster: roster.without_node(old))
    cluster.change(lambda roster: roster.with_node(Node(name=old)))
    engine = cluster.members[leader].engine
    assert engine
    cluster.join(old)
    engine._replicator.core.handle_ack(old, cluster.members[leader].applied)
    cluster.until(lambda: cluster.members[old].applied >= cluster.members[leader].applied)
