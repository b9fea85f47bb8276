"""What a test's servers leave on the host would make later tests fail."""

from pathlib import Path

import pytest

from tools.harness.databases import Cluster

pytestmark = [pytest.mark.slow, pytest.mark.databases("postgres")]


def segment_of(host):
    return host.value("SELECT pg_read_file('postmaster.pid')").splitlines()[6].split()[1]


def segments():
    return {line.split()[1] for line in Path("/proc/sysvipc/shm").read_text().splitlines()}


def test_a_cluster_removes_its_own_shared_memory_and_no_other(primary):
    with Cluster("postgres", lease="20s") as cluster:
        cluster.bootstrap(cluster.a)
        segment = segment_of(cluster.a)
        assert segment in segments()
    assert segment not in segments()
    assert segment_of(primary) in segments()
