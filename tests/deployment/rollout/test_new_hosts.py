"""Hosts that join a running cluster, or return to it, on imitated hosts."""

import os

import pytest

from coord.deployment.remote.ssh import HostError, SshConnection
from coord.deployment.rollout import host_addition
from tests.support.growing_site import growing_site
from tools.polling import wait_for

pytestmark = [
    pytest.mark.slow,
    pytest.mark.life_cycle,
    pytest.mark.needs("namespaces"),
    pytest.mark.skipif(os.geteuid() != 0, reason="creates users on the hosts"),
]


@pytest.fixture
def site(tmp_path, monkeypatch):
    with growing_site(tmp_path, monkeypatch) as site:
        yield site


def test_one_host_becomes_three_despite_interruptions(site, tmp_path, monkeypatch):
    site.create(1, "job -- sleep 600")
    site.run("deploy")
    before, line = site.files(), "add-host n2 127.0.0.2"
    site.run(line, 1)  # Nothing answers there.
    (tmp_path / "127.0.0.9").write_text((tmp_path / "127.0.0.1").read_text())
    assert "was deployed as the host n1" in site.run("add-host n2 127.0.0.9", 1)
    site.boot("n2")
    assert "start coordd@n2.service" in site.run(f"{line} --dry-run")
    assert not site.hosts.path("n2", "/var/lib/coord-deploy").exists()
    register = host_addition._Run._register

    def register_and_interrupt(run):
        register(run)
        raise KeyboardInterrupt

    with monkeypatch.context() as patch:
        patch.setattr(host_addition._Run, "_register", register_and_interrupt)
        assert f"coordctl {line}" in site.run(line, 1)
    assert site.files() == before
    breaks, call = ["place", "run systemctl restart -- coordd"], SshConnection.call

    def call_and_break(connection, *arguments, **options):
        output = call(connection, *arguments, **options)
        if breaks and " ".join(arguments).startswith(breaks[0]):
            raise HostError(f"broken after {breaks.pop(0)}")
        return output

    monkeypatch.setattr(SshConnection, "call", call_and_break)
    while breaks:
        assert site.run(line, 1).endswith(f"next: coordctl {line}")
    assert "Added n2" in site.run(line)
    breaks.append("record")
    site.run(f"add-host n3 {site.boot('n3')}", 1)
    site.run("deploy")
    assert "already in the cluster" in site.run(line)
    site.assert_complete(3)


@pytest.mark.parametrize("machine", ["running", "off", "new"])
def test_a_removed_host_returns(site, tmp_path, machine):
    site.create(3, "job -- sleep 600")
    site.run("deploy")
    units, address = ("coord-agent@job.service", "coordd@n3.service"), tmp_path / "127.0.0.3"
    holder = address.read_text()
    if machine != "running":
        for unit in units:
            site.hosts.systemctl("n3", "stop", unit)
        address.unlink()
    wait_for(lambda: site.run("remove-host n3 --yes"), ignoring=AssertionError)
    if machine == "new":
        site.boot("n3", "new")
    elif machine == "off":
        address.write_text(holder)
        for unit in units:
            site.hosts.systemctl("n3", "restart", unit)
    assert "as before its removal" in site.run("add-host n3 127.0.0.3")
    assert '"job@n3"' not in (site.directory / "cluster.toml").read_text()
    site.assert_complete(3)
    site.run("switchover job --to n3")
