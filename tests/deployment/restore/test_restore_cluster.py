"""`coordctl restore-cluster` on imitated hosts."""

import json
import os
from functools import cache

import pytest

from coord.config import load
from coord.daemon.local import _reserve_ports
from coord.deployment import package
from coord.deployment.directory.restore_record import last_restore
from coord.deployment.remote.ssh import HostError, SshConnection
from coord.deployment.rollout import gate
from tests.support.directories import coordctl, edit, tolerate_delays
from tests.support.ssh_hosts import Hosts, separate
from tools.polling import wait_for

pytestmark = [
    pytest.mark.slow,
    pytest.mark.life_cycle,
    pytest.mark.needs("namespaces"),
    pytest.mark.skipif(os.geteuid() != 0, reason="creates users on the hosts"),
]

ADDRESSES = {"n1": "127.0.0.1", "n2": "127.0.0.2", "n3": "127.0.0.3"}
RESTORE = "restore-cluster --lost n2 --lost n3 --yes"


class Site:
    def __init__(self, directory, hosts):
        self.directory, self.hosts = directory, hosts

    def run(self, line, code=0, typed="n2 n3"):
        print(f"$ coordctl {line}")
        print(output := coordctl(self.directory, line, code, typed))
        return " ".join(output.split())

    def replace(self, *names):
        self.hosts.close(*names)
        for name in names:
            self.hosts.add(name, ADDRESSES[name])

    def epoch_of_primary(self):
        def slot():
            return json.loads(self.run("status -o json"))["groups"][0]["slots"][0]

        wait_for(lambda: slot().get("owner"), ignoring=AssertionError, interval_s=1)
        return int(slot()["term"]) >> 40


@pytest.fixture
def site(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    monkeypatch.setattr(package, "build_package", cache(package.build_package))
    monkeypatch.setattr(gate, "CALL_TIMEOUT_MS", 2000)
    coordctl(tmp_path, f"init shop {' '.join(ADDRESSES.values())}")
    reservation, first = _reserve_ports()
    site = Site(tmp_path / "shop", Hosts(tmp_path, ADDRESSES.values()))
    with reservation:
        try:
            site.run("service add job --host n1 -- sleep 600")
            tolerate_delays(site.directory)
            edit(site.directory / "cluster.toml", "\n[timing]", '\n[timing]\nlease_max = "12s"')
            separate(site.directory, first)
            site.run("deploy")
            yield site
        finally:
            site.hosts.close()


def test_refusals_change_nothing(site):
    before = (site.directory / "cluster.toml").read_text()
    assert "a majority of the nodes works" in site.run(RESTORE, 1)
    site.hosts.systemctl("n2", "stop", "coordd@n2.service")
    site.replace("n3")
    site.hosts.add("n4", "127.0.0.4")
    moved = RESTORE.replace("n2", "n2=127.0.0.4")
    wait_for(lambda: "n2 is not lost" in site.run(moved, 1))
    site.replace("n2")
    assert "were not confirmed" in site.run(moved, 1, typed="y")
    assert "restore from n1" in site.run(f"{moved} --dry-run")
    assert (site.directory / "cluster.toml").read_text() == before
    assert site.hosts.path("n1", "/run/units/coordd@n1.service.enabled").exists()


@pytest.mark.parametrize(
    "steps",
    ["n1 stop, n1 place, --node=n3", "--node=n1, restart -- coordd@n1, restart -- coordd@n3"],
)
def test_an_interrupted_restore_is_continued(site, monkeypatch, steps):
    site.replace("n2", "n3")
    breaks = steps.split(", ")
    call, calls, ids = SshConnection.call, [], set()

    def call_and_break(connection, *arguments, **options):
        output = call(connection, *arguments, **options)
        calls.append(" ".join((connection.host.name, *arguments)))
        if breaks and breaks[0] in calls[-1]:
            raise HostError(f"broken after {breaks.pop(0)}")
        return output

    monkeypatch.setattr(SshConnection, "call", call_and_break)
    wait_for(lambda: "broken after" in site.run(RESTORE, 1))
    while breaks:
        assert "broken after" in site.run(RESTORE, 1)
        ids.add(load(site.directory / "cluster.toml").cluster.id)
    site.run(RESTORE)
    record = last_restore(site.directory)
    assert (ids, site.epoch_of_primary()) == ({record.id}, record.epoch)
    assert "backup restore" not in "\n".join(calls).partition("restart -- coordd@")[2]
    assert site.hosts.path("n1", "/var/lib/coord/n1/replaced-1/identity").exists()
    assert "a majority of the nodes works" in site.run(RESTORE, 1)
    record.stage = "written"
    record.save(site.directory)
    site.run("deploy")
    assert last_restore(site.directory).stage == "done"


def test_a_nodes_own_backup_is_offered_and_used_only_when_it_is_named(site):
    shown = "Newest backup of the state"
    wait_for(lambda: shown in site.run("status"), timeout_s=120, interval_s=2)
    folder = site.hosts.path("n1", "/var/lib/coord/n1.backups")
    (file,) = wait_for(lambda: [*folder.glob("*.backup")], timeout_s=120)
    name = f"n1:{file.name}"
    site.replace("n2", "n3")
    plan = wait_for(lambda: site.run(f"{RESTORE} --dry-run"), ignoring=AssertionError)
    assert "restore from n1 (" in plan
    assert f"the backup {name}" in plan.replace("- ", "-")
    site.hosts.systemctl("n1", "stop", "coordd@n1.service")
    site.hosts.run("n1", "rm", "-r", "/var/lib/coord/n1")
    assert name in site.run(RESTORE, 1)
    assert name in site.run(f"{RESTORE} --backup n1:other.backup", 1)
    assert "restore from n1:" in site.run(f"{RESTORE} --backup {name}")
    assert site.epoch_of_primary() == last_restore(site.directory).epoch
    wait_for(lambda: len([*folder.glob("*.backup")]) == 2, timeout_s=120)
    assert file.exists()


def test_one_backup_serves_two_losses_and_no_wait_is_shortened(site):
    site.run("backup save first.backup")
    site.run("group set job --failsafe 1h")
    site.replace("n2", "n3")
    line = f"{RESTORE} --backup first.backup"
    output = wait_for(lambda: site.run(line), ignoring=AssertionError)
    assert "is more advanced" in output
    assert "job has no primary" in output
    site.run("group end-wait job --yes")
    first = site.epoch_of_primary()
    site.replace("n1", "n2", "n3")
    site.run(f"{line} --lost n1", typed="n1 n2 n3")
    assert site.epoch_of_primary() > first > 0
    site.run("deploy")
