"""A node's view of its peers follows the replicated cluster configuration."""

from pathlib import Path
from typing import Any

import pytest

from coord.config import load
from coord.config.schema import nodes_digest
from coord.core.ids import LogIndex, NodeName
from coord.core.levels import FEATURE_LEVEL
from coord.core.nodes import Node
from coord.core.state import State
from coord.daemon.join_guard import JoinGuard
from coord.daemon.peers import PeerAddresses, Peers
from coord.errors import ConfigError
from coord.server.rpc.auth import Authorizer
from coord.store.v1 import peer_pb2
from coord.system import SystemClock
from tools.sim.env.disk import MemoryDisk

CONFIG = load(Path(__file__).parents[2] / "cluster.toml")
N1, N2, N3 = (node.name for node in CONFIG.nodes)
N4 = NodeName("n4")


class Links:
    def update_peers(self, addresses: Any, removed: Any) -> None:
        self.addresses, self.removed = addresses, removed


def make_peers(**options: bool) -> Peers:
    guard = JoinGuard(MemoryDisk(), [N2, N3], first_start=True, **options)
    found = Peers(CONFIG, N1, guard, Authorizer(SystemClock(), insecure=True), b"one")
    found.links = Links()  # type: ignore[assignment]
    return found


def test_the_initial_nodes_come_from_the_configuration_file() -> None:
    peers = make_peers()
    assert [node.name for node in peers.initial_roster().nodes] == [N1, N2, N3]
    assert peers.initial_roster().nodes[0].incarnation == b"one"
    assert peers.hello.nodes_digest == nodes_digest([N1, N2, N3])


def test_a_joining_node_has_no_initial_nodes_and_no_nodes_digest() -> None:
    peers = make_peers(joins=True)
    assert peers.initial_roster().nodes == ()
    assert peers.hello.nodes_digest == b""


def test_the_nodes_digest_is_dropped_after_the_first_membership_change() -> None:
    peers, state = make_peers(), State()
    state.roster = peers.initial_roster().with_node(Node(name=N4, peer="h4:1"))
    peers.update_roster(state)
    assert (peers.hello.epoch, peers.hello.nodes_digest) == (1, b"")
    assert peers.links.addresses[N4] == "h4:1"  # type: ignore[attr-defined]


def test_after_a_full_restart_peers_are_checked_against_the_roster_in_the_log() -> None:
    """The state reaches the newest roster only once there is a leader. With the older roster, nodes
    would refuse a replaced peer and might never elect one."""
    peers, state = make_peers(), State()
    old, new = (
        peer_pb2.Hello(incarnation=b"old", feature_level=FEATURE_LEVEL),
        peer_pb2.Hello(incarnation=b"new", feature_level=FEATURE_LEVEL),
    )
    assert peers.check_peer(N2, old) is None
    assert peers.check_peer(N2, new) is not None
    replaced = peers.initial_roster().with_node(Node(name=N2, peer="h9:1"))
    peers.set_roster_from_log(replaced.with_voter(N2, b"new"), LogIndex(7))
    peers.update_roster(state)
    assert peers.check_peer(N2, new) is None
    assert peers.check_peer(N2, old) is not None
    assert peers.links.addresses[N2]  # type: ignore[attr-defined]


def test_an_uncommitted_roster_is_dropped_once_the_state_passes_its_index() -> None:
    peers, state = make_peers(), State()
    peers.set_roster_from_log(peers.initial_roster().without_node(N2), LogIndex(7))
    assert N2 not in peers.links.addresses  # type: ignore[attr-defined]
    assert peers.links.removed == ()  # type: ignore[attr-defined]
    state.applied = LogIndex(7)
    peers.update_roster(state)
    assert N2 in peers.links.addresses  # type: ignore[attr-defined]


def test_both_addresses_are_tried_if_roster_and_file_differ() -> None:
    roster = make_peers().initial_roster()
    found = PeerAddresses(roster, {N2: "elsewhere:1"})
    assert {found[N2] for _ in range(4)} == {"elsewhere:1", CONFIG.node(N2).peer}


def test_a_node_below_the_feature_level_fails_with_an_error() -> None:
    peers, state = make_peers(), State()
    new = peers.initial_roster().with_node(Node(name=N4))
    state.roster = type(new)(epoch=1, level=FEATURE_LEVEL + 1, nodes=new.nodes)
    with pytest.raises(ConfigError, match="upgrade this node"):
        peers.update_roster(state)


def test_the_initial_nodes_include_an_incarnation_learned_after_they_were_read() -> None:
    peers = make_peers()
    assert peers.initial_roster().nodes[1].incarnation == b""
    hello = peer_pb2.Hello(incarnation=b"two", feature_level=FEATURE_LEVEL)
    assert peers.check_peer(N2, hello) is None
    assert peers.initial_roster().nodes[1].incarnation == b"two"
