"""`scripts/bench callers` counts what it claims to."""

import json
import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

from tools.bench.routed.callers import (
    Fault,
    Request,
    count_sessions,
    longest_outage_ms,
    send,
    summarize,
)
from tools.bench.routed.connections import TABLE, PostgresConnection
from tools.harness.databases import Cluster, wait_for

pytestmark = pytest.mark.slow


def test_failures_waits_and_executions_are_told_apart():
    requests = [
        Request(1, due_s=0.0, sent_s=0.0, done_s=0.1, error=""),
        Request(2, due_s=0.9, sent_s=0.9, done_s=9.0, error="reset"),
        Request(3, due_s=1.0, sent_s=1.5, done_s=3.0, error="refused"),
        Request(4, due_s=4.0, sent_s=4.0, done_s=4.1, error=""),
    ]
    faults, executed = [Fault(1.0, 1.1)], [1, 1, 2, 99, 99]
    assert summarize(requests, faults, executed, planned=False) == {
        "events": 1,
        "requests": 4,
        "failed": 2,
        "in_flight": 1,
        "failed_not_in_flight": 1,
        "longest_ms": 2000,
        "executed_twice": 1,
        "lost": 1,
        "errors": ["refused", "reset"],
    }
    assert summarize(requests, faults, executed, planned=True)["longest_ms"] == 8100
    assert longest_outage_ms(requests, faults) == 3100


@pytest.mark.needs("postgres")
def test_a_closed_idle_session_is_not_counted_as_a_cut_transaction():
    with ThreadPoolExecutor() as threads, Cluster("postgres", lease="30s") as cluster:
        server = cluster.a
        cluster.bootstrap(server)
        server.sql(*TABLE)
        url = f"postgresql://coord:{cluster.password}@{server.address}/postgres?application_name=c"
        close = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name='c'"

        def call(connection=None):
            return send(lambda: PostgresConnection.open(url), connection, 0, 0)

        served, kept = call()
        wait_for(lambda: not server.sql(close))
        idle, _ = call(kept)
        with server.connect(autocommit=False) as blocker:
            blocker.execute("LOCK requests")
            blocked = threads.submit(call)
            wait_for(lambda: server.sql(f"{close} AND wait_event_type = 'Lock'"))
            cut, _ = blocked.result()
        server.crash()
        refused, _ = call()
    assert count_sessions([served, refused, *[idle] * 3, *[cut] * 2]) == {
        "failed_to_connect": 1,
        "closed_sessions": 5,
        "closed_idle": 3,
        "cut_transactions": 2,
    }


@pytest.mark.needs("haproxy", "ip", "namespaces", "tun")
def test_a_lost_host_fails_only_requests_in_flight():
    command = ("-m", "tools.bench", "callers", "--json", "--only=http,host_loss", "--rounds=1")
    as_root = ("unshare", "--user", "--map-root-user") if os.geteuid() else ()
    done = subprocess.run(
        [*as_root, sys.executable, *command], capture_output=True, text=True, timeout=180
    )
    assert done.returncode == 0, done.stderr
    result = json.loads(done.stdout)["http"]["host_loss"]
    assert result["requests"] > 400
    assert result["failed_not_in_flight"] == result["executed_twice"] == result["lost"] == 0
