"""Leases, failovers and snapshots on disks that are nearly full, and the warnings about them."""

import logging
from itertools import pairwise

import pytest

from coord.engine.interface import DiskGrade
from coord.node import snapshots
from coord.node.disk_warnings import disk_warnings
from coord.node.health_log import REPEAT_S, HealthLog
from coord.store.v1.peer_pb2 import NodeReport
from tests.support.node.replicas import PAYMENTS, Replicas
from tests.support.node.stepped import ENCODED, NOTE, Node


def test_members_join_renew_and_fail_over_while_every_disk_is_low():
    cluster = Replicas()
    leader = cluster.settle()
    raft_term = leader.engine.leadership().raft_term
    for node in cluster.nodes.values():
        node.disk.capacity_bytes = 1 << 20
    cluster.run(3000)
    assert leader.engine.low_on_space
    sessions = {member: cluster.join(leader, member) for member in "ab"}
    for alive, owner, start in (("ab", "a", 1), ("b", "b", 11)):
        for sequence in range(start, start + 10):
            for member in alive:
                cluster.heartbeat(leader, sessions[member], sequence)
            cluster.run(300)
        assert leader.replica.state.owner_of(PAYMENTS).member == owner
    assert leader.engine.leadership()[:3] == (True, leader.name, raft_term)


def test_a_failed_snapshot_is_retried_with_backoff_whatever_triggered_it(monkeypatch):
    monkeypatch.setattr(snapshots, "SNAPSHOT_BYTES", 3 * len(ENCODED))
    node, attempts_s = Node(), []
    for _ in range(400):
        if node.commit(NOTE, after_ms=500).snapshot_job:
            attempts_s.append(node.clock.ms / 1000)
            node.replica.snapshots.on_failed("no space")
    assert [b - a for a, b in pairwise(attempts_s)] == [1, 2, 4, 8, 16, 32, 60, 60]
    assert node.replica.snapshots.problem == "no space"
    node.replica.snapshots.on_saved(node.commit(NOTE, after_ms=60_000).snapshot_job.index)
    assert not node.replica.snapshots.problem
    assert [bool(node.commit(NOTE).snapshot_job) for _ in range(3)] == [False, False, True]
    node.replica.snapshots.on_failed("again")
    assert node.commit(NOTE, after_ms=1000).snapshot_job


def test_a_low_node_takes_snapshots_sooner(monkeypatch):
    monkeypatch.setattr(snapshots, "SNAPSHOT_BYTES", 8 * len(ENCODED))
    node = Node()
    node.engine.low_on_space = True
    assert [bool(node.commit(NOTE).snapshot_job) for _ in range(2)] == [False, True]


def report(**fields):
    return NodeReport(**{"node": "n1", "version": "1", "free_bytes": 1 << 30, **fields})


@pytest.mark.parametrize(
    ("fields", "text"),
    [
        ({"free_bytes": 64 << 20}, "64 MiB of disk left; free some space before"),
        ({"free_bytes": 0}, "0 MiB of disk left: it leads only if"),
        ({"free_bytes": 79 << 20, "disk_grade": DiskGrade.LOW}, "left: it leads only if"),
        ({"free_inodes": 19, "disk_grade": DiskGrade.LOW}, "on its disk: it leads only if"),
        ({"free_inodes": 999}, "999 inodes left on its disk; delete"),
        ({"free_inodes": 0}, "0 inodes left on its disk: it leads only if"),
        ({"sync_running_ms": 1000, "disk_grade": DiskGrade.SLOW}, "has waited 1 s for a sync"),
        ({"disk_grade": DiskGrade.RECENTLY_SLOW}, "slow disk syncs"),
        ({"snapshot_problem": "why"}, "keeps growing: why"),
    ],
)
def test_each_problem_has_one_warning(fields, text):
    [warning] = disk_warnings(report(**fields))
    assert text in warning.message
    assert not list(disk_warnings(report(free_inodes=1000, sync_running_ms=999)))


def test_a_problem_is_logged_when_it_begins_worsens_lasts_and_ends(caplog):
    caplog.set_level(logging.INFO)
    health = HealthLog()
    for now_s, mebibytes in ((0, 900), (1, 800), (2, 50), (3, 40), (2 + REPEAT_S, 30), (70, 2000)):
        health.note_disk(report(free_bytes=mebibytes << 20), now_s)
    assert [record.levelname for record in caplog.records] == ["WARNING", "ERROR", "ERROR", "INFO"]


def test_an_election_is_not_logged_as_a_lost_majority(caplog):
    health = HealthLog()
    for now_s, quorum in ((0, False), (2, False), (3, True), (4, False), (4.75, False), (5, True)):
        health.note_majority(quorum, now_s)
    assert not caplog.records


def test_waiting_for_other_hosts_to_boot_is_no_error_at_first(caplog):
    health = HealthLog()
    for now_s in (0, 6, 60, 130, 200):
        health.note_majority(False, now_s)
    assert [record.levelname for record in caplog.records] == ["WARNING", "ERROR"]


def test_a_short_loss_of_the_majority_is_an_error_only_after_the_boot(caplog):
    health = HealthLog()
    for start_s, level in ((1000, "WARNING"), (1200, "ERROR")):
        for after_s, quorum in ((0, True), (1, False), (3, False)):
            health.note_majority(quorum, start_s + after_s)
        assert caplog.records[-1].levelname == level
