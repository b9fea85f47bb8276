"""A process that uses locks stays with its cluster, also when it has no connection."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

import coord.testing
from coord.client.locks.connections import connections
from coord.daemon import local
from coord.errors import Conflict

pytestmark = pytest.mark.slow


def use(cluster, **options):
    with coord.sync.lock("payments", endpoints=cluster.endpoints, **options) as grant:
        assert grant._use._member.request.random_request_id
        return grant.term


def coordctl(*arguments):
    subprocess.run([Path(sys.executable).with_name("coordctl"), *arguments], check=True)


def erase(cluster):
    for node in cluster.nodes:
        cluster.kill(node)
    shutil.rmtree(cluster.folder / "data")


@pytest.mark.parametrize("nodes", [1, pytest.param(3, marks=pytest.mark.extended)])
def test_locks_refuse_a_rebuilt_cluster_and_follow_a_restored_one(tmp_path, nodes):
    with coord.testing.Cluster(nodes=nodes, settings='[timing]\nlease_max = "3s"') as cluster:

        def start():
            for node in cluster.nodes:
                cluster._run(cluster._local.start(node))
            cluster._run(cluster._local.wait_for_groups(["payments"]))

        config, backup = cluster.folder / "cluster.toml", tmp_path / "backup"
        coordctl("--config", config, "backup", "save", backup)
        first = use(cluster)
        connections.before_fork()
        erase(cluster)
        start()
        for discover in (True, True, False):
            with pytest.raises(Conflict, match="does not belong"):
                use(cluster, discover=discover)
        erase(cluster)
        lines = [line for line in config.read_text().splitlines() if not line.startswith("id ")]
        config.write_text("\n".join(lines).replace("[cluster]", '[cluster]\nid = "new"'))
        coordctl("backup", "restore", backup, "--config", config, "--yes")
        start()
        second = use(cluster)
        connections.before_fork()
        assert first < second < use(cluster)


def test_test_clusters_may_follow_each_other_on_the_same_ports(monkeypatch):
    reservation, port = local._reserve_ports()
    monkeypatch.setattr(local, "_reserve_ports", lambda: (reservation.dup(), port))
    with reservation:
        for _ in range(2):
            with coord.testing.Cluster(nodes=1) as cluster:
                assert use(cluster) == 1
