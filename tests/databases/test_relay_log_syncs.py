"""A MariaDB standby syncs its relay log after each event, and a commit waits for all of them."""

import pytest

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
