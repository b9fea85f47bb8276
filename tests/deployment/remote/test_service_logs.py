"""`coordctl service logs` on imitated hosts, each with a real journald and journalctl."""

import json
import os
import queue
import signal
import struct
import subprocess
from contextlib import contextmanager
from pathlib import Path
from threading import Thread

import pytest

from tests.support.directories import BIN, coordctl
from tests.support.ssh_hosts import Hosts
from tools.polling import wait_for

JOURNALD = Path("/lib/systemd/systemd-journald")
pytestmark = [
    pytest.mark.slow,
    pytest.mark.life_cycle,
    pytest.mark.needs("namespaces"),
    pytest.mark.skipif(os.geteuid() != 0 or not JOURNALD.exists(), reason="runs journald as root"),
]

ADDRESSES = ["127.0.0.1", "127.0.0.2", "127.0.0.3"]
AGENT, ROUTER = "coord-agent@web.service", "coord-router@web.service"
BOOT = f"""
set -e
rm -f /usr/local/sbin/journalctl /run/systemd/journal/socket
printf '[Journal]\nStorage=%s\nReadKMsg=no\nAudit=no\n' "$0" >/etc/systemd/journald.conf
[ -s /etc/machine-id ] || tr -d - </proc/sys/kernel/random/uuid >/etc/machine-id
mkdir -p /run/systemd/journal
touch /run/systemd/journal/flushed
cat /proc/sys/kernel/random/uuid >/run/boot_id
mount --bind /run/boot_id /proc/sys/kernel/random/boot_id
setsid --fork {JOURNALD} </dev/null >/dev/null 2>&1
"""
SEND = """
import socket, sys
with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as journal:
    journal.sendto(bytes.fromhex(sys.argv[1]), "/run/systemd/journal/socket")
"""


class Site:
    def __init__(self, directory, hosts):
        self.directory, self.hosts = directory, hosts

    def boot(self, host, storage="persistent"):
        self.hosts.signal(host, signal.SIGKILL)
        self.hosts.run(host, "sh", "-c", BOOT, storage)
        wait_for(self.hosts.path(host, "/run/systemd/journal/socket").exists)

    def write(self, host, message, unit=AGENT):
        """`journalctl --unit` accepts root's word that an entry is about a unit."""
        fields = f"OBJECT_SYSTEMD_UNIT={unit}\nUNIT={unit}\nMESSAGE\n".encode()
        entry = fields + struct.pack("<Q", len(message)) + message + b"\n"
        self.hosts.run(host, BIN / "python", "-ISc", SEND, entry.hex())
        self.hosts.run(host, "sh", "-c", _has(message))

    def logs(self, options=""):
        output = coordctl(self.directory, f"service logs web {options}")
        return [line[24:] if line[0].isdigit() else line for line in output.splitlines()]

    @contextmanager
    def follow(self):
        """Yields a function that returns the next line."""
        command = [BIN / "coordctl", "service", "logs", "web", "-n1", "--follow"]
        pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        with subprocess.Popen(command, cwd=self.directory, text=True, **pipes) as process:
            lines = queue.Queue()
            (reader := Thread(target=lambda: [*map(lines.put, process.stdout)])).start()
            try:
                yield lambda: lines.get(timeout=60).rstrip()
            finally:
                process.terminate()
                reader.join()
        assert process.returncode == 0


def _has(message):
    return f"until journalctl -aqn5 | grep -aq {message.split()[-1].decode()}; do sleep 0.05; done"


@pytest.fixture
def site(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    coordctl(tmp_path, f"init shop {' '.join(ADDRESSES)}")
    coordctl(tmp_path / "shop", "service add web --port 8000 --router 8001 -- sleep 600")
    site = Site(tmp_path / "shop", Hosts(tmp_path, ADDRESSES))
    try:
        for host, storage in {"n1": "persistent", "n2": "persistent", "n3": "volatile"}.items():
            site.hosts.run(host, "mount", "-t", "tmpfs", "none", "/var/log")
            site.boot(host, storage)
        yield site
    finally:
        site.hosts.close()


def test_the_hosts_and_boots_are_merged_by_time(site):
    site.write("n1", b"first")
    site.write("n2", b"second", ROUTER)
    site.write("n2", b"foreign", "coord-agent@webshop.service")
    site.boot("n1")
    site.write("n1", b"\x1b]0;title\x07 \xff\n\tthird")
    site.write("n3", b"x" * 5000 + b" fourth")
    *lines, warning = site.logs()
    assert lines == [
        "n1 | first",
        "n2 router | second",
        "n1 has rebooted",
        r"n1 | ?]0;title? \xff",
        "n1 |         third",
        f"n3 | {'x' * 5000} fourth",
    ]
    assert "n3 keeps its journal in memory" in warning
    assert site.logs("--host n1 --since 1h -n 1")[1:] == ["n1 |         third"]
    assert site.logs("--host n1 -n 0") == []

    (site.hosts.folder / ADDRESSES[1]).unlink()
    assert "warning: the log is missing from n2: no connection" in "\n".join(site.logs())
    result = json.loads(coordctl(site.directory, "service logs web -o json"))
    assert [one["host"] for one in result["entries"]] == ["n1", "n1", "n3"]
    assert list(result["unreachable"]) == ["n2"]
    assert "no host has answered" in coordctl(site.directory, "service logs web --host n2", 1)
    assert "it has: web" in coordctl(site.directory, "service logs wbe", 1)


def test_following_goes_on_after_a_reboot_and_leaves_no_process(site):
    site.write("n1", b"old")
    site.write("n1", b"last")
    with site.follow() as read:
        assert read().endswith("n1 | last")
        assert "n3 keeps its journal in memory" in read()
        site.write("n2", b"new")
        assert read().endswith("n2 | new")
        site.boot("n1")
        site.write("n1", b"booted")
        assert "n1 does not answer" in read()
        assert "n1 answers again" in read()
        assert read().endswith("n1 has rebooted")
        assert read().endswith("n1 | booted")
    wait_for(lambda: not any(site.hosts.path("n2", "/var/tmp").glob("coord-deploy.*")))


def test_following_ends_when_its_reader_does(site):
    site.write("n1", b"one")
    command = [BIN / "coordctl", "service", "logs", "web", "--follow", "--host", "n1"]
    with subprocess.Popen(command, cwd=site.directory, stdout=subprocess.PIPE) as process:
        try:
            assert process.stdout.readline().endswith(b"n1 | one\n")
            process.stdout.close()
            site.write("n1", b"two")
            assert process.wait(60) == 0
        finally:
            process.kill()
