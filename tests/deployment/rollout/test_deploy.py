"""`coordctl deploy` on three hosts. Each test leaves the hosts matching the directory."""

import asyncio
import io
import json
import os
import shutil
import ssl
import subprocess
from contextlib import closing
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from functools import cache
from http.client import HTTPSConnection

import pytest

from coord.config import certs, lifetimes
from coord.config.chains import parse
from coord.config.schema import Latencies
from coord.daemon.local import _reserve_ports
from coord.deployment import package
from coord.deployment.editing.service_removal import without_tables
from coord.deployment.loading import directory
from coord.deployment.remote import timing
from coord.deployment.remote.ssh import HostError, SshConnection
from coord.deployment.rollout import session
from coord.deployment.rollout.stages import delays
from tests.support import pki
from tests.support.directories import BIN, coordctl, edit
from tests.support.requirements import require, unavailable
from tests.support.ssh_hosts import Hosts, separate
from tests.support.webhook import SECRET, receiver
from tools.polling import wait_for

pytestmark = pytest.mark.slow

ADDRESSES = ["127.0.0.1", "127.0.0.2", "127.0.0.3"]
NODES = ["n1", "n2", "n3"]
AGENT = "coord-agent@job.service"


class Site:
    def __init__(self, directory, hosts):
        self.directory, self.hosts = directory, hosts

    def run(self, line, code=0):
        output = coordctl(self.directory, line, code)
        if line.startswith("deploy"):
            print(f"$ coordctl {line}\n{output}")
        return output

    def group(self):
        return json.loads(self.run("status -o json"))["groups"][0]

    def primary(self):
        slot = self.group()["slots"][0]
        return slot["owner"], slot["term"]

    def agent_starts(self):
        logs = (self.hosts.path(host, f"/run/units/{AGENT}.log") for host in NODES[:2])
        return [log.read_text().count("joining job as") for log in logs]

    def agent_file(self, host):
        return self.directory / f"services/job/hosts/{host}/agent.toml"

    def edit_agents(self, old, new):
        for host in NODES[:2]:
            edit(self.agent_file(host), old, new)


def commit_and_copy(folder, copy):
    commit = "git init -q; git add -A; git -c user.name=a -c user.email=a@example.com commit -qm a"
    subprocess.run(["sh", "-ec", commit], cwd=folder, check=True)
    return shutil.copytree(folder, copy)


def measure_as_slow(connections, config):
    """The timing for such hosts also tolerates a busy test machine."""
    assert timing.measure(connections, config).busy_ms > 1
    return Latencies(busy_ms=400)


@pytest.fixture(scope="module")
def deployed(tmp_path_factory):
    require("namespaces")
    if os.geteuid():
        unavailable("needs root, to create users on the hosts")
    folder = tmp_path_factory.mktemp("deploy")
    coordctl(folder, f"init shop {' '.join(ADDRESSES)}")
    directory = folder / "shop"
    (directory / "services/job").mkdir(parents=True)
    (directory / "services/job/job.sh").write_text("echo 1 >/run/version\nexec sleep 600\n")
    coordctl(directory, "service add job --host n1 --host n2 -- sh /etc/coord-job/job.sh")
    reservation, first = _reserve_ports()
    separate(directory, first)
    written = (directory / "cluster.toml").read_text()
    (directory / "services/job/notes.txt").write_text("$(touch /run/injected) 'a\n")
    hosts = Hosts(folder, ADDRESSES)
    hosts.run("n3", "mount", "-t", "tmpfs", "-o", "noexec", "none", "/var/tmp")
    with reservation, pytest.MonkeyPatch.context() as patch:
        patch.setenv("PATH", str(folder), prepend=":")
        patch.setattr(delays, "REPORT_S", 0.5)
        patch.setattr(delays, "CHECKS_S", 1)
        patch.setattr(session, "measure", measure_as_slow)
        patch.setattr(package, "build_package", cache(package.build_package))
        try:
            site = Site(directory, hosts)
            site.plan = site.run("deploy --dry-run")
            site.partial = site.run("deploy --host n1 --host n2 --timeout 5s", code=1)
            site.untouched = not hosts.take_calls() and not hosts.path("n1", "/etc/coord").exists()
            site.untouched &= (directory / "cluster.toml").read_text() == written
            site.run("deploy")
            site.first_calls = hosts.take_calls()
            yield site
        finally:
            hosts.close()


@pytest.fixture
def site(deployed):
    deployed.hosts.take_calls()
    yield deployed
    for host in NODES[:2]:
        print(host, deployed.hosts.path(host, f"/run/units/{AGENT}.log").read_text()[-3000:])


def test_the_first_run_installs_everything_and_the_second_nothing(site):
    assert site.untouched
    assert "a new cluster starts only when all of its nodes run" in site.partial
    assert f"start {AGENT}" in site.plan
    assert [call for call in site.first_calls if call.startswith("n1")][:3] == [
        "n1 apt-get, with services forbidden: yes",
        "n1 pip",
        "n1 restart coordd@n1.service",
    ]
    assert site.first_calls[-2:] == [f"n1 restart {AGENT}", f"n2 restart {AGENT}"]
    assert site.group()["slots"][0]["state"] == "serving"
    keys = {path.name for path in site.hosts.path("n3", "/etc").glob("coord*/**/*.key")}
    assert keys == {"n3.key"}
    key = site.hosts.path("n1", "/etc/coord-job/member.key")
    assert (key.stat().st_mode & 0o777, key.parent.stat().st_mode & 0o777) == (0o640, 0o750)
    assert site.hosts.path("n1", "/etc/coord-job/notes.txt").read_text().startswith("$(touch")
    assert not site.hosts.path("n1", "/run/injected").exists()
    assert "StrictHostKeyChecking=yes" in (site.hosts.folder / "arguments").read_text()

    assert "Nothing to change." in site.run("deploy")
    assert site.hosts.take_calls() == []


@pytest.mark.extended
async def test_a_webhook_is_deployed_changed_and_recovered_without_a_restart(site, tmp_path):
    def run(line):
        return asyncio.to_thread(site.run, line)

    primary, file = await asyncio.to_thread(site.primary), site.directory / "webhook-url"
    edit(site.directory / "cluster.toml", "# [notifications]\n# ", "[notifications]\n")
    for _ in range(2):
        async with receiver() as chat:
            file.write_text(chat.url)
            assert SECRET not in await run("deploy") + await run("config diff")
            await run("test-notification")
            assert any("a test message" in text for text in chat.texts)
        # The order depends on which node leads.
        assert sorted(site.hosts.take_calls()) == [f"{n} reload coordd@{n}.service" for n in NODES]
    assert site.hosts.path("n1", "/etc/coord/webhook-url").stat().st_mode & 0o777 == 0o640
    await asyncio.to_thread(coordctl, tmp_path, "recover shop 127.0.0.3")
    assert (tmp_path / "shop/webhook-url").read_text().strip() == chat.url
    edit(site.directory / "cluster.toml", "[notifications]\n", "# [notifications]\n# ")
    await run("deploy")
    assert not site.hosts.path("n1", "/etc/coord/webhook-url").exists()
    assert await asyncio.to_thread(site.primary) == primary


def test_a_directory_without_the_dashboards_token_gets_one_that_the_nodes_accept(site, tmp_path):
    file, token_file = site.directory / "cluster.toml", site.directory / "dashboard-token"
    file.write_text(without_tables(file, "access", lambda rule: rule["name"] == "dashboard-token"))
    token_file.unlink()
    written = file.read_text()
    checkout = commit_and_copy(site.directory, tmp_path / "checkout")
    assert "gets a viewer for the dashboard" in site.run("deploy --dry-run")
    assert (file.read_text(), token_file.exists()) == (written, False)

    output, token = site.run("deploy"), token_file.read_text().strip()
    shutil.rmtree(site.directory / ".git")
    assert "gets a viewer" in coordctl(checkout, "deploy --dry-run"), "a pipeline still deploys"
    assert f"Sign in with the token in {token_file}" in output
    assert token not in output
    assert site.hosts.take_calls("restart") == []
    address = output.partition("Dashboard: https://")[2].partition("/")[0]
    context = ssl.create_default_context(cafile=site.directory / "certs/ca.crt")
    with closing(HTTPSConnection(address, context=context, timeout=30)) as connection:
        connection.request("GET", "/v1/status", headers={"Authorization": f"Bearer {token}"})
        assert connection.getresponse().status == 200


def test_only_a_connection_that_asks_for_the_lock_needs_it(site):
    host = directory.load(site.directory).hosts[0]
    with closing(SshConnection(host, None)) as first:
        first.lock()
        with closing(SshConnection(host, None)) as second:
            content, copy = bytes(6 << 20), io.BytesIO()  # More than the pipes and one reply hold.
            command = ["sh", "-c", "cat; echo notice >&2"]
            assert second.stream("copy", command, io.BytesIO(content), copy) == "notice\n"
            assert copy.getvalue() == content
            with pytest.raises(HostError, match="another coordctl deploy is at work"):
                second.lock()


def test_slow_hosts_get_the_timing_that_the_plan_proposed(site):
    assert 'lease_default = "15s"' in " ".join(site.plan.split())
    for file in (site.directory / "cluster.toml", site.hosts.path("n3", "/etc/coord/cluster.toml")):
        assert file.read_text().count('[timing]\nlease_default = "15s"') == 1
    assert not list(site.hosts.path("n3", "/var/lib").glob(".coord*"))


def test_all_hosts_are_checked_before_any_is_changed(site, tmp_path):
    known = site.hosts.folder / ADDRESSES[2]
    cluster_file = site.hosts.path("n2", "/etc/coord/cluster.toml")
    known.rename(tmp_path / "known")
    edit(cluster_file, 'id = "shop-', 'id = "other-')
    (extra := site.directory / "services/job/extra").write_text("new")
    try:
        output = site.run("deploy", code=1)
    finally:
        (tmp_path / "known").rename(known)
        edit(cluster_file, 'id = "other-', 'id = "shop-')
        extra.unlink()
    assert "n2: it belongs to the cluster with the id 'other-" in output
    assert "n3: no connection" in output
    assert "fingerprint" in output
    assert not site.hosts.path("n1", "/etc/coord-job/extra").exists()


@pytest.fixture
def newer_coordctl(site):
    present = package.build_package()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(package, "build_package", lambda: replace(present, digest="newer"))
        yield
    for host in NODES:
        site.hosts.path(host, "/var/lib/coord-deploy/package").write_text(present.digest)


def test_an_upgrade_waits_for_a_majority_continues_and_moves_no_primary(site, newer_coordctl):
    before, starts, hosts = site.primary(), site.agent_starts(), site.hosts
    hosts.systemctl("n3", "stop", "coordd@n3.service")
    wait_for(
        lambda: '"unreachable"' in site.run("status -o json"),
        ignoring=AssertionError,
        interval_s=0.25,
    )
    output = site.run("deploy --host n1 --timeout 1s", code=1)
    assert "without n1 there would be no majority" in output
    assert hosts.take_calls() == []

    site.run("deploy")
    calls = hosts.take_calls()
    assert calls[:2] == ["n3 pip", "n3 restart coordd@n3.service"]
    assert sorted(calls) == [
        f"{n} {c}" for n in NODES for c in ("pip", f"restart coordd@{n}.service")
    ]
    assert site.primary() == before
    assert site.agent_starts() == [count + 1 for count in starts]


@pytest.mark.extended
def test_an_upgrade_replaces_node_certificates_that_have_expired(site, newer_coordctl):
    before = site.primary()
    authority = pki.load_authority(site.directory / "certs", for_nodes=True)
    for host, address in zip(NODES, ADDRESSES, strict=True):
        expiring = pki.leaf(authority, host, (host, address), days=(-1, 4 / 86400))
        site.hosts.path(host, f"/etc/coord/certs/{host}.crt").write_bytes(expiring.pem)
        site.hosts.path(host, f"/etc/coord/certs/{host}.key").write_bytes(expiring.key)
        site.hosts.systemctl(host, "reload", f"coordd@{host}.service")
    wait_for(lambda: site.run("status", code=4), ignoring=AssertionError, interval_s=0.25)

    assert site.run("deploy --timeout 40s").count("renewing the certificate") == 3
    assert len(site.hosts.take_calls("restart")) == 3
    assert site.primary() == before


@pytest.mark.life_cycle
def test_certificates_that_have_ended_everywhere_are_extended_without_a_restart(site):
    before, folder = site.primary(), site.directory / "certs"
    log = site.hosts.path(before[0], f"/run/units/{AGENT}.log")
    starts = log.read_text().count("starting the program")
    installed = {
        **{name: (name, f"/etc/coord/certs/{name}.crt") for name in NODES},
        **{f"job@{host}": (host, "/etc/coord-job/member.crt") for host in NODES[:2]},
    }
    keys = {path: path.read_bytes() for path in folder.glob("*.key")}
    end, key = datetime.now(UTC) + timedelta(seconds=5), certs._load_authority(folder)[1]
    for name in (*installed, "admin"):
        own, *chain = parse((folder / f"{name}.crt").read_bytes())
        ending = lifetimes._copy(own, own.not_valid_before_utc, end, key) + certs._pem(chain)
        (folder / f"{name}.crt").write_bytes(ending)
    for name, path in installed.items():
        site.hosts.path(*path).write_bytes((folder / f"{name}.crt").read_bytes())
    for host in NODES:
        site.hosts.systemctl(host, "reload", f"coordd@{host}.service")
    wait_for(lambda: "coordctl deploy" in site.run("status", None).partition("has expired")[2])
    ended = (folder / "n1.crt").read_bytes()
    assert "end with the CA" in site.run("deploy --dry-run")
    assert (folder / "n1.crt").read_bytes() == ended

    site.run("deploy --timeout 60s")
    assert (site.primary(), log.read_text().count("starting the program")) == (before, starts)
    assert site.hosts.take_calls("restart") == []
    assert keys == {path: path.read_bytes() for path in keys}
    for name, path in installed.items():
        assert site.hosts.path(*path).read_bytes() == (folder / f"{name}.crt").read_bytes()
    assert "Nothing to change." in site.run("deploy")


def test_a_change_that_breaks_a_standby_does_not_reach_the_primary(site):
    before = site.primary()
    standby = "n2" if before[0] == "n1" else "n1"
    check = '\n[[check]]\nkind = "command"\ncommand = "false"\nabout = "host"\nfall = 1\n'
    for host in NODES[:2]:
        with site.agent_file(host).open("a") as file:
            file.write(check)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(delays, "CHECKS_S", 20)  # The gate must see the failure however late it is.
        assert f"job/{standby} is unhealthy" in site.run("deploy --timeout 1s", code=1)
    assert f"job/{standby} is unhealthy" in site.run("deploy --timeout 1s", code=1)
    installed = site.hosts.path(before[0], "/etc/coord/agents/job.toml")
    assert check not in installed.read_text()

    site.edit_agents(check, "")
    site.run("deploy")
    assert site.primary() == before
    assert site.hosts.take_calls() == []


def test_a_setting_that_needs_a_restart_switches_over_once(site):
    primary, _ = site.primary()
    standby = "n2" if primary == "n1" else "n1"
    site.edit_agents("drillable = true", "priority = 7\ndrillable = true")
    assert site.run("deploy").count("switching job over") == 1
    assert site.hosts.take_calls() == [f"{standby} restart {AGENT}", f"{primary} restart {AGENT}"]
    assert site.primary()[0] == standby
    assert [member["priority"] for member in site.group()["members"]] == [7, 7]


def test_a_new_program_is_started_and_a_failing_one_is_taken_back(site):
    program, (primary, _) = site.directory / "services/job/job.sh", site.primary()
    standby = "n2" if primary == "n1" else "n1"
    edit(program, "echo 1", "exit 1")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(delays, "CHECKS_S", 5)
        assert "The previous files are back" in site.run("deploy", code=1)
    assert site.primary()[0] == primary
    for host in (primary, standby):
        assert "echo 1" in site.hosts.path(host, "/etc/coord-job/job.sh").read_text()

    edit(program, "exit 1", "echo 2")
    site.run("deploy")
    assert site.primary()[0] == standby
    assert site.hosts.path(standby, "/run/version").read_text() == "2\n"


def test_an_outdated_copy_of_the_directory_changes_nothing(site, tmp_path):
    older = shutil.copytree(site.directory, tmp_path / "older")
    edit(site.directory / "cluster.toml", "[storage]", "# Newer.\n[storage]")
    site.run("deploy")
    assert "deployed another copy" in coordctl(older, "deploy", code=1)
    assert "# Newer." in site.hosts.path("n1", "/etc/coord/cluster.toml").read_text()
    assert "write /etc/coord/cluster.toml" in coordctl(older, "deploy --force --dry-run")


@pytest.mark.parametrize("value", ["true", "false"])
def test_the_former_key_is_removed_after_the_commit_is_recorded(site, tmp_path, value):
    file, line = site.directory / "deploy.toml", 'name = "job"\n# Ours.\n'
    edit(file, 'name = "job"\n', line)
    expected = file.read_text()
    edit(file, line, f"{line}own_drivers = {value}  # It brings its own.\n")
    written = file.read_text()
    edit(site.directory / "cluster.toml", "[storage]", "# Changed.\n[storage]")
    checkout = commit_and_copy(site.directory, tmp_path / "checkout")
    assert "job loses the key own_drivers" in site.run("deploy --dry-run")
    (known := site.hosts.folder / ADDRESSES[2]).rename(tmp_path / "known")
    site.run("deploy", code=1)
    (tmp_path / "known").rename(known)
    assert file.read_text() == written

    site.run("deploy")
    shutil.rmtree(site.directory / ".git")
    assert file.read_text() == expected
    assert site.hosts.take_calls("restart") == []
    edit(checkout / "cluster.toml", "# Changed.", "# Again.")
    assert "write /etc/coord/cluster.toml" in coordctl(checkout, "deploy --dry-run")


def test_nodes_behind_a_jump_host_are_reached_through_ssh(site):
    (site.hosts.folder / "settings").write_text("proxyjump bastion\n")
    elsewhere = ("unshare", "--net", "sh", "-c", 'ip link set lo up; exec "$@"', "sh")
    command = (*elsewhere, BIN / "coordctl", "deploy")
    assert "Nothing to change." in subprocess.check_output(command, cwd=site.directory, text=True)
