"""Notifications to systemd."""

import socket
from pathlib import Path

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
