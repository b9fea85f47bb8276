"""Notifications to systemd."""

import os
import socket
from pathlib import Path

import pytest

from coord.system import ServiceManager


def test_systemd_receives_notifications(tmp_path: Path) -> None:
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(str(tmp_path / "notify"))
        systemd.settimeout(20)
        environment = {"NOTIFY_SOCKET": str(tmp_path / "notify"), "WATCHDOG_USEC": "10000000"}
        manager = ServiceManager(environment)
        manager.notify(READY="1", STATUS="well")
        assert systemd.recv(100) == b"READY=1\nSTATUS=well"
        assert manager.watchdog_s == 5


def test_without_systemd_notifications_are_ignored(tmp_path: Path) -> None:
    manager = ServiceManager({})
    manager.notify(READY="1")
    assert manager.watchdog_s is None
    ServiceManager({"NOTIFY_SOCKET": str(tmp_path / "gone")}).notify(READY="1")


@pytest.mark.parametrize("abstract", [False, True])
def test_a_status_stays_one_field_on_either_kind_of_socket(tmp_path, abstract):
    path = f"{tmp_path}/a@b"
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind("\0" * abstract + path)
        systemd.settimeout(20)
        ServiceManager({"NOTIFY_SOCKET": "@" * abstract + path}).notify(STATUS="a\nREADY=1")
        assert systemd.recv(100) == b"STATUS=a READY=1"


@pytest.mark.parametrize(
    ("timeout_us", "other", "expected"), [(2_000_000, 0, 1), (2_000_000, 1, None), (0, 0, None)]
)
def test_only_the_watched_process_pings(timeout_us, other, expected):
    environment = {"WATCHDOG_USEC": str(timeout_us), "WATCHDOG_PID": str(os.getpid() + other)}
    assert ServiceManager(environment).watchdog_s == expected
