"""Which MariaDB groups replicate by rows, and a standby that cannot apply one."""

import pytest

from tests.support.processes import suspend
from tools.harness.databases import Host, wait_for
from tools.harness.unmanaged import replicate, start_without_agent

pytestmark = [pytest.mark.slow, pytest.mark.databases(matrix=["mariadb"])]

FORMAT = "SELECT @@GLOBAL.binlog_format"


@pytest.mark.parametrize(("options", "expected"), [([], "ROW"), (["binlog-format=MIXED"], "MIXED")])
def test_an_adopted_replica_gets_the_format_of_its_group(cluster, options, expected):
    a, b = cluster.a, cluster.b
    start_without_agent(a, "server_id=11", "log_bin=a-bin")
    start_without_agent(b, "server_id=12", "log_bin=b-bin")
    replicate(b, a)
    a.create_table()
    wait_for(lambda: b.count() == 0)
    for host in (b, a):
        (host.data / "coord.database").write_text("shop")
        host.stop()
    a.options = options
    cluster.bootstrap(a, b)
    wait_for(lambda: a.value(FORMAT) == b.value(FORMAT) == expected)
    b.stop()
    b.start()
    assert wait_for(lambda: b.value(FORMAT)) == expected


@pytest.mark.parametrize("is_only_holder", [True, False])
def test_a_standby_that_cannot_apply_a_row_still_holds_it(make_cluster, is_only_holder):
    cluster = make_cluster(synchronous="strict", lease="10s", max_failovers=0)
    a, b, c = cluster.hosts
    cluster.bootstrap(a, b, c)
    a.insert()
    wait_for(lambda: b.count() == c.count() == 1)
    b.sql("SET sql_log_bin = 0", "DELETE FROM shop.t")
    agent = a.status()["agent"]
    if is_only_holder:
        c.sql("STOP REPLICA IO_THREAD")
    suspend(agent)  # The lineage must not learn of the commit.
    a.sql("DELETE FROM shop.t")
    wait_for(lambda: is_only_holder or c.count() == 0)
    wait_for(lambda: "Can't find record" in b.log())
    cluster.crash(a, b)
    b.start()
    wait_for(lambda: "Can't find record" in b.status().get("trouble", ""))
    if is_only_holder:
        wait_for(lambda: f"{b.name} has 0-" in c.log())
        wait_for(lambda: "cannot replicate from" in c.status().get("trouble", ""))
        assert not any(map(Host.writable, (b, c)))
    else:
        assert cluster.primary() is c
        assert c.count() == 0
