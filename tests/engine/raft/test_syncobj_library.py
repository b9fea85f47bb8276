"""Disabled library features: defects D1, D7, D8, D10, D11, D19 and D21 to D23 of
docs/development/raft.md, each with and without its safeguard."""

import os
import pickle
from collections.abc import Sequence
from typing import Any

import pytest
from pysyncobj import syncobj as library
from pysyncobj.node import Node

from coord.core.ids import NodeName
from coord.engine.raft import stepper, syncobj
from coord.engine.raft.replication import Replicator
from coord.engine.raft.stepper import Stepper
from coord.engine.raft.syncobj import SyncObj
from coord.engine.settings import EngineSettings
from coord.engine.storage.journal import Journal
from coord.errors import BrokenInvariant, StorageError
from coord.store.v1 import peer_pb2
from tests.support.engine.cluster import Cluster
from tests.support.engine.safeguards import fails_without, nothing
from tests.support.engine.single_engine import SingleEngine

STOCK = library.SyncObj


def forbidden(*_: Any, **__: Any) -> None:
    raise AssertionError("this must never be called")


def test_only_the_tested_library_is_accepted(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(syncobj, "DIGEST", "another")
    with pytest.raises(BrokenInvariant, match=r"pip install .*pysyncobj==0\.3\.17"):
        SingleEngine()


def ignore_error(self: Any, kind: object, error: object, trace: object) -> None:
    stepper.current.clock = None


@fails_without(permanent_failure=[(stepper._EngineContext, "__exit__", ignore_error)])
def test_d1_after_the_disk_failed_once_the_engine_does_nothing_more() -> None:
    node = SingleEngine(size=1)
    node.step()
    node.engine.propose(b"a")
    node.disk.failing = {"sync"}
    with pytest.raises(StorageError):
        node.step()
    node.disk.failing = set()
    with pytest.raises(BrokenInvariant, match="has stopped"):
        node.engine.step()


def test_d7_the_largest_command_is_reassembled() -> None:
    cluster = Cluster(3)
    command = os.urandom(cluster.settings.max_command_bytes)
    cluster.commit(command)
    cluster.until(lambda: all(one.commands == [command] for one in cluster.members.values()))


@fails_without(stopping=[(stepper._EngineContext, "__exit__", ignore_error)])
def test_d8_a_step_that_failed_halfway_is_never_continued() -> None:
    node = SingleEngine(size=1)
    node.step()
    node.engine.propose(b"a")
    node.disk.free_bytes = forbidden
    with pytest.raises(AssertionError):
        node.step(after_s=2.0)
    del node.disk.free_bytes
    with pytest.raises(BrokenInvariant, match="has stopped"):
        node.step()


def accept_any_sender(self: Stepper, peer: NodeName, message: peer_pb2.Raft) -> None:
    self._inbox.append((peer, message))


@fails_without(members_only=[(Stepper, "receive", accept_any_sender)])
def test_d10_messages_from_unknown_nodes_are_ignored() -> None:
    node = SingleEngine()
    request = peer_pb2.VoteRequest(last_index=9, last_term=4)
    assert not node.deliver("unknown", 5, vote_request=request).outbox
    assert node.engine.status().raft_term == 0


@fails_without(
    own_apply=[
        (SyncObj, "_SyncObj__applyLogEntries", STOCK._SyncObj__applyLogEntries),
        (SyncObj, "_SyncObj__doApplyCommand", STOCK._SyncObj__doApplyCommand),
    ]
)
def test_d10_nothing_is_ever_unpickled() -> None:
    with pytest.MonkeyPatch.context() as patch:
        for name in ("loads", "load", "_loads", "_load", "Unpickler", "_Unpickler"):
            patch.setattr(pickle, name, forbidden)
        exercise()


def exercise() -> None:
    """Commits, snapshots, restarts, and a node that needs a snapshot."""
    cluster = Cluster(3, settings=EngineSettings(tail_kept=2, free_bytes_min=0), snapshot_every=5)
    cluster.commit(b"first")
    late = next(name for name in cluster.members if name != cluster.leader())
    cluster.stop(late)
    for i in range(20):
        cluster.commit(b"%d" % i)
    cluster.start(late)
    cluster.until(lambda: cluster.members[late].applied > 20)
    assert cluster.members[late].installs == 1
    cluster.stop(late, power=True)
    cluster.start(late)
    cluster.until(lambda: cluster.members[late].applied > 20)


class LibrarySerializer(library.Serializer):
    poll = nothing

    def __init__(self) -> None:
        super().__init__("dump", 1 << 16, True, None, None, None)


def settings_with_snapshots(**settings: Any) -> Any:
    return LIBRARY_SETTINGS(**settings, logCompactionMinEntries=2)


LIBRARY_SETTINGS = library.SyncObjConf


@fails_without(
    own_snapshots=[
        (SyncObj, "_SyncObj__tryLogCompaction", STOCK._SyncObj__tryLogCompaction),
        (syncobj, "_Stub", LibrarySerializer),
        (library, "SyncObjConf", settings_with_snapshots),
    ]
)
def test_d11_no_process_is_forked() -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(os, "fork", forbidden)
        exercise()


def let_the_library_forward(self: Replicator, proposals: Sequence[tuple[int, bytes]]) -> None:
    for _, command in proposals:
        self.core._applyCommand(command, None, 0)
    ADVANCE(self, [])


ADVANCE = Replicator.advance


@fails_without(
    own_forwarding=[
        (Replicator, "advance", let_the_library_forward),
        (SyncObj, "_checkCommandsToApply", STOCK._checkCommandsToApply),
    ]
)
def test_d19_a_follower_drops_a_proposal_at_once() -> None:
    node = SingleEngine()
    node.append("n2", 1, (1, 0), 1)
    number = node.engine.propose(b"a")
    assert node.step().dropped == [number]


class Busy:
    """The library's serializer while it writes a snapshot."""

    poll = cancelTransmisstion = nothing  # noqa: N815
    calls = 0

    def getTransmissionData(self, _: Node) -> None:  # noqa: N802
        self.calls += 1
        assert self.calls < 1000, "the leader sends empty messages without end"


def lose_snapshots(self: Replicator, peer: NodeName, message: dict[str, Any]) -> None:
    if "serialized" not in message:
        ON_CORE_MESSAGE(self, peer, message)


ON_CORE_MESSAGE = Replicator.on_core_message


@fails_without(
    own_sending=[
        (SyncObj, "_SyncObj__sendAppendEntries", STOCK._SyncObj__sendAppendEntries),
        (syncobj, "_Stub", Busy),
        (Replicator, "on_core_message", lose_snapshots),
    ]
)
def test_d21_a_leader_never_spins_for_a_node_that_needs_a_snapshot() -> None:
    exercise()


class Salted(str):
    """A name as another run of the program would hash it."""

    __slots__ = ()
    salt = 0

    def __hash__(self) -> int:
        return hash((self.salt, str(self)))


def traffic(salt: int) -> list[tuple[str, str, bytes]]:
    Salted.salt = salt
    cluster = Cluster(5, seed="same", name=Salted)
    cluster.commit(b"a", b"b")
    return [(str(a), str(b), message.SerializeToString()) for a, b, message in cluster.sent]


@fails_without(stable_hash=[(syncobj._Peer, "__hash__", Node.__hash__)])
def test_d22_two_runs_of_one_seed_are_the_same() -> None:
    assert traffic(1) == traffic(2) == traffic(3) == traffic(4)


@fails_without(own_clock=[(stepper._EngineContext, "__enter__", nothing)])
def test_d23_the_library_sees_no_clock_but_the_engines() -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(syncobj, "_library_clock", forbidden)
        exercise()


def test_the_library_stores_its_log_in_our_journal() -> None:
    """The library's own journal classes are never used."""
    node = SingleEngine()
    assert isinstance(node.engine._replicator.core._SyncObj__raftLog, Journal)
