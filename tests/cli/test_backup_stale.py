"""`coordctl backup save --stale`: which node's state is saved, and what the operator is told."""

import errno
import json
import os
from hashlib import sha256
from pathlib import Path

import pytest

from coord.api.v1 import admin_pb2
from coord.core.state import Settings, State
from coord.errors import PermissionDenied, Unavailable
from coord.wire.states import encode_state

FILE = Path("one.backup")
NO_MAJORITY = Unavailable(
    "node 'n2' got no majority of the cluster in time; nothing was changed: try another node"
)


def reply(name, index, raft_term=None, cluster_id="shop-1"):
    """Without `raft_term`: the reply of a node that a majority has confirmed."""
    stored = encode_state(State(settings=Settings(cluster_id=cluster_id), applied=index))
    stale = {"cluster_id": cluster_id, "last_index": index, "last_raft_term": raft_term}
    return admin_pb2.BackupResponse(
        header={"node": name, "cluster_id": cluster_id, "applied_index": 1 if raft_term else index},
        state=stored,
        sha256=sha256(stored).hexdigest(),
        stale=stale if raft_term else None,
    )


@pytest.fixture
def save(coordctl, node, second_node):
    def run(first, second, *options):
        node.responses["Backup"], second_node.responses["Backup"] = first, second
        endpoints = f"{node.endpoint},{second_node.endpoint}"
        return coordctl("backup", "save", str(FILE), "-e", endpoints, *options)

    return run


def header():
    return json.loads(FILE.read_bytes().partition(b"\n")[0])


@pytest.mark.parametrize(
    ("first", "second", "source"),
    [((10, 2), (11, 2), "node n2"), ((11, 2), (10, 2), "node n1"), ((99, 2), (10, 3), "node n2")],
)
def test_the_most_advanced_log_is_saved(save, first, second, source):
    assert save(reply("n1", *first), reply("n2", *second), "--stale").exit_code == 0
    assert header()["source"] == source


def test_save_and_inspect_say_that_it_may_be_stale(save, coordctl):
    assert "may be stale" in save(reply("n1", 5, 1), reply("n2", 4, 1), "--stale").stderr
    assert header()["format"] == "coord backup 1"
    assert "may be stale" in coordctl("backup", "inspect", str(FILE)).stderr
    assert json.loads(coordctl("backup", "inspect", str(FILE), "-o", "json").stdout)["stale"]


def test_a_node_that_could_not_be_compared_is_named(save, second_node):
    warnings = " ".join(save(reply("n1", 5, 1), NO_MAJORITY, "--stale").stderr.split())
    assert f"{second_node.endpoint} was not compared: node 'n2' got no" in warnings


def test_nodes_of_different_clusters_are_not_compared(save):
    result = save(reply("n1", 5, 1), reply("n2", 6, 1, "shop-2"), "--stale")
    assert (result.exit_code, FILE.exists()) == (3, False)
    assert "shop-1, shop-2" in result.stderr


def test_a_missing_permission_is_not_reported_as_an_outage(save):
    denied = PermissionDenied("only an admin may take a backup")
    assert save(denied, denied, "--stale").exit_code == 3


def test_without_a_majority_both_options_are_named(save):
    result = save(NO_MAJORITY, NO_MAJORITY, "--timeout", "200ms")
    assert result.exit_code == 4
    assert "--stale" in result.stderr
    assert "--data-dir" in result.stderr


@pytest.mark.parametrize(
    ("existing", "replaced"),
    [
        (reply("n1", 9), True),
        (reply("n1", 11), False),
        (reply("n1", 11, 1), True),
        (reply("n1", 9, 3), False),
        (reply("n1", 1, cluster_id="shop-2"), False),
    ],
)
def test_a_stale_backup_does_not_replace_a_more_recent_one(save, existing, replaced):
    save(existing, existing, "--stale")
    before = FILE.read_bytes()
    result = save(reply("n1", 10, 2), reply("n2", 10, 2), "--stale", "--force")
    assert (result.exit_code, FILE.read_bytes() != before) == (0 if replaced else 3, replaced)


def test_a_full_disk_leaves_only_the_earlier_backup(save, monkeypatch):
    def full(*_):
        raise OSError(errno.ENOSPC, "No space left on device")

    save(reply("n1", 1), reply("n2", 1))
    monkeypatch.setattr(os, "fsync", full)
    assert "No space left" in save(reply("n1", 2), reply("n2", 2), "--force").stderr
    assert (header()["applied_index"], [*Path().iterdir()]) == (1, [FILE])


def test_a_deposed_leaders_longer_log_does_not_replace_a_confirmed_backup(save):
    confirmed, deposed = reply("n1", 10), reply("n2", 99, 2)
    confirmed.header.raft_term = 3
    assert save(confirmed, confirmed).exit_code == 0
    assert save(deposed, deposed, "--stale", "--force").exit_code == 3
    assert header()["applied_index"] == 10
