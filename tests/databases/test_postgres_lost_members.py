"""A lost member holds up neither a copy of its data nor VACUUM on the primary."""

import os
import signal
import time
from contextlib import suppress
from pathlib import Path

import pytest

from coord.agent.databases.sessions.client_sockets import ClientSocket
from tools.harness.databases import wait_for

pytestmark = [pytest.mark.slow, pytest.mark.databases(matrix=["postgres"])]

COPYING = "SELECT pid FROM pg_stat_replication WHERE state = 'backup'"
SLOT = """
SELECT xmin::text, catalog_xmin::text, restart_lsn FROM pg_replication_slots
WHERE slot_name LIKE 'coord_db_{}%'"""


def copies(host):
    """The processes of this host's pg_basebackup."""
    found = []
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            program, *arguments = (process / "cmdline").read_text().split("\0")
            if program.endswith("pg_basebackup") and str(host.home) in " ".join(arguments):
                found.append(int(process.name))
    return found


def hear_nothing(pid):
    """For this process, the hosts of its open connections are lost."""
    for link in Path(f"/proc/{pid}/fd").iterdir():
        if (name := os.readlink(link)).startswith("socket:"):
            with suppress(OSError):
                ClientSocket(pid, int(link.name), int(name[8:-1])).drop_input(on=True)


@pytest.mark.parametrize("copier", ["agent", "clone_command"])
def test_a_clone_waits_for_a_slow_source_but_not_for_a_lost_one(cluster, copier):
    a, b = cluster.a, cluster.b
    cluster.bootstrap(a)
    if copier == "clone_command":
        login = "-h {host} -p {port} -U {user}"
        b.settings[copier] = f"{cluster.bin}/pg_basebackup -c fast -X fetch -D {{target}} {login}"
    checkpointer = a.value("SELECT pid FROM pg_stat_activity WHERE backend_type = 'checkpointer'")
    os.kill(checkpointer, signal.SIGSTOP)  # The copy waits for its checkpoint.
    b.start()
    wait_for(lambda: a.value(COPYING))
    (copy,) = copies(b)
    time.sleep(25)
    assert copies(b) == [copy]
    hear_nothing(copy)
    wait_for(lambda: copy not in copies(b), "the copy ends", timeout=30)
    os.kill(checkpointer, signal.SIGCONT)
    cluster.wait_for_standby(b, a)


def test_a_lost_standby_keeps_only_its_wal_and_catalog_rows(cluster):
    a, b, c = cluster.hosts
    cluster.options += ["hot_standby_feedback=on", "wal_receiver_status_interval=1s"]
    cluster.options += ["wal_level=logical"]
    cluster.bootstrap(a, b, c)
    has_slot = int(a.value("SHOW server_version_num")) >= 170000
    if has_slot:
        a.sql("SELECT pg_create_logical_replication_slot('cdc', 'test_decoding', failover => true)")
        wait_for(lambda: a.sql(SLOT.format("c"))[0][1])
    a.insert(5)
    wait_for(lambda: a.sql(SLOT.format("c"))[0][0])
    c.crash()
    a.sql("DELETE FROM shop.t")
    ((xmin, *kept),) = a.sql(SLOT.format("c"))
    assert xmin
    assert not cluster.warning("vacuum_held_back")

    def is_emptied():
        return a.sql("VACUUM shop.t", "SELECT pg_relation_size('shop.t')") == [(0,)]

    assert not is_emptied()
    wait_for(is_emptied)
    assert a.sql(SLOT.format("c")) == [(None, *kept)]
    assert a.sql(SLOT.format("b"))[0][0], "a live standby keeps its rows"
    wait_for(lambda: "VACUUM no longer keeps rows" in a.log())
    if has_slot:
        wait_for(lambda: "catalog rows for db-c" in cluster.warning("vacuum_held_back"))
    c.start()
    cluster.wait_for_standby(c, a)
    assert c.log().count("cloning") == 1
    wait_for(lambda: not cluster.warning("vacuum_held_back"))
