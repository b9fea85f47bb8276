"""A standby that replays a WAL switch skips to the next segment, which can be ahead of its primary.

Every base backup and every archive_timeout causes such a switch.
"""

import os
import signal
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from tools.harness.databases import wait_for

pytestmark = [pytest.mark.slow, pytest.mark.databases(matrix=["postgres"])]

HAS_SKIPPED = "SELECT pg_last_wal_replay_lsn() > pg_last_wal_receive_lsn()"


def test_a_standby_is_left_alone_while_its_primary_fills_a_segment(make_cluster):
    cluster = make_cluster(synchronous="off", lease="20s")
    a, b, _ = cluster.hosts
    # The WAL writer then flushes the switch's record long before the rest of the segment.
    a.options += ["wal_buffers=32kB", "wal_writer_delay=1ms", "wal_writer_flush_after=0"]
    cluster.bootstrap(a, b)
    started = b.value("SELECT pg_postmaster_start_time()")

    with a.connect() as session, ThreadPoolExecutor() as pool:
        backend = session.info.backend_pid

        def stop_within_a_switch():
            os.kill(backend, signal.SIGCONT)
            session.execute("INSERT INTO shop.t VALUES (1)")
            switch = pool.submit(session.execute, "SELECT pg_switch_wal()")
            while not switch.done():
                os.kill(backend, signal.SIGCONT)
                time.sleep(0.0005)
                os.kill(backend, signal.SIGSTOP)
                if b.value(HAS_SKIPPED):
                    time.sleep(0.5)  # Or it may only be receiving the rest of the segment.
                    return "cannot follow" in b.log() or b.value(HAS_SKIPPED)
            return False

        try:
            wait_for(stop_within_a_switch)
            time.sleep(4)  # For several comparisons, which leave no trace if they find nothing.
            assert "cannot follow" not in b.log()
        finally:
            os.kill(backend, signal.SIGCONT)
    a.insert()
    cluster.wait_for_standby(b, a)
    assert b.value("SELECT pg_postmaster_start_time()") == started
