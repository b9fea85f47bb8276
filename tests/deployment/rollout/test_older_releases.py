"""`coordctl deploy` on hosts that an earlier release has deployed, and that really run it."""

import json
import os
import time
from contextlib import closing, nullcontext
from types import SimpleNamespace

import pytest

from coord.daemon.local import _reserve_ports
from coord.deployment.model import Host
from coord.deployment.remote.ssh import HostError
from coord.deployment.remote.survey import Survey
from coord.deployment.rollout import older_releases
from coord.deployment.rollout.stages import delays
from tests.support.directories import BIN, ReleasedPrograms, coordctl, tolerate_delays
from tests.support.requirements import require, unavailable
from tests.support.ssh_hosts import Hosts, separate
from tools.polling import wait_for

pytestmark = pytest.mark.slow

ADDRESSES = ["127.0.0.1", "127.0.0.2", "127.0.0.3"]
NODES = ["n1", "n2", "n3"]
AGENT = "coord-agent@job.service"
TWO_WAYS = "Either upgrade to 0.7.0 first, or stop all nodes, agents and routers"


class Site:
    def __init__(self, folder, hosts, first_port):
        self.folder, self.hosts, self.first_port = folder, hosts, first_port
        self.directory = folder / "shop"

    def programs(self, version):
        return ReleasedPrograms(version, self.folder / version)

    def deploy_release(self, version):
        old = self.programs(version)
        old.coordctl(self.folder, f"init shop {' '.join(ADDRESSES)}")
        old.coordctl(self.directory, "service add job -- sleep 600")
        tolerate_delays(self.directory)
        separate(self.directory, self.first_port)
        self.hosts.offer(old.folder)
        old.coordctl(self.directory, "deploy")
        self.hosts.offer(BIN)
        self.hosts.take_calls()

    def install_without_restart(self, version):
        """As setup-debian does it."""
        self.hosts.offer(self.programs(version).folder)
        for host in NODES:
            self.hosts.run(host, "/opt/coord/bin/pip", f"coord-{version}-py3-none-any.whl")
        self.hosts.offer(BIN)
        self.hosts.take_calls()

    def run(self, line, code=0):
        print(output := coordctl(self.directory, line, code))
        return " ".join(output.split())

    def refusal(self, line="deploy"):
        def state():
            folders = (self.hosts.path(host, "/var/lib/coord-deploy") for host in NODES)
            paths = (path for one in (self.directory, *folders) for path in one.rglob("*"))
            return {path: path.read_bytes() for path in paths if path.is_file()}

        before = state()
        output = self.run(line, code=1)
        assert TWO_WAYS in output
        assert (state(), self.hosts.take_calls()) == (before, [])
        return output

    def stop(self, hosts, units=(AGENT, "coordd@{}.service")):
        for unit in units:
            for host in hosts:
                self.hosts.systemctl(host, "stop", unit.format(host))

    def slot(self):
        return json.loads(self.run("status -o json", None))["groups"][0]["slots"][0]


@pytest.fixture
def site(tmp_path, monkeypatch):
    require("namespaces")
    if os.geteuid():
        unavailable("needs root, to create users on the hosts")
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    monkeypatch.setattr(delays, "REPORT_S", 0.5)
    monkeypatch.setattr(delays, "CHECKS_S", 1)
    reservation, first_port = _reserve_ports()
    with reservation, closing(Hosts(tmp_path, ADDRESSES)) as hosts:
        yield Site(tmp_path, hosts, first_port)


@pytest.mark.extended
@pytest.mark.parametrize("version", ["0.2.0", "0.3.0", "0.4.0", "0.6.0"])
def test_an_older_release_is_replaced_only_after_a_full_stop_and_a_host_may_stay_down(
    site, version
):
    site.deploy_release(version)
    for line in ("deploy", "deploy --dry-run", "deploy --force", "service remove job --yes"):
        assert f"n3: coordd@n3.service runs coord {version}" in site.refusal(line)
    site.stop(["n1", "n2"])
    two_hosts = "deploy --host n1 --host n2"
    assert f"node n3 runs coord {version}" in site.refusal(two_hosts)
    # Until n3 has noticed the stop, the refusal is that a majority works.
    refusal = wait_for(
        lambda: site.refusal("restore-cluster --dry-run"), ignoring=(AssertionError,)
    )
    assert f"n3: {AGENT} runs" in refusal
    site.stop(["n3"], ["coordd@n3.service"])
    assert f"n3: {AGENT} runs coord {version}" in site.refusal()
    site.stop(["n3"])

    site.run(two_hosts)

    def served_by_another_host():
        slot = site.slot()
        return slot["state"] == "serving" and slot["owner"] != "n3" and slot

    slot = wait_for(served_by_another_host, interval_s=0.5)
    assert int(slot["term"]) > 1

    site.hosts.systemctl("n3", "restart", AGENT)  # Its machine has booted.
    site.hosts.take_calls()
    site.refusal()
    site.stop(["n3"])
    site.run("deploy")
    site.run("verify")
    assert site.slot()["term"] == slot["term"]


@pytest.mark.extended
def test_the_previous_release_must_run_and_not_only_be_installed(site):
    site.deploy_release("0.6.0")
    installed_after_s = time.time() + 3  # The start of a process is known only to a second.
    wait_for(lambda: time.time() > installed_after_s)
    site.install_without_restart("0.7.0")
    assert f"sudo systemctl reload {AGENT}" in site.refusal()
    for host in NODES:
        site.hosts.run(host, "coord-agent", "--config", "/etc/coord/agents/job.toml", "reload")
    assert "node n2 runs coord 0.6.0" in site.refusal()
    before = site.slot()["term"]
    for host in NODES:
        site.hosts.systemctl(host, "restart", f"coordd@{host}.service")
        wait_for(lambda: site.run("verify"), ignoring=AssertionError, interval_s=0.5)

    site.hosts.cut_at("reload")  # The parents and guardians are still those of 0.6.0.
    assert TWO_WAYS not in site.run("deploy", code=1)
    site.hosts.filter_input("")
    site.run("deploy")
    assert site.slot()["term"] == before
    assert site.hosts.take_calls(f"restart {AGENT}") == []


@pytest.mark.parametrize(
    ("running", "level", "is_refused"),
    [("0.7.0", 12, True), ("0.7.0", 14, False), ("0.8.0", 12, False), ("unknown", 14, False)],
)
def test_a_cluster_of_the_previous_release_must_have_its_feature_level(running, level, is_refused):
    gate = SimpleNamespace(
        node_versions=lambda: {"n1": running},
        look=lambda: True,
        read_state=lambda: SimpleNamespace(feature_level=level),
        close=lambda: None,
    )
    config = SimpleNamespace(nodes=[SimpleNamespace(name="n1")])
    refusal = pytest.raises(HostError, match=f"(?s)below feature level 14.*{TWO_WAYS}")
    with refusal if is_refused else nullcontext():
        older_releases.refuse_older_cluster(SimpleNamespace(gate=lambda: gate), {}, config, "0.8.0")


NODE, ROUTER = "coordd@n1.service", "coord-router@job.service"
UNFINISHED = {"pending": {AGENT: "RELOAD"}}


@pytest.mark.parametrize(
    ("installed", "active", "facts", "is_refused"),
    [
        ("0.5.0", {AGENT: "deactivating"}, {}, True),
        ("0.5.0", {NODE: "failed", AGENT: "inactive", ROUTER: "active"}, {}, False),
        ("0.7.0", {NODE: "active", AGENT: "active"}, UNFINISHED, True),
        # Each new kind of database installs the same release again.
        ("0.7.0", {NODE: "active", AGENT: "active"}, {}, False),
        ("0.7.0", {NODE: "active", AGENT: "active"}, UNFINISHED | {"outdated": {NODE: "y"}}, False),
        ("0.8.0", {NODE: "active", AGENT: "active"}, UNFINISHED, False),
        ("0.10.0", {NODE: "active"}, {}, False),
    ],
)
def test_what_counts_as_older_if_the_agent_predates_the_installation(
    installed, active, facts, is_refused
):
    connection = SimpleNamespace(try_call=lambda *_: (0, '{"agent": 7}'), call=lambda *_: "yes")
    host = {"version": f"coord-{installed}.dist-info", "package": "digest"}
    surveys = {Host("n1", "n1", ()): Survey({"host": host, "active": active, **facts})}
    with pytest.raises(HostError, match=TWO_WAYS) if is_refused else nullcontext():
        older_releases.refuse_older_units(SimpleNamespace(connect=lambda _: connection), surveys)
