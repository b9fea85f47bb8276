"""A MariaDB standby syncs its relay log after each event, and a commit waits for all of them."""

import os
from concurrent.futures import ThreadPoolExecutor, wait

import pytest

from tools.bench.node_faults import build_slow_syncs
from tools.harness.databases import wait_for

pytestmark = [pytest.mark.slow, pytest.mark.matrix, pytest.mark.databases("mariadb")]


def test_a_statement_reaches_a_standby_in_four_events(make_cluster):
    cluster = make_cluster(synchronous="strict")
    a, b = cluster.a, cluster.b
    cluster.bootstrap(a, b)
    a.sql("CREATE TABLE shop.big (text TEXT)")
    a.sql("INSERT INTO shop.big SELECT REPEAT('x', 1000) FROM shop.seq_1_to_100")
    events = b.sql(f"SHOW RELAYLOG EVENTS IN '{max(b.data.glob('*relay.0*')).name}'")
    table = next(index for index, event in enumerate(events) if "(shop.big)" in str(event[5]))
    kinds = [event[2] for event in events[table - 1 : table + 3]]
    assert kinds == ["Gtid", "Table_map", "Write_rows_v1", "Xid"]


@pytest.mark.databases("mariadb", "mysql")
@pytest.mark.needs("cc")
@pytest.mark.parametrize("synchronous", ["strict", "on"])
def test_a_large_transaction_takes_no_member_out_of_service(make_cluster, synchronous):
    cluster = make_cluster(synchronous=synchronous)
    a, b, delay = cluster.a, cluster.b, cluster.dir / "sync-ms"
    b.prefix = [str(build_slow_syncs(cluster.dir)), str(delay), "/usr/bin/env"]
    # No thread preempts the receiving one, so SHOW REPLICA STATUS rarely gets its mutex.
    b.prefix += ["taskset", "-c", str(max(os.sched_getaffinity(0))), "chrt", "--batch", "0"]
    cluster.bootstrap(a, b)
    wait_for(lambda: b.name in cluster.promotable() and a.probe("primary") == 200)
    delay.write_text("5")
    warnings = set()
    with ThreadPoolExecutor(1) as pool:
        batch = pool.submit(a.sql, "BEGIN", *["INSERT INTO shop.t VALUES (1)"] * 800, "COMMIT")
        while wait([batch], 0.2).not_done:
            assert (a.probe("primary"), b.probe("standby")) == (200, 200), cluster.status()
            assert b.name in cluster.promotable()
            warnings.add(cluster.warning("large_transaction"))
        batch.result()
    assert any("sync_relay_log" in text for text in warnings)
    wait_for(lambda: not cluster.warning("large_transaction"))
