"""A MariaDB standby that has crashed applies its relay log, which may hold acknowledged commits."""

import pytest

from tools.harness.databases import wait_for

pytestmark = [pytest.mark.slow, pytest.mark.databases("mariadb")]

ROWS = 50


@pytest.mark.parametrize(
    ("sync_relay_log", "options", "mode"),
    [
        (False, [], "optimistic"),
        pytest.param(
            True,
            ["slave-parallel-threads=4", "slave-parallel-mode=conservative"],
            "conservative",
            marks=pytest.mark.matrix,
        ),
    ],
    ids=["unsynced", "configured"],
)
def test_a_standby_with_parallel_appliers_replays_after_a_crash(
    make_cluster, sync_relay_log, options, mode
):
    cluster = make_cluster(synchronous="strict", lease="20s")
    cluster.settings["sync_relay_log"] = sync_relay_log
    cluster.options += options
    a, b, _ = cluster.hosts
    cluster.bootstrap(a, b)
    with b.connect() as reader:
        reader.query("LOCK TABLES shop.t READ")
        a.insert(ROWS)
        b.crash()
    b.start()
    wait_for(lambda: "got signal" in b.log() or (b.replicating() and b.count() == ROWS))
    assert "got signal" not in b.log()
    assert "applying the relay log up to" in b.log()
    assert b.value("SELECT @@slave_parallel_mode") == mode
    assert b.value("SELECT @@slave_parallel_threads") > 1
