"""The process itself, as systemd sees it."""

import asyncio
import os
import signal
import socket
import subprocess
import sys
import threading
from pathlib import Path

import pytest

from coord.daemon.local import LocalCluster

TIMEOUT_S = 60


WITHOUT_THREADS = """
import sys, threading
from coord.daemon.main import main

refuse, start = sys.argv.pop(1), threading._start_new_thread

def no_room(*arguments):
    if refuse == "told":
        raise RuntimeError("can't start new thread")
    return 1  # The thread was made, and found no memory to begin.

def gate(record):
    if "this node leads" in record.getMessage():
        threading._start_new_thread = no_room
    return True

if refuse == "later":
    from coord.logqueue import stderr
    stderr.addFilter(gate)
else:
    threading._start_new_thread = no_room
main(prog_name="coordd")
"""
"""A node on a machine that has no room for threads: from the start, or once it leads."""


@pytest.mark.parametrize("refused", ["told", "silently"])
def test_a_node_that_cannot_start_threads_exits_with_an_error(tmp_path: Path, refused: str) -> None:
    places = LocalCluster(tmp_path, nodes=1)
    soon = "import coord.system; coord.system.THREAD_START_TIMEOUT_S = 1\n"
    command = (sys.executable, "-c", soon + WITHOUT_THREADS, refused)
    ended = subprocess.run(
        [*command, "--config", places.config, "--node", "n1"],
        capture_output=True,
        text=True,
        timeout=TIMEOUT_S,
    )
    assert ended.returncode == 1
    assert "can start no more threads" in ended.stderr
    assert "Traceback" not in ended.stderr
    asyncio.run(places.close())


def test_a_running_node_needs_no_new_thread_to_work_or_stop(tmp_path: Path) -> None:
    places = LocalCluster(tmp_path, nodes=1)
    command = (sys.executable, "-c", WITHOUT_THREADS, "later")
    with subprocess.Popen(
        [*command, "--config", places.config, "--node", "n1"], stderr=subprocess.PIPE, text=True
    ) as node:
        assert node.stderr is not None
        giving_up = threading.Timer(TIMEOUT_S, node.kill)
        giving_up.start()
        for line in node.stderr:
            if "this node leads" in line:
                node.send_signal(signal.SIGTERM)
        giving_up.cancel()
        assert node.wait() == 0
    asyncio.run(places.close())


def test_a_node_sends_ready_watchdog_and_stopping_to_systemd(
    tmp_path: Path,
) -> None:
    places = LocalCluster(tmp_path, nodes=1)
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(str(tmp_path / "notify"))
        systemd.settimeout(TIMEOUT_S)
        told = {"NOTIFY_SOCKET": str(tmp_path / "notify"), "WATCHDOG_USEC": "200000"}
        command = (sys.executable, "-m", "coord.daemon.main")
        with subprocess.Popen(
            [*command, "--config", places.config, "--node", "n1"],
            env=os.environ | told,
            stderr=subprocess.DEVNULL,
        ) as node:
            assert systemd.recv(200) == b"READY=1\nSTATUS=node n1 of cluster local"
            assert systemd.recv(200) == b"WATCHDOG=1"
            assert systemd.recv(200) == b"WATCHDOG=1"
            node.send_signal(signal.SIGTERM)
            while systemd.recv(200) != b"STOPPING=1":
                pass
            assert node.wait(TIMEOUT_S) == 0
    asyncio.run(places.close())
