"""The join guard's file, and which configuration it judges peers by."""

import json
from hashlib import sha256

import pytest

from coord.core.levels import FEATURE_LEVEL
from coord.core.nodes import Node, Roster, initial_roster
from coord.core.state import State
from coord.daemon.join_guard import FILE_NAME, JoinGuard
from coord.engine.bootstrap import ORIGIN
from coord.errors import StorageError
from coord.store.v1.peer_pb2 import Hello
from tools.sim.env.disk import MemoryDisk
from tools.sim.env.rng import SimRandomSource

INITIAL = initial_roster(["n1", "n2"])
REPLACED = INITIAL.with_node(Node(name="n2"))


def guard_on(disk, **options):
    return JoinGuard(disk, ["n2"], **{"first_start": True} | options)


@pytest.mark.parametrize("seed", range(5))
def test_the_file_has_the_format_of_every_release_and_survives_a_power_cut(seed):
    disk = MemoryDisk()
    disk.append(f"{FILE_NAME}.new", b"left over")
    assert (
        guard_on(disk).check_peer("n2", Hello(incarnation=b"\x01", feature_level=FEATURE_LEVEL))
        is None
    )
    disk.crash(SimRandomSource(str(seed)))
    content = {"admitted": True, "joins": False, "others": ["n2"], "peers": {"n2": "01"}}
    digest = sha256(json.dumps(content).encode()).hexdigest()
    assert json.loads(disk.read(FILE_NAME)) == content | {"digest": digest}


def test_a_file_without_the_newer_keys_is_read_and_one_without_peers_is_not():
    disk = MemoryDisk()
    disk.append(FILE_NAME, b'{"peers": {"n2#1": "01"}, "admitted": true}')
    guard = guard_on(disk, first_start=False)
    assert (guard.admitted.is_set(), guard.joins, guard.others) == (True, False, {"n2"})
    nodes = (Node(name="n2", since=1), Node(name="n2"), Node(name="n2", since=1, incarnation=b"x"))
    assert [guard.incarnation(node) for node in nodes] == [b"\x01", b"", b"x"]
    disk.replace(FILE_NAME, b'{"admitted": true}')
    with pytest.raises(StorageError, match="is damaged"):
        guard_on(disk)


def test_only_new_nodes_compare_their_initial_states():
    disk = MemoryDisk()
    disk.append(ORIGIN, b"01")
    guard = guard_on(disk, first_start=False)
    assert "initial state differs" in guard.check_peer(
        "n2", Hello(origin=bytes(32), feature_level=FEATURE_LEVEL)
    )
    assert [
        guard.check_peer("n2", Hello(origin=one, feature_level=FEATURE_LEVEL))
        for one in (b"\x01", b"")
    ] == [None, None]
    assert guard.origin == b"\x01"
    guard.peer_connected("n2")
    assert (
        guard.origin,
        guard.check_peer("n2", Hello(origin=bytes(32), feature_level=FEATURE_LEVEL)),
    ) == (b"", None)


@pytest.mark.parametrize("committed", [False, True])
def test_a_configuration_from_the_log_applies_until_the_state_reaches_its_entry(committed):
    guard = guard_on(MemoryDisk())
    guard.set_roster_from_log(INITIAL, 9)
    assert guard.update_roster(State(), lambda: INITIAL) is False
    assert guard.roster == Roster()
    guard.set_roster_from_log(REPLACED, 5)
    assert guard.update_roster(State(applied=4), lambda: INITIAL) is False
    for incarnation in (b"a", b"b"):
        assert (
            guard.check_peer("n2", Hello(incarnation=incarnation, feature_level=FEATURE_LEVEL))
            is None
        )
    state = State(applied=5, roster=REPLACED if committed else Roster())
    assert [guard.update_roster(state, lambda: INITIAL) for _ in range(2)] == [not committed, False]
    assert guard.roster == (REPLACED if committed else INITIAL)
    assert guard.check_peer("n2", Hello(incarnation=b"b", feature_level=FEATURE_LEVEL)) is None
    assert guard.check_peer(
        "n2", Hello(incarnation=b"a", epoch=guard.roster.epoch, feature_level=FEATURE_LEVEL)
    )


def test_a_peer_needs_the_level_of_the_state():
    guard, later = guard_on(MemoryDisk()), FEATURE_LEVEL + 1
    guard.update_roster(State(feature_level=later), Roster)
    assert f"level {later}" in guard.check_peer("n2", Hello(feature_level=FEATURE_LEVEL))
    assert guard.check_peer("n2", Hello(feature_level=later)) is None
