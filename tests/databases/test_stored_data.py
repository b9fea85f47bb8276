"""What the nodes and agents of each release have stored opens after a full stop."""

import json

import pytest

from coord.agent import known_nodes
from coord.agent.witness import pending, registry
from coord.client.transport.directory import NodeDirectory
from coord.core.levels import FAILSAFE_LEVEL
from tests.support.releases.recordings import PREVIOUS, RELEASES
from tools.harness.databases import wait_for
from tools.harness.servers import GROUP

pytestmark = [pytest.mark.slow, pytest.mark.databases("postgres", "mariadb", matrix=["mysql"])]

FIRST = RELEASES[0]


def agents_first(cluster, hosts):
    for host in hosts:
        host.stop()
    cluster.stop_coordinator()


def nodes_first(cluster, hosts):
    """The sessions stay open, so the agents keep their exit reports and proofs of a stop."""
    cluster.stop_coordinator()
    for host in hosts:
        host.stop()


def crash(cluster, hosts):
    """The state directories keep the registrations and the failsafe promises."""
    cluster.crash(*hosts)
    cluster.stop_coordinator()


REGULAR = {(FIRST, agents_first), (PREVIOUS, nodes_first)}
CASES = [
    pytest.param(
        release,
        stop,
        id=f"{release.commit}-{stop.__name__}",
        marks=() if (release, stop) in REGULAR else pytest.mark.matrix,
    )
    for release in RELEASES
    for stop in (agents_first, nodes_first, crash)
]


def check_state_directory(host, release):
    """The agent would start without a file that it cannot read, so its readers are called here."""
    state = host.home / "state"
    assert len(pending.read(state)) == len(list(state.glob("exits/*.json")))
    if release is FIRST:  # It stored no nodes, and its registrations may be another host's.
        assert registry.read(state) == []
        return
    wards = json.loads((state / registry.FILE).read_text())["wards"]
    assert [one.secret for one in registry.read(state)] == [one["secret"] for one in wards]
    nodes = NodeDirectory(host.cluster.endpoints)
    known_nodes.restore(state, nodes)
    assert nodes.cluster_id


@pytest.mark.any_version
@pytest.mark.parametrize(("release", "stop"), CASES)
def test_a_group_starts_with_all_rows_and_without_a_clone(make_cluster, release, stop):
    release.require_working_agent()
    # With this limit, the test times out unless the stored failsafe state is understood.
    failsafe = {"failsafe": "1h"} if release.level >= FAILSAFE_LEVEL else {}
    cluster = make_cluster(node=False, **failsafe)
    hosts = cluster.a, cluster.b
    cluster.env["PYTHONPATH"] = str(release.installed)
    cluster.start_coordinator()
    cluster.bootstrap(*hosts)
    assert cluster.record().HasField("lineage") == (release is not FIRST)
    cluster.a.insert(3)
    cluster.wait_for_standby(cluster.b, cluster.a)
    tables = "base" if cluster.database == "postgres" else "shop"
    inodes = [(host.data / tables).stat().st_ino for host in hosts]
    database = cluster.record().data
    stop(cluster, hosts)
    for host in hosts:
        check_state_directory(host, release)

    del cluster.env["PYTHONPATH"]
    cluster.start_coordinator()
    for host in hosts:
        (cluster.dir / f"{host}.log").rename(cluster.dir / f"{host}-before.log")
        host.start()
    primary = cluster.primary()
    (standby,) = set(hosts) - {primary}
    assert primary.count() == 3
    primary.insert()
    cluster.wait_for_standby(standby, primary)
    for host in hosts:
        wait_for(lambda host=host: not pending.read(host.home / "state"), "the reports are sent")
        assert "is ignored" not in host.log()

    wait_for(lambda: cluster.coordctl("switchover", GROUP, "--to", standby.name).returncode == 0)
    wait_for(standby.writable)
    standby.insert()
    cluster.wait_for_standby(primary, standby)
    assert [host.count() for host in hosts] == [5, 5]
    assert [(host.data / tables).stat().st_ino for host in hosts] == inodes
    assert cluster.record().data == database
