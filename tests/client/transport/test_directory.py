"""Which learned addresses a client uses, and in which order."""

import json

import pytest

from coord.api.v1 import types_pb2
from coord.client.transport.directory import NodeDirectory
from coord.client.transport.endpoints import Endpoints
from tests.support.randomness import FixedRandom


def header(*addresses, epoch=0, cluster="c", node=""):
    """Each node is named after its host."""
    nodes = [types_pb2.NodeAddress(name=api.split(":")[0], api=api) for api in addresses]
    node_list = types_pb2.NodeList(epoch=epoch, nodes=nodes)
    return types_pb2.ResponseHeader(cluster_id=cluster, node=node, node_list=node_list)


def learned(configured, response, **options):
    directory = NodeDirectory([configured], **options)
    directory.update(configured, response)
    for address in directory.untested:
        directory.mark_reachable(address)
    return directory, Endpoints([configured], FixedRandom(), directory)


def test_an_address_is_used_only_after_a_connection_succeeded():
    directory = NodeDirectory(["a:1"])
    endpoints = Endpoints(["a:1"], FixedRandom(), directory)
    directory.update("a:1", header("a:1", "b:1", "c:1"))
    endpoints.mark_leaving("a:1", ["b:1", "c:1"], 0)
    assert list(endpoints) == ["a:1"]
    directory.mark_reachable("c:1")
    assert list(endpoints) == ["a:1", "c:1"]


@pytest.mark.parametrize("address", ["0.0.0.0:1", "[::]:1", "unix:1", "unix:/run/x:1", "b", ""])
def test_unusable_addresses_are_ignored(address):
    assert list(learned("a:1", header("a:1", address))[1]) == ["a:1"]


def test_a_second_address_of_a_configured_node_is_not_used():
    assert list(learned("alias:1", header("a:1", "b:1", node="a"))[1]) == ["alias:1", "b:1"]


def test_a_configured_endpoint_is_retried_after_each_failed_learned_address():
    _, endpoints = learned("proxy:1", header("a:1", "b:1", "c:1"))
    tried = []
    for now in range(0, 6000, 1000):
        tried.append(endpoints.pick(now)[0])
        endpoints.mark_failed(tried[-1], now)
    assert tried == ["proxy:1", "a:1", "proxy:1", "b:1", "proxy:1", "c:1"]


def test_removed_nodes_are_dropped_unless_they_are_configured():
    directory, endpoints = learned("a:1", header("a:1", "b:1", "c:1"))
    directory.update("c:1", header("c:1", epoch=2))
    directory.update("b:1", header("a:1", "b:1", "c:1", epoch=1))
    assert list(endpoints) == ["c:1", "a:1"]
    assert [endpoints.preferred_to_retry("c:1", now) for now in (0, 10**6)] == [None, None]


def test_a_restored_cluster_replaces_the_learned_addresses():
    directory, endpoints = learned("a:1", header("a:1", "b:1", epoch=5))
    restored = header("a:1", "c:1", cluster="restored")
    directory.update("a:1", restored)
    assert (list(endpoints), directory.untested) == (["a:1"], ["c:1"])


def test_without_discovery_lists_and_redirects_add_nothing():
    _, endpoints = learned("proxy:1", header("a:1", "b:1"), enabled=False)
    endpoints.mark_leaving("proxy:1", ["b:1"], 0)
    assert list(endpoints) == ["proxy:1"]


@pytest.mark.parametrize(("configured", "expected"), [("a:1", ("b:1",)), ("other:1", ())])
def test_a_snapshot_applies_only_to_the_same_configuration(configured, expected):
    saved = json.dumps(learned("a:1", header("a:1", "b:1"))[0].snapshot())
    directory = NodeDirectory([configured])
    directory.restore(json.loads(saved))
    assert directory.reachable == expected


def test_loopback_addresses_of_a_remote_cluster_are_ignored():
    response = header("127.0.0.1:2", "localhost:3")
    assert list(learned("proxy:1", response)[1]) == ["proxy:1"]
    assert "127.0.0.1:2" in learned("127.0.0.1:1", response)[1]
