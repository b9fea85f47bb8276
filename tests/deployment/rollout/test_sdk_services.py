"""Programs in Python, Go and Java that hold their role themselves, on deployed hosts."""

import json
import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from coord.daemon.local import _reserve_ports
from tests.support import go
from tests.support.directories import BIN, coordctl, edit, tolerate_delays
from tests.support.java.build import build_example, build_jars
from tests.support.requirements import ROOT, require, unavailable
from tests.support.ssh_hosts import Hosts, separate
from tools.polling import wait_for

pytestmark = [pytest.mark.slow, pytest.mark.life_cycle]

ADDRESSES = ["127.0.0.1", "127.0.0.2"]
WORK = "def work(grant, stop):\n"
TRY_LOCKS = """\
    for lock in ("billing/7", "billing-2/7", "billing2"):
        try:
            with coord.sync.lock(lock, create=True, **coord.from_environment()):
                print("got", lock)
        except coord.errors.PermissionDenied:
            print("denied", lock)
"""


class Site:
    """It has one node, and the service `billing` on n1 and n2."""

    HOSTS = "--host n1 --host n2=127.0.0.2"

    def __init__(self, directory, hosts, port):
        self.directory, self.hosts, self.port = directory, hosts, port
        self.folder = directory / "services/billing"

    def run(self, line, code=0):
        print(output := coordctl(self.directory, line, code))
        return output

    def add_from_guide(self, flag="--sdk"):
        guide = (ROOT / "docs/how-to/install.md").read_text()
        block = re.search(r"(?s)### A program that uses an SDK.*?```sh\n(.*?)```", guide)[1]
        block = block.replace("--sdk", f"{flag} {self.HOSTS}")
        if not flag:  # The hosts' own python3 is only imitated.
            block = block.replace("python3", f"{BIN}/python3")
        subprocess.run(["sh", "-ec", block], cwd=self.directory, check=True)
        separate(self.directory, self.port)
        return self.folder / "billing.py"

    def add_go(self, flag="--sdk"):
        program = go.build("examples/service", self.folder / "billing")
        command = "exec /etc/coord-billing/billing $COORD_GROUP $COORD_MEMBER 127.0.0.1:0"
        added = self.run(f"service add billing {flag} {self.HOSTS} -- sh -c '{command}'")
        assert ("add it with --sdk" in added) == (not flag)
        separate(self.directory, self.port)
        return program

    def members(self):
        """The primary comes last."""
        groups = json.loads(coordctl(self.directory, "status -o json"))["groups"]
        (group,) = (one for one in groups if one["name"] == "billing")
        members = sorted(group["members"], key=lambda one: bool(one["slots"]))
        return {one["id"]: one["incarnation"] for one in members if one["state"] == "live"}

    def log(self, host):
        return self.hosts.path(host, "/run/units/coord-agent@billing.service.log").read_text()

    def restarted(self):
        return [call.split()[0] for call in self.hosts.take_calls("restart coord-agent")]

    def drill_and_update(self, change):
        standby, primary = self.members()
        self.run("drill run billing")
        assert list(self.members()) == [primary, standby]
        self.restarted()
        change()
        assert "switching billing over" in self.run("deploy")
        assert self.restarted() == [primary, standby]
        assert list(self.members()) == [standby, primary]


@pytest.fixture
def site(tmp_path, monkeypatch):
    require("namespaces")
    if os.geteuid():
        unavailable("needs root, to create users on the hosts")
    coordctl(tmp_path, f"init shop {ADDRESSES[0]}")
    tolerate_delays(tmp_path / "shop")
    monkeypatch.setenv("PATH", f"{tmp_path}:{BIN}", prepend=":")
    reservation, port = _reserve_ports()
    hosts = Hosts(tmp_path, ADDRESSES)
    with reservation:
        try:
            yield Site(tmp_path / "shop", hosts, port)
        finally:
            hosts.close()


def test_the_python_program_of_the_guide_from_its_deployment_to_its_removal(site):
    script = site.add_from_guide()
    site.run("deploy")
    site.drill_and_update(lambda: edit(script, WORK, WORK + TRY_LOCKS))
    _, primary = before = site.members()
    wait_for(lambda: "denied billing2" in site.log(primary), "the locks")
    assert "got billing/7" in site.log(primary)
    assert "denied billing-2/7" in site.log(primary)

    site.run("certs renew --all")
    site.run("deploy")
    assert list(site.members().items()) == list(before.items())

    site.run("service remove billing --yes")
    assert "billing" not in (site.directory / "cluster.toml").read_text()
    for incarnation in before.values():
        assert not Path("/proc", re.search(r"pid (\d+)", incarnation)[1]).exists()


def test_a_go_program_passes_a_drill_and_an_update_to_200_mb(site):
    program = site.add_go()
    site.run("deploy")
    site.drill_and_update(lambda: os.truncate(program, 200 << 20))


def test_the_java_example_passes_a_drill_an_update_and_a_renewal(site, tmp_path):
    jar = build_example(build_jars(tmp_path / "jars"), tmp_path / "example")
    site.folder.mkdir(parents=True)
    shutil.copy(jar, site.folder)
    site.run(f"service add billing --sdk {site.HOSTS} -- java -jar /etc/coord-billing/billing.jar")
    separate(site.directory, site.port)
    site.run("deploy")
    site.drill_and_update(lambda: (site.folder / "version").write_text("2"))
    _, primary = before = site.members()
    wait_for(lambda: "working under term" in site.log(primary), "the work")

    site.run("certs renew --all")
    site.run("deploy")
    assert list(site.members().items()) == list(before.items())


def test_a_python_program_is_updated_in_failsafe_mode(site):
    script = site.add_from_guide()
    edit(site.directory / "cluster.toml", "[[group]]", '[[group]]\nfailsafe = "10m"')
    site.run("deploy")
    standby, primary = site.members()
    edit(script, "in term", "with term")
    site.run("deploy")
    assert list(site.members()) == [primary, standby]


def test_a_primary_that_could_not_return_in_failsafe_mode_is_not_restarted(site):
    program = site.add_go()
    site.run("deploy")
    *_, primary = site.members().items()
    edit(site.directory / "cluster.toml", "[[group]]", '[[group]]\nfailsafe = "10m"')
    os.truncate(program, program.stat().st_size + 1)
    output = site.run("deploy --yes --timeout 20s", code=1)
    assert primary in site.members().items()
    assert "set the group's failsafe" in " ".join(output.split())


@pytest.mark.parametrize(
    "fault",
    [f"raise OSError('no ledger')\n{WORK}", f"{WORK}    raise OSError('no ledger')\n"],
    ids=["at the start", "in the work"],
)
def test_a_broken_version_does_not_reach_the_primary(site, fault):
    script = site.add_from_guide()
    edit(script, "SIGTERM", "SIGUSR1")  # So a stopped program's session stays live for a lease.
    site.run("deploy")
    standby, primary = before = site.members()
    edit(script, WORK, fault)
    output = " ".join(site.run("deploy", code=1).split())
    assert "no ledger" in output
    assert "The previous files are back" in output
    after = site.members()
    assert (list(after), after[primary]) == ([standby, primary], before[primary])


@pytest.mark.parametrize("add", [Site.add_from_guide, Site.add_go])
def test_without_the_flag_the_deployment_fails_and_names_it(site, add):
    add(site, flag="")
    assert "service add --sdk" in " ".join(site.run("deploy --timeout 30s", code=1).split())
