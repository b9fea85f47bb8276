"""Hosts that leave a running cluster, and whose machines return, on imitated hosts."""

import json
import os
import shutil
from functools import cache

import pytest

from coord.config import load
from coord.daemon.local import _reserve_ports
from coord.deployment import package
from coord.deployment.remote.ssh import HostError, SshConnection
from coord.deployment.rollout import gate, session
from tests.support.directories import coordctl, edit, tolerate_delays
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
REFUSED = "has no [[access]] entry"


class Site:
    def __init__(self, directory, hosts):
        self.directory, self.hosts = directory, hosts

    def run(self, line, code=0, typed=None):
        print(f"$ coordctl {line}")
        print(output := coordctl(self.directory, line, code, typed))
        return " ".join(output.split())

    def members(self):
        (group,) = json.loads(coordctl(self.directory, "status -o json"))["groups"]
        return {one["id"]: one["state"] for one in group["members"]}

    def switch_off(self, name):
        """Returns the function that switches it on again."""
        for unit in (AGENT, f"coordd@{name}.service"):
            self.hosts.systemctl(name, "stop", unit)
        address = self.hosts.folder / f"127.0.0.{name[1]}"
        holder = address.read_text()
        address.unlink()
        return lambda: address.write_text(holder)

    def lose(self, *names):
        for name in names:
            self.switch_off(name)
        wait_for(lambda: "live" not in map(self.members().get, names), ignoring=AssertionError)

    def rebuild(self, name):
        self.hosts.add(f"new-{name}", f"127.0.0.{name[1]}")

    def assert_stays_out(self, machine, reason=REFUSED):
        log = self.hosts.path(machine, f"/run/units/{AGENT}.log")
        log.write_text("")
        self.hosts.systemctl(machine, "restart", AGENT)
        wait_for(lambda: reason in log.read_text())


@pytest.fixture
def site(request, tmp_path, monkeypatch):
    addresses = getattr(request, "param", ADDRESSES)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    monkeypatch.setattr(package, "build_package", cache(package.build_package))
    monkeypatch.setattr(gate, "CALL_TIMEOUT_MS", 4000)
    coordctl(tmp_path, f"init shop {' '.join(addresses)}")
    reservation, first = _reserve_ports()
    site = Site(tmp_path / "shop", Hosts(tmp_path, addresses))
    with reservation:
        try:
            site.run("service add job -- sleep 600")
            tolerate_delays(site.directory)
            edit(site.directory / "cluster.toml", "\n[timing]", '\n[timing]\nlease_max = "12s"')
            separate(site.directory, first)
            site.run("deploy")
            yield site
        finally:
            site.hosts.close()


def test_a_running_host_hands_over_and_leaves_despite_interruptions(site, monkeypatch):
    name = site.run("role job")
    before = (site.directory / "cluster.toml").read_text()
    assert "switch job over" in site.run(f"remove-host {name} --dry-run")
    site.run(f"remove-host {name}", 1)
    assert (site.directory / "cluster.toml").read_text() == before
    assert site.run("role job") == name
    breaks, call = [f"stop {AGENT}", "stop coordd", "uninstall", "place"], SshConnection.call

    def call_and_break(connection, *arguments, **options):
        output = call(connection, *arguments, **options)
        if breaks and " ".join(arguments).startswith(breaks[0]):
            raise HostError(f"broken after {breaks.pop(0)}")
        return output

    monkeypatch.setattr(SshConnection, "call", call_and_break)
    while breaks:
        assert "broken after" in site.run(f"remove-host {name} --yes", 1)
    assert f"Removed {name}" in site.run(f"remove-host {name} --yes")
    assert name not in site.members()
    assert name not in site.run("node list")
    assert "switchover" in site.run("history job")
    assert not site.hosts.path(name, "/opt/coord").exists()
    assert "already removed" in site.run(f"remove-host {name} --yes")
    (data := site.hosts.path(name, "/var/lib/coord-job/data")).touch()
    output = site.run(f"remove-host {name} --yes --delete-data", 1)
    assert f"/var/lib/coord/{name}, /var/lib/coord/{name}.backups, /var/lib/coord-job" in output
    assert "still has" in site.run(f"remove-host {name} --dry-run --delete-data")
    assert data.exists()
    (site.hosts.folder / f"127.0.0.{name[1]}").unlink()
    assert "may keep data in" in site.run(f"remove-host {name} --yes --delete-data")
    assert ") Nothing to change." in site.run("deploy")


def test_a_lost_host_stays_out_until_it_is_added_again(site):
    shutil.copytree(site.directory, before := site.directory.with_name("before"))
    switch_on = site.switch_off("n3")
    assert "no majority" in site.run("remove-host n2 --yes", 1)
    site.run("remove-host n3 --yes")
    switch_on()
    site.assert_stays_out("n3")
    assert "stop and remove coordd@n3" in site.run("remove-host n3 --yes")

    for pattern in ("*.toml", "certs/*n3*", "services/job/hosts/*/agent.toml"):
        for path in before.glob(pattern):
            target = site.directory / path.relative_to(before)
            target.parent.mkdir(exist_ok=True)
            shutil.copy(path, target)
    node = load(site.directory / "cluster.toml").node("n3")
    site.run(f"node add n3 --peer {node.peer} --api {node.api} --http {node.http}")
    assert "job@n3 is revoked" in site.run("deploy")
    assert '"job@n3"' not in (site.directory / "cluster.toml").read_text()
    site.run("switchover job --to n3")


@pytest.mark.parametrize("site", [[*ADDRESSES, "127.0.0.4", "127.0.0.5"]], indirect=True)
def test_two_lost_hosts_of_five_leave_one_after_the_other(site):
    for name in ("n4", "n5"):
        site.switch_off(name)
    wait_for(lambda: site.members()["n5"] != "live", ignoring=AssertionError)
    assert "no majority" in site.run("remove-host n3 --yes", 1)
    assert "n4 does not answer" in site.run("remove-host n5 --yes")
    site.run("remove-host n4 --yes")
    assert site.members() == dict.fromkeys(("n1", "n2", "n3"), "live")
    assert ") Nothing to change." in site.run("deploy")


@pytest.mark.parametrize("site", [[*ADDRESSES, "127.0.0.4", "127.0.0.5"]], indirect=True)
@pytest.mark.parametrize("other", ["does not answer", "has a new machine"])
def test_two_lost_hosts_of_five_are_replaced_one_after_the_other(site, other):
    site.lose("n4", "n5")
    site.rebuild("n4")
    if other == "has a new machine":
        site.rebuild("n5")
    assert f"n5 {other}" in site.run("replace-host n4")
    if other == "does not answer":
        site.rebuild("n5")
    assert "next: coordctl replace-host n5" in site.run("deploy", 1)
    assert not site.hosts.path("new-n5", "/var/lib/coord-deploy").exists()
    site.run("replace-host n5")
    assert {*site.members().values()} == {"live"}
    assert ") Nothing to change." in site.run("deploy")
    for name in ("n4", "n5"):
        site.hosts.systemctl(f"new-{name}", "stop", AGENT)
        site.assert_stays_out(name)


def test_a_new_machine_that_was_deployed_as_the_old_one_is_replaced(site, monkeypatch):
    site.lose("n3")
    site.rebuild("n3")
    with monkeypatch.context() as earlier_release:
        earlier_release.setattr(session, "refuse_rebuilt", lambda *_: None)
        site.run("deploy --timeout 10s", 1)
    assert "next: coordctl replace-host n3" in site.run("deploy", 1)
    breaks = ["run systemctl stop", "run sh -c", "place", "run systemctl restart"]
    call = SshConnection.call

    def call_and_break(connection, *arguments, **options):
        output = call(connection, *arguments, **options)
        if breaks and " ".join(arguments).startswith(breaks[0]):
            raise HostError(f"broken after {breaks.pop(0)}")
        return output

    monkeypatch.setattr(SshConnection, "call", call_and_break)
    while breaks:
        assert site.run("replace-host n3", 1).endswith("next: coordctl replace-host n3")
    site.run("replace-host n3")
    assert site.members()["n3"] == "live"
    assert ") Nothing to change." in site.run("deploy")


def test_a_new_machine_is_deployed_once_its_node_is_replaced(site):
    site.lose("n3")
    site.run("node replace n3")
    site.rebuild("n3")
    site.run("deploy")
    assert site.members()["n3"] == "live"


def test_a_host_that_is_rebuilt_after_an_uninstall_is_replaced(site):
    site.run("uninstall --yes")
    site.rebuild("n3")
    assert "first deploy the other hosts" in site.run("deploy", 1)
    site.run("deploy --host n1 --host n2")
    wait_for(lambda: site.members()["n3"] != "live")
    site.run("replace-host n3")
    assert {*site.members().values()} == {"live"}


def test_a_replaced_machine_stays_out_while_its_successor_is_down(site):
    site.switch_off("n3")
    site.hosts.add("new", ADDRESSES[2])
    wait_for(lambda: site.run("replace-host n3"), ignoring=AssertionError)
    site.hosts.systemctl("new", "stop", AGENT)
    site.assert_stays_out("n3")
    assert site.members().get("n3") != "live"


def test_the_lost_machines_of_a_restore_stay_out(site):
    for name in ("n2", "n3"):
        site.switch_off(name)
        site.hosts.add(f"new-{name}", f"127.0.0.{name[1]}")
    line = "restore-cluster --lost n2 --lost n3 --yes"
    wait_for(lambda: site.run(line, typed="n2 n3"), ignoring=AssertionError)
    wait_for(lambda: site.members().get("n3") == "live")
    site.hosts.systemctl("new-n3", "stop", AGENT)
    site.assert_stays_out("n3", "does not belong to the cluster")
    assert site.members().get("n3") != "live"


def test_a_running_primary_gets_a_new_identity_by_a_switchover(site):
    name, file = site.run("role job"), site.directory / "cluster.toml"
    old = f'[[access]]\nname = "job@{name}"\nrole = "member"\ngroups = ["job"]\n'
    edit(file, old, old + old.replace(name, f"{name}@2"))
    site.run(f"certs issue job@{name}@2 --client")
    output = site.run("deploy")
    assert "switching job over" in output
    assert f"job@{name} admits an earlier machine" in output
    edit(file, old, "")
    site.run("deploy")
    site.run(f"switchover job --to {name}")
    assert f"job@{name}\n" in (site.directory / "certs/revoked.txt").read_text()
