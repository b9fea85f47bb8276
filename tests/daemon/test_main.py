"""The process itself, as systemd sees it."""

import asyncio
import os
import signal
import socket
import subprocess
import sys
import threading
import time
from pathlib import Path

import pytest

from coord.daemon.local import LocalCluster

pytestmark = pytest.mark.slow

TIMEOUT_S = 60


WITHOUT_THREADS = """
import sys, threading
from coord.daemon.main import main

refuse = sys.argv.pop(1)
start = "_start_joinable_thread" if sys.version_info >= (3, 13) else "_start_new_thread"
assert hasattr(threading, start)

def fail_to_start(*arguments, **options):
    if refuse == "with_error":
        raise RuntimeError("can't start new thread")
    return 1  # The thread was created, but had no memory to start running.

def fail_once_leading(record):
    if "this node leads" in record.getMessage():
        setattr(threading, start, fail_to_start)
    return True

if refuse == "later":
    from coord.system.logqueue import stderr
    stderr.addFilter(fail_once_leading)
else:
    setattr(threading, start, fail_to_start)
main(prog_name="coordd")
"""
"""Runs a node on which starting a thread fails, either from the start or once it is the leader."""


@pytest.mark.parametrize("refused", ["with_error", "silently"])
def test_a_node_that_cannot_start_threads_exits_with_an_error(tmp_path: Path, refused: str) -> None:
    cluster = LocalCluster(tmp_path, nodes=1)
    command = (sys.executable, "-c", WITHOUT_THREADS, refused)
    ended = subprocess.run(
        [*command, "--config", cluster.config, "--node", "n1"],
        capture_output=True,
        text=True,
        timeout=TIMEOUT_S,
    )
    assert ended.returncode == 1
    assert "can start no more threads" in ended.stderr
    assert "Traceback" not in ended.stderr
    asyncio.run(cluster.close())


def test_a_running_node_needs_no_new_thread_to_work_or_stop(tmp_path: Path) -> None:
    cluster = LocalCluster(tmp_path, nodes=1)
    command = (sys.executable, "-c", WITHOUT_THREADS, "later")
    with subprocess.Popen(
        [*command, "--config", cluster.config, "--node", "n1"], stderr=subprocess.PIPE, text=True
    ) as node:
        assert node.stderr is not None
        deadline = threading.Timer(TIMEOUT_S, node.kill)
        deadline.start()
        for line in node.stderr:
            if "this node leads" in line:
                node.send_signal(signal.SIGTERM)
        deadline.cancel()
        assert node.wait() == 0
    asyncio.run(cluster.close())


def test_a_long_election_timeout_lengthens_systemds_watchdog(tmp_path: Path) -> None:
    timing = '[timing]\nlease_default = "20s"\nelection_max = "3s"\n'
    cluster = LocalCluster(tmp_path, nodes=1, settings=timing)
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(str(tmp_path / "notify"))
        systemd.settimeout(TIMEOUT_S)
        environment = {"NOTIFY_SOCKET": str(tmp_path / "notify"), "WATCHDOG_USEC": "10000000"}
        with subprocess.Popen(
            [sys.executable, "-m", "coord.daemon.main", "--config", cluster.config, "--node", "n1"],
            env=os.environ | environment,
        ) as node:
            try:
                messages = list(iter(lambda: systemd.recv(200), b"WATCHDOG=1"))
            finally:
                node.kill()
    asyncio.run(cluster.close())
    assert b"WATCHDOG_USEC=30000000" in messages


def test_a_node_sends_ready_watchdog_and_stopping_to_systemd(
    tmp_path: Path,
) -> None:
    cluster = LocalCluster(tmp_path, nodes=1)
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(str(tmp_path / "notify"))
        systemd.settimeout(TIMEOUT_S)
        environment = {"NOTIFY_SOCKET": str(tmp_path / "notify"), "WATCHDOG_USEC": "200000"}
        command = (sys.executable, "-m", "coord.daemon.main")
        with subprocess.Popen(
            [*command, "--config", cluster.config, "--node", "n1"],
            env=os.environ | environment,
            stderr=subprocess.DEVNULL,
        ) as node:
            assert systemd.recv(200) == b"READY=1\nSTATUS=node n1 of cluster local"
            for expected in (b"STATUS=node n1 of cluster local: leader", *[b"WATCHDOG=1"] * 2):
                deadline = time.monotonic() + TIMEOUT_S
                while systemd.recv(200) != expected:
                    assert time.monotonic() < deadline
            node.send_signal(signal.SIGTERM)
            while systemd.recv(200) != b"STOPPING=1":
                pass
            assert node.wait(TIMEOUT_S) == 0
    asyncio.run(cluster.close())
