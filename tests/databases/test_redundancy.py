"""`status` shows what would make the next failover of real servers fail or take long."""

import json
import re

import pytest

from tools.harness.databases import wait_for
from tools.harness.servers import GROUP

pytestmark = [pytest.mark.slow, pytest.mark.any_version]


def row(host):
    lines = map(str.split, host.cluster.coordctl("status").stdout.splitlines())
    return next((" ".join(one[2:]) for one in lines if one[:1] == [f"{GROUP}/{host}"]), "")


def is_ok(cluster):
    return json.loads(cluster.status())["groups"][0]["condition"] == "ok"


@pytest.mark.databases(matrix=["postgres", "mariadb", "mysql"])
def test_a_backlog_and_a_stopped_member_are_shown_while_they_last(cluster):
    a, b = cluster.a, cluster.b
    postgres = cluster.database == "postgres"
    if postgres:
        cluster.options.append("max_standby_streaming_delay=-1")
    cluster.bootstrap(a, b)
    current = f"standby streaming sync {'1 0 B' if postgres else '- 0 txn'} 0 ms"
    wait_for(lambda: is_ok(cluster) and row(b) == current)
    assert row(a).startswith("primary serving")

    with b.connect() as reader, reader.cursor() as cursor:
        cursor.execute("BEGIN")
        cursor.execute("SELECT * FROM shop.t")
        a.sql("TRUNCATE shop.t")
        wait_for(lambda: "blocks replay" in cluster.warning("standby_behind"))
        assert not is_ok(cluster)
    wait_for(lambda: is_ok(cluster))

    b.stop()
    wait_for(lambda: b.name in cluster.warning("member_lost"))
    assert row(b) == "- left - - - -"
    b.start()
    wait_for(lambda: is_ok(cluster))


@pytest.mark.databases(matrix=["mariadb", "mysql"])
def test_large_tables_are_named_until_they_have_a_key(cluster):
    a = cluster.a
    cluster.bootstrap(a)
    slow = {
        "it's": "(n int, flag int)",
        "myisam": "(n int, flag int) ENGINE = MyISAM",
        "parts": "(n int, flag int) PARTITION BY HASH (n) PARTITIONS 2",
        "poor_index": "(n int, flag int, KEY (flag))",
    }
    fast = {
        "keyed": "(n int PRIMARY KEY, flag int)",
        "unique": "(n int NOT NULL UNIQUE, flag int)",
        "good_index": "(n int, flag int, KEY (flag, n))",
    }

    def named():
        return set(re.findall(r"shop\.([\w']+)", cluster.warning("table_without_key")))

    a.sql(
        "CREATE TABLE shop.small (n int)",
        f"INSERT INTO shop.small VALUES {', '.join(f'({n})' for n in range(200))}",
        "CREATE VIEW shop.v AS SELECT x.n * 200 + y.n, x.n % 2 FROM shop.small x, shop.small y",
        *(f"CREATE TABLE shop.`{name}` {columns}" for name, columns in (slow | fast).items()),
        "INSERT INTO shop.myisam SELECT * FROM shop.v",
    )
    wait_for(lambda: named() == {"myisam"})  # The others have now been seen empty.
    a.sql(*(f"INSERT INTO shop.`{name}` SELECT * FROM shop.v" for name in fast | slow))
    wait_for(lambda: named() == set(slow))
    a.sql("ALTER TABLE shop.parts ADD PRIMARY KEY (n)")
    wait_for(lambda: named() == set(slow) - {"parts"})
    a.sql("DROP DATABASE shop")
    wait_for(lambda: not named())


@pytest.mark.databases(matrix=["postgres"])
def test_a_stopped_member_does_not_block_a_rolling_restart(cluster):
    cluster.bootstrap(cluster.a, cluster.b, cluster.c)
    cluster.c.stop()
    wait_for(lambda: cluster.c.name in cluster.warning("member_lost"))
    wait_for(lambda: cluster.coordctl("restart", GROUP, "--dry-run").returncode == 0)
    done = cluster.coordctl("restart", GROUP, "--yes")
    assert done.returncode == 0, done.stderr
    assert row(cluster.c) == "- left - - - -"
