"""MariaDB's commits per second, compared with semi-synchronous replication that is set up by hand.

Each group has a primary and two standbys, with their data in memory, and each sync is delayed. Both
sync the binary log and InnoDB's log for every commit. coord runs with sync_relay_log = false, and
the other group with the server's default, which is the same. Both have parallel appliers, and catch
up before the next round. The ratio is the median over the rounds.
"""

import time
from concurrent.futures import ThreadPoolExecutor
from statistics import median

from coord.agent.databases.mysql.config.configuration import APPLIERS
from tools.bench.node_faults import build_slow_syncs
from tools.bench.report import print_progress
from tools.harness.databases import Cluster, Host, wait_for
from tools.harness.unmanaged import replicate, start_without_agent

CLIENTS = 16
ROUND_S = 3
SYNC_MS = (1, 5)
BY_HAND = (
    *("log-bin=bin", "log-slave-updates=ON", "binlog-format=ROW", "sync-binlog=1"),
    *("rpl-semi-sync-slave-enabled=ON", "rpl-semi-sync-master-wait-point=AFTER_SYNC"),
    *("rpl-semi-sync-master-timeout=3600000", f"slave-parallel-threads={APPLIERS}"),
)


def set_up_by_hand(cluster: Cluster) -> None:
    for number, host in enumerate(cluster.hosts, 1):
        start_without_agent(host, f"server-id={number}", *BY_HAND)
    cluster.a.sql("SET GLOBAL rpl_semi_sync_master_enabled = ON")
    for standby in (cluster.b, cluster.c):
        replicate(standby, cluster.a)
    clients = "SHOW STATUS LIKE 'Rpl_semi_sync_master_clients'"
    wait_for(lambda: cluster.a.sql(clients)[0][1] == "2", "both standbys acknowledge")
    cluster.a.create_table()


def commit(primary: Host) -> float:
    with primary.connect() as connection:
        count, began_s = 0, time.monotonic()
        while (took_s := time.monotonic() - began_s) < ROUND_S:
            connection.query("INSERT INTO shop.t VALUES (1)")
            count += 1
    return count / took_s


def commits_per_s(cluster: Cluster) -> float:
    with ThreadPoolExecutor(CLIENTS) as threads:
        rate = sum(threads.map(commit, [cluster.a] * CLIENTS))
    rows, ended_s = cluster.a.count(), time.monotonic()
    wait_for(lambda: cluster.b.count() == cluster.c.count() == rows, "the standbys catch up")
    print_progress(f"{rate:.0f} commits/s, applied {time.monotonic() - ended_s:.1f} s later")
    return rate


async def measure(quick: bool, rounds: int = 0) -> dict[str, float]:
    found: dict[str, float] = {}
    rounds = rounds or (1 if quick else 5)
    with (
        Cluster("mariadb", synchronous="strict") as ours,
        Cluster("mariadb", node=False) as theirs,
    ):
        launcher, delay = build_slow_syncs(ours.dir), ours.dir / "sync-ms"
        for host in (*ours.hosts, *theirs.hosts):
            host.prefix = [str(launcher), str(delay), "/usr/bin/env"]
        ours.settings["sync_relay_log"] = False
        ours.bootstrap(*ours.hosts)
        set_up_by_hand(theirs)
        for ms in SYNC_MS:
            delay.write_text(str(ms))
            pairs = [(commits_per_s(ours), commits_per_s(theirs)) for _ in range(rounds)]
            found[f"coord_per_s_at_{ms}_ms"] = round(median(a for a, _ in pairs))
            found[f"by_hand_per_s_at_{ms}_ms"] = round(median(b for _, b in pairs))
            found[f"ratio_at_{ms}_ms"] = round(median(a / b for a, b in pairs), 2)
    return found
