"""Which nodes may join. A node that lost its disk must not rejoin under its old name."""

from contextlib import suppress

import pytest

from coord.core.ids import NodeName
from coord.core.levels import FEATURE_LEVEL, MIN_LEVEL
from coord.core.nodes import Node, initial_roster
from coord.daemon.join_guard import FILE_NAME, JoinGuard
from coord.errors import StorageError
from coord.store.v1 import peer_pb2
from tools.sim.env.disk import MemoryDisk

OTHERS = [NodeName("n2"), NodeName("n3")]


def hello(incarnation: bytes = b"first") -> peer_pb2.Hello:
    return peer_pb2.Hello(incarnation=incarnation, feature_level=FEATURE_LEVEL)


def test_a_new_node_joins_after_all_peers_have_connected():
    guard = JoinGuard(MemoryDisk(), OTHERS, first_start=False)
    assert guard.missing == OTHERS
    guard.peer_connected(OTHERS[0])
    assert not guard.admitted.is_set()
    guard.peer_connected(OTHERS[1])
    assert guard.admitted.is_set()


def test_a_restarted_node_waits_for_no_peer():
    disk = MemoryDisk()
    first = JoinGuard(disk, OTHERS, first_start=False)
    for peer in OTHERS:
        first.peer_connected(peer)
    assert JoinGuard(disk, OTHERS, first_start=False).admitted.is_set()


def test_first_start_and_a_single_node_wait_for_no_peer():
    assert JoinGuard(MemoryDisk(), OTHERS, first_start=True).admitted.is_set()
    assert JoinGuard(MemoryDisk(), [], first_start=False).admitted.is_set()


def test_a_peer_with_another_directory_than_before_is_refused_also_after_a_restart():
    disk = MemoryDisk()
    guard = JoinGuard(disk, OTHERS, first_start=False)
    assert guard.check_peer(OTHERS[0], hello()) is None
    assert guard.check_peer(OTHERS[0], hello()) is None
    disk.crash(type("Rng", (), {"fraction": lambda self: 0.9})())
    again = JoinGuard(disk, OTHERS, first_start=False)
    assert "lost its Raft vote and log" in (again.check_peer(OTHERS[0], hello(b"second")) or "")


def test_a_damaged_file_is_not_taken_for_a_new_one():
    disk = MemoryDisk()
    disk.append(FILE_NAME, b"{half")
    with pytest.raises(StorageError, match="damaged"):
        JoinGuard(disk, OTHERS, first_start=False)


def test_one_flipped_bit_is_noticed_wherever_it_is():
    disk = MemoryDisk()
    JoinGuard(disk, OTHERS, first_start=True).check_peer(OTHERS[0], hello())
    for offset in range(disk.size(FILE_NAME)):
        damaged = disk.copy()
        damaged.flip(FILE_NAME, offset)
        with suppress(StorageError):
            again = JoinGuard(damaged, OTHERS, first_start=False)
            assert again.check_peer(OTHERS[0], hello()) is None
            assert again.check_peer(OTHERS[0], hello(b"second")) is not None


def test_a_peer_is_refused_while_its_incarnation_cannot_be_stored():
    disk = MemoryDisk()
    guard = JoinGuard(disk, OTHERS, first_start=True)
    disk.failing = {"append"}
    for _ in range(2):
        assert "could not store" in (guard.check_peer(OTHERS[0], hello()) or "")
    disk.failing = set()
    assert guard.check_peer(OTHERS[0], hello()) is None
    assert (
        JoinGuard(disk, OTHERS, first_start=False).check_peer(OTHERS[0], hello(b"second"))
        is not None
    )


def test_the_initial_nodes_are_kept_when_the_configuration_changes():
    disk = MemoryDisk()
    first = JoinGuard(disk, OTHERS, first_start=False)
    for peer in OTHERS:
        first.peer_connected(peer)
    assert JoinGuard(disk, [NodeName("n9")], first_start=False).others == set(OTHERS)


def test_a_joining_node_does_not_bootstrap_even_after_a_restart():
    disk = MemoryDisk()
    assert JoinGuard(disk, OTHERS, first_start=False, joins=True).admitted.is_set()
    again = JoinGuard(disk, OTHERS, first_start=False)
    assert again.joins
    assert not again.others


def test_a_replaced_node_is_known_by_its_new_directory_only():
    guard = JoinGuard(MemoryDisk(), OTHERS, first_start=False)
    name = OTHERS[0]
    assert guard.check_peer(name, hello()) is None
    guard.roster = initial_roster(OTHERS).with_node(Node(name=name))
    assert guard.check_peer(name, hello(b"second")) is None
    assert "node replace n2" in (guard.check_peer(name, hello()) or "")
    guard.roster = guard.roster.with_voter(name, b"third")
    assert guard.check_peer(name, hello(b"second")) is not None


def test_a_peer_with_a_newer_configuration_is_accepted():
    guard = JoinGuard(MemoryDisk(), OTHERS, first_start=False)
    assert guard.check_peer(OTHERS[0], hello()) is None
    newer = peer_pb2.Hello(incarnation=b"second", epoch=3, feature_level=FEATURE_LEVEL)
    assert guard.check_peer(OTHERS[0], newer) is None


def test_a_new_node_joins_a_cluster_whose_membership_has_changed():
    guard = JoinGuard(MemoryDisk(), OTHERS, first_start=False)
    assert (
        guard.check_peer(
            OTHERS[0], peer_pb2.Hello(incarnation=b"first", epoch=1, feature_level=FEATURE_LEVEL)
        )
        is None
    )
    assert guard.admitted.is_set()
    assert guard.joins


def test_a_peer_below_the_minimum_level_is_refused_before_the_cluster_has_that_level():
    guard = JoinGuard(MemoryDisk(), OTHERS, first_start=False)
    older, previous = (peer_pb2.Hello(feature_level=MIN_LEVEL + step) for step in (-1, 0))
    assert "to 0.7.0 first, or stop all" in guard.check_peer(OTHERS[0], older)
    assert guard.check_peer(OTHERS[0], previous) is None
