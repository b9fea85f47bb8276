"""`coordctl reboot` on imitated hosts, whose `systemctl reboot` only creates a file."""

import json
import os
import signal
import subprocess
from functools import cache

import pytest

from coord.daemon.local import _reserve_ports
from coord.deployment import package
from coord.deployment.model import Host
from coord.deployment.remote.ssh import SshConnection
from coord.deployment.rollout import reboot
from tests.support.directories import BIN, coordctl, tolerate_delays
from tests.support.ssh_hosts import Hosts, separate
from tools.polling import wait_for

pytestmark = [
    pytest.mark.slow,
    pytest.mark.life_cycle,
    pytest.mark.needs("namespaces"),
    pytest.mark.skipif(os.geteuid() != 0, reason="creates users on the hosts"),
]

ADDRESSES = ["127.0.0.1", "127.0.0.2", "127.0.0.3"]
AGENT = "coord-agent@job.service"


class Site:
    def __init__(self, directory, hosts):
        self.directory, self.hosts, self.off = directory, hosts, set()

    def run(self, line, code=0):
        print(f"$ coordctl {line}")
        print(output := coordctl(self.directory, line, code))
        return " ".join(output.split())

    def members(self):
        (group,) = json.loads(coordctl(self.directory, "status -o json"))["groups"]
        return {one["id"]: one for one in group["members"]}

    def await_all(self):
        wait_for(
            lambda: [one["state"] for one in self.members().values()] == ["live"] * 3,
            ignoring=AssertionError,
        )

    def rebooted(self):
        return [call.split()[0] for call in self.hosts.take_calls("reboot")]


@pytest.fixture
def site(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    monkeypatch.setattr(package, "build_package", cache(package.build_package))
    monkeypatch.setattr(reboot, "RETRY_S", 0.5)
    monkeypatch.setattr(reboot, "CHECKS_S", 1)
    coordctl(tmp_path, f"init shop {' '.join(ADDRESSES)}")
    reservation, first = _reserve_ports()
    site = Site(tmp_path / "shop", Hosts(tmp_path, ADDRESSES))
    with reservation:
        try:
            with site.hosts.reboots() as site.off:
                site.run("service add job -- sleep 600")
                tolerate_delays(site.directory)
                separate(site.directory, first)
                site.run("deploy")
                yield site
        finally:
            site.hosts.close()


def test_all_hosts_reboot_with_one_switchover_and_a_drain_stays(site):
    primary = site.run("role job")
    drained, successor = sorted({"n1", "n2", "n3"} - {primary})
    site.run(f"member drain job {drained} --reason disk")
    assert "switch job over" in site.run("reboot --dry-run")
    assert "Nothing was done" in site.run("reboot", 1)
    deployment = SshConnection(Host("n3", ADDRESSES[2], ()), None)
    try:
        deployment.lock()
        assert "another coordctl deploy" in site.run("reboot n1 --yes", 1)
    finally:
        deployment.close()
    assert site.rebooted() == []

    assert "Rebooted" in site.run("reboot --yes")
    assert (sorted(order := site.rebooted()), order[-1]) == (["n1", "n2", "n3"], primary)
    assert site.run("role job") == successor
    history = json.loads(coordctl(site.directory, "history job -o json"))["transitions"]
    assert [one["cause"] for one in history[:-1]] == ["switchover"]
    assert [name for name, one in site.members().items() if one["drained"]] == [drained]

    site.hosts.systemctl(drained, "stop", f"coordd@{drained}.service")
    assert "there would be no majority" in site.run(f"reboot {primary} --yes", 1)
    assert site.rebooted() == []


def test_nothing_is_left_to_undo_after_a_kill_a_refusal_or_a_host_that_stays_off(site):
    primary = site.run("role job")
    pid = site.hosts.path(primary, f"/run/units/{AGENT}.pid").read_text().strip()
    command = [BIN / "coordctl", "reboot", primary, "--yes"]
    with subprocess.Popen(
        command, cwd=site.directory, stdout=subprocess.PIPE, text=True
    ) as process:
        assert any("and rebooting" in line for line in process.stdout)
        wait_for(lambda: not os.path.exists(f"/proc/{pid}/cwd"))
        process.send_signal(signal.SIGKILL)
    wait_for(lambda: site.rebooted() == [primary])
    site.await_all()
    assert not any(one["drained"] for one in site.members().values())

    site.off.add("n2")
    output = site.run("reboot n2 --yes --timeout 20s", 1)
    assert "n2 is not back after 20 s" in output
    assert "n2 was told to reboot" in output
    site.off.clear()
    site.await_all()

    site.hosts.path("n1", "/run/boot_id").unlink()
    output = site.run("reboot n1 --yes", 1)
    assert "n1 has refused to reboot" in output
    assert output.endswith("coordctl reboot n1")
    site.await_all()
