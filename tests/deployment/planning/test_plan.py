"""What `coordctl deploy` plans for a host, and what it exports."""

import json
import shutil
import subprocess
import sys
import zipfile
from collections import defaultdict
from hashlib import sha256

import pytest

from coord.deployment.loading.directory import load
from coord.deployment.package import Package
from coord.deployment.planning.plan import UnitAction, plan_host
from coord.deployment.remote.survey import Survey
from tests.support.directories import coordctl, edit

pytestmark = pytest.mark.slow

PACKAGE = Package("0.2.0", "digest", "coord.whl", {})
NODE, AGENT, ROUTER = "coordd@n1.service", "coord-agent@db.service", "coord-router@db.service"
READER = "coord-router@db.read.service"
DROP_IN = f"/etc/systemd/system/{AGENT}.d/old.conf"


@pytest.fixture(scope="module")
def template(tmp_path_factory):
    parent = tmp_path_factory.mktemp("template")
    coordctl(parent, "init shop 10.0.0.1 10.0.0.2 10.0.0.3")
    coordctl(parent / "shop", "service add db --database postgres --router 6432 --read-router 6434")
    return parent / "shop"


@pytest.fixture(scope="module")
def units(template):
    return load(template).hosts[0].units


@pytest.fixture
def shop(template, tmp_path):
    return shutil.copytree(template, tmp_path / "shop")


@pytest.fixture
def facts(units):
    """Those of n1 when it matches the directory."""
    facts = defaultdict(dict)
    facts["host"] = {"system": "debian 12", "systemd": "yes", "time": "0", "free": "9000"}
    facts["host"] |= {"package": "digest postgres", "addresses": "10.0.0.1"}
    for unit in units:
        facts["active"][unit.name], facts["enabled"][unit.name] = "active", "enabled"
        facts["package"] |= dict.fromkeys(("python3-venv", *unit.packages), "installed")
        facts["user"][unit.user] = "yes"
        for file in unit.files:
            digest = sha256(file.content).hexdigest()
            facts["file"][file.path] = f"{digest} {file.mode:o} root {file.group}"
            facts["text"][file.path] = file.content.decode().strip()
    return facts


def plan(shop, facts):
    cluster_id = (shop / "cluster.toml").read_text().split('id = "')[1].split('"')[0]
    return plan_host(load(shop).hosts[0], Survey(facts), PACKAGE, cluster_id, 0)


def actions(shop, facts):
    planned = plan(shop, facts)
    assert planned.problems == []
    return {step.unit.name: step.action for step in planned.steps if step.needed}


@pytest.mark.parametrize(
    ("file", "old", "new", "expected"),
    [
        ("cluster.toml", "[storage]", "[storage]", {}),
        ("cluster.toml", 'role = "admin"', 'role = "admin" # x', {NODE: UnitAction.RELOAD}),
        (
            "cluster.toml",
            "[storage]",
            "[storage]\nsnapshot_every = 7000",
            {NODE: UnitAction.RESTART},
        ),
        ("cluster.toml", "10.0.0.2:7001", "10.0.0.2:7002", {NODE: UnitAction.RESTART}),
        ("services/db/agent.toml", "=256", "=512", {AGENT: UnitAction.RECONFIGURE}),
        ("services/db/hosts/n1/router.env", ":6432", ":6433", {ROUTER: UnitAction.RESTART}),
        ("services/db/hosts/n1/read-router.env", ":6434", ":6433", {READER: UnitAction.RESTART}),
    ],
)
def test_a_change_gets_the_least_that_puts_it_into_effect(shop, facts, file, old, new, expected):
    edit(shop / file, old, new)
    assert actions(shop, facts) == expected


def test_the_plan_says_when_callers_of_a_router_lose_their_connections(shop, facts):
    def restarts():
        return [line for line in plan(shop, facts).describe("1") if "connections" in line]

    own, inside = shop / "services/db/hosts/n1/agent.toml", '\n[router]\nlisten = "*:7000"\n'
    own.write_text(f'{own.read_text()}{inside}protocol = "postgres"\n')
    assert restarts() == []
    facts["text"]["/etc/coord/agents/db.toml"] += f'{inside}protocol = "postgres"'
    assert restarts() == []
    facts["pending"][AGENT] = "RESTART"
    (line,) = restarts()
    assert line.startswith(f"restart a router inside {AGENT}")
    del facts["pending"][AGENT]
    edit(own, ":7000", ":7002")
    assert restarts() == [line]
    edit(shop / "services/db/hosts/n1/router.env", ":6432", ":6433")
    assert restarts()[1].startswith(f"restart {ROUTER} (after the service's agents")


def test_an_upgrade_restarts_only_the_node_and_reloads_unknown_agents_too(shop, facts):
    facts["host"]["package"] = "older postgres"
    facts["active"][other := "coord-agent@other.service"] = "active"
    assert actions(shop, facts) == {
        NODE: UnitAction.RESTART,
        AGENT: UnitAction.RELOAD,
        other: UnitAction.RELOAD,
    }


@pytest.mark.parametrize("system", ["debian 13", "debian 14", "ubuntu 24.04 debian"])
def test_an_untested_distribution_is_named_but_not_refused(shop, facts, system):
    facts["host"] |= {"package": "", "system": system, "python": "3.11"}
    planned = plan(shop, facts)
    assert planned.problems == []
    assert any("untested" in note for note in planned.notes) == (system != "debian 13")


def test_an_interrupted_restart_is_made_up_for(shop, facts):
    facts["pending"][AGENT] = "RESTART"
    assert actions(shop, facts) == {AGENT: UnitAction.RESTART}


def test_a_drop_in_that_the_directory_has_lost_is_removed(shop, facts):
    facts["written"][AGENT] = f"{DROP_IN}\n/etc/coord/agents/db.toml"
    assert actions(shop, facts) == {AGENT: UnitAction.RESTART}
    assert plan(shop, facts).steps[1].remove == [DROP_IN]


@pytest.mark.parametrize("state", ["active", "failed"])
def test_both_authorities_are_trusted_while_certificates_change(shop, facts, state):
    facts["active"][NODE] = state
    old = (shop / "certs/ca.crt").read_bytes()
    for line in ("rotate", "renew --all", "retire"):
        coordctl(shop, f"certs {line}")
    new = (shop / "certs/ca.crt").read_bytes()
    for step in plan(shop, facts).steps:
        assert (step.trust_first.content, step.trust_last.content) == (old + new, new)
        assert len(step.write) in (1, 2, 4)
        assert not any(file.path.endswith("ca.crt") for file in step.write)


@pytest.mark.parametrize(
    ("changes", "problem"),
    [
        ({("host", "system"): "debian 11"}, "install Debian 12 or newer"),
        ({("host", "system"): "fedora 40"}, "install Debian 12 or newer"),
        ({("host", "package"): "", ("host", "python"): "3.9"}, "Python 3.9, and coord needs 3.11"),
        ({("host", "package"): "", ("host", "system"): "ubuntu 22.04 debian"}, "no python3"),
        ({("host", "systemd"): ""}, "systemd is not running"),
        ({("host", "time"): "7200"}, "its clock differs"),
        ({("host", "package"): "", ("host", "free"): "20"}, "20 MiB free"),
        ({("host", "package"): "", ("host", "version"): "coord-0.10.0.dist-info"}, "coord 0.10.0"),
        ({("active", "coordd@n2.service"): "active"}, "it runs coordd@n2.service"),
        ({("active", NODE): "inactive", ("enabled", NODE): "disabled"}, "stopped and disabled"),
        ({("active", NODE): "inactive", ("host", "addresses"): "10.1.1.1"}, "listens on 10.0.0.1"),
        (
            {("active", NODE): "inactive", ("enabled", NODE): "disabled"}
            | {("pending", NODE): "RESTART", ("written", NODE): "/etc/coord/cluster.toml"},
            "stopped and disabled",
        ),
        ({("text", "/etc/coord/cluster.toml"): "[cluster"}, "its data directory are unknown"),
        ({("enabled", AGENT): "masked"}, "is masked"),
        (
            {("active", AGENT): "inactive", ("host", "listening"): "0: 0100007F:1538 0:0 0A"},
            "needs port 5432",
        ),
    ],
)
def test_a_host_that_is_unfit_is_refused(shop, facts, changes, problem):
    for (kind, name), value in changes.items():
        facts[kind][name] = value
    [found] = plan(shop, facts).problems
    assert problem in found


@pytest.mark.parametrize(
    ("file", "old", "problem"),
    [
        ("cluster.toml", 'dir = "/var/lib/', "would start without its data"),
        ("services/db/hosts/n1/agent.toml", 'data = "/var/lib/', "[postgres] data cannot change"),
    ],
)
def test_data_is_not_left_behind(shop, facts, file, old, problem):
    edit(shop / file, old, f"{old}other-")
    [found] = plan(shop, facts).problems
    assert problem in found


def test_an_export_has_each_hosts_files_and_a_wheel_that_exports_the_same(shop, tmp_path):
    folder = tmp_path / "files"
    coordctl(shop, f"deploy --export {folder}")
    assert "is not empty" in coordctl(shop, f"deploy --export {folder}", code=2)
    assert folder.stat().st_mode & 0o777 == 0o700
    host = json.loads((folder / "hosts/n2/host.json").read_text())
    assert host["units"] == ["coordd@n2.service", AGENT, ROUTER, READER]
    written = {path for path in (folder / "hosts/n2/files").rglob("*") if path.is_file()}
    assert written == {folder / f"hosts/n2/files{file['path']}" for file in host["files"]}
    assert {path.name for path in written if path.suffix == ".key"} == {
        "n2.key",
        "member.key",
        "database.key",
    }

    [wheel] = (folder / "coord").glob("*.whl")
    zipfile.ZipFile(wheel).extractall(tmp_path / "installed")
    script = (
        "import sys; sys.path.insert(0, sys.argv.pop(1)); import coord.cli.main as cli\n"
        "assert cli.__file__.startswith(sys.path[0]); cli.main()"
    )
    again = (tmp_path / "installed", "deploy", "--export", tmp_path / "again")
    subprocess.run([sys.executable, "-c", script, *again], cwd=shop, check=True)
    names = (zipfile.ZipFile(one) for one in (wheel, tmp_path / "again/coord" / wheel.name))
    first, second = ({entry.filename: entry.CRC for entry in one.infolist()} for one in names)
    assert first == second


@pytest.mark.parametrize(
    ("state", "masked"),
    [("inactive disabled", True), ("active enabled", False), ("inactive masked", False)],
)
def test_a_service_that_would_take_a_port_is_masked(shop, facts, state, masked):
    facts["service"]["pgbouncer"] = state
    assert plan(shop, facts).masks == ["pgbouncer.service"] * masked


def test_a_pinned_version_selects_package_and_programs_or_refuses_the_host(shop, facts):
    edit(shop / "deploy.toml", '"auto"', '"17"')
    assert "this host has 15" in plan(shop, facts).problems[0]
    facts["versions"]["postgres"] = "18\n17"
    planned = plan(shop, facts)
    assert (planned.problems, planned.packages) == ([], ["postgresql-17"])
    assert b'programs = "/usr/lib/postgresql/17/bin"' in planned.steps[1].write[0].content


def test_a_host_that_cannot_run_programs_in_opt_is_refused(shop, facts):
    facts["host"]["package"], facts["mount"]["/var/lib"] = "", "rw,noexec,errors=remount-ro"
    assert plan(shop, facts).problems == []
    facts["mount"]["/opt/coord"] = "rw,noexec"
    assert "option noexec" in plan(shop, facts).problems[0]


def test_a_new_python_gets_the_library_of_an_adopted_database(shop, facts):
    del facts["host"]["package"]
    facts["library"]["mariadb"] = "lost"
    assert plan(shop, facts).install == "digest mariadb postgres"


@pytest.mark.parametrize(
    ("new", "action"), [("", UnitAction.NONE), (",x:7101", UnitAction.RESTART)]
)
def test_a_router_restarts_for_a_new_endpoint_but_not_for_one_less(shop, facts, new, action):
    edit(shop / "services/db/hosts/n1/router.env", ",10.0.0.3:7101", new)
    assert actions(shop, facts) == {ROUTER: action}


def test_an_agent_restarts_for_a_new_identity_but_not_for_a_renewed_certificate(shop, facts):
    coordctl(shop, "certs renew db@n1")
    assert actions(shop, facts)[AGENT] == UnitAction.RELOAD
    edit(shop / "cluster.toml", '"db@n1"', '"db@n1@2"')
    coordctl(shop, "certs issue db@n1@2 --client")
    assert actions(shop, facts)[AGENT] == UnitAction.RESTART
