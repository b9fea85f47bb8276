"""What deploy/setup-debian plans to do, and the drop-ins that it installs.

scripts/long/test-vms runs both for real.
"""

import os
import shlex
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow

ROOT = Path(__file__).parents[2]
DEPLOY = ROOT / "deploy"
WHEEL = "coord-1.0-py3-none-any.whl"


def plan(*options, node=("--node", "n1", "--config", ROOT / "cluster.toml")):
    command = [DEPLOY / "setup-debian", "--dry-run", *node, *options]
    return subprocess.run(command, capture_output=True, text=True)


def test_with_wheels_it_needs_no_package_index(tmp_path):
    (tmp_path / WHEEL).touch()
    commands = plan("--wheels", tmp_path).stdout.splitlines()
    installs = [command for command in commands if "pip install" in command]
    assert installs
    for command in installs:
        assert f"--no-index --find-links {tmp_path} " in command
        assert str(tmp_path / WHEEL) in command
    assert not any("apt-get -q update" in command for command in commands)


@pytest.mark.parametrize(
    ("wheels", "remedy"),
    [([], "pip wheel --wheel-dir"), ([WHEEL, "coord-2.0-py3-none-any.whl"], "--package")],
)
def test_it_refuses_a_folder_without_exactly_one_wheel_of_coord(tmp_path, wheels, remedy):
    for name in wheels:
        (tmp_path / name).touch()
    refused = plan("--wheels", tmp_path)
    assert (refused.returncode, refused.stdout) == (2, "")
    assert remedy in refused.stderr


@pytest.mark.parametrize(
    ("databases", "extras"),
    [
        (["postgres"], "postgres"),
        (["mariadb"], "mariadb"),
        (["postgres", "mysql"], "postgres,mariadb"),
    ],
)
def test_it_installs_the_client_library_of_a_database(databases, extras):
    commands = plan(*(word for name in databases for word in ("--database", name))).stdout
    install = ["/opt/coord/bin/pip", "install", "--quiet", "--upgrade"]
    assert [*install, f"{ROOT.resolve()}[{extras}]"] in map(shlex.split, commands.splitlines())
    assert "systemctl restart coordd@n1.service" in commands
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    assert set(extras.split(",")) <= project["optional-dependencies"].keys()


def test_a_database_host_needs_no_node():
    planned = plan("--database", "postgres", node=())
    assert planned.returncode == 0
    assert "/etc/coord/agents" in planned.stdout
    assert "coord-agent@.service" in planned.stdout
    assert "cluster.toml" not in planned.stdout
    services = [line for line in planned.stdout.splitlines() if line.startswith("systemctl")]
    assert services == ["systemctl daemon-reload "]


@pytest.mark.parametrize(
    "options",
    [
        [],
        ["--database"],
        ["--database", "oracle"],
        ["--database", "postgres", "--node", "n1"],
        ["--database", "postgres", "--certs", "certs"],
    ],
)
def test_it_refuses_incomplete_options(options):
    refused = plan(*options, node=())
    assert (refused.returncode, refused.stdout) == (2, "")
    assert "--database" in refused.stderr


def test_it_installs_the_virtual_ip_script_and_the_drop_ins():
    commands = plan().stdout
    assert f"/usr/local/lib/coord {DEPLOY}/virtual-ip" in commands
    for drop_in in DEPLOY.glob("systemd/drop-ins/*"):
        assert str(drop_in) in commands


@pytest.mark.needs("systemd")
@pytest.mark.parametrize(
    ("drop_in", "capabilities"),
    [("virtual-ip.conf", "cap_net_admin cap_net_raw"), ("ping.conf", "cap_net_raw")],
)
def test_a_drop_in_grants_only_its_capabilities(tmp_path, drop_in, capabilities):
    unit = tmp_path / "coord-agent@payments.service"
    text = (DEPLOY / "systemd/coord-agent@.service").read_text()
    unit.write_text(text.replace("/opt/coord/bin/", f"{Path(sys.executable).parent}/"))
    (tmp_path / f"{unit.name}.d").mkdir()
    shutil.copy(DEPLOY / "systemd/drop-ins" / drop_in, tmp_path / f"{unit.name}.d")
    dump = subprocess.run(
        ("systemd-analyze", "verify", "--man=no", unit),
        env={**os.environ, "SYSTEMD_LOG_LEVEL": "debug"},
        capture_output=True,
        text=True,
    ).stdout
    lines = [line.strip() for line in dump.splitlines()]
    assert f"CapabilityBoundingSet: {capabilities}" in lines
    assert f"AmbientCapabilities: {capabilities}" in lines


@pytest.mark.needs("namespaces")
def test_clear_removes_only_the_virtual_ips_that_were_recorded(tmp_path):
    script = """
        ip address add 10.9.9.1/24 dev lo
        "$1" add 10.9.9.9/24 lo
        "$1" add 10.9.8.8/24 lo
        "$1" clear
        "$1" clear
        ip -o address show dev lo
    """
    unshare = ("unshare", "--net", *(("--map-root-user",) if os.geteuid() else ()))
    result = subprocess.run(
        (*unshare, "sh", "-ec", script, "sh", DEPLOY / "virtual-ip"),
        env={**os.environ, "COORD_VIRTUAL_IPS": str(tmp_path)},
        capture_output=True,
        text=True,
        check=True,
    )
    assert [line.split()[3] for line in result.stdout.splitlines()] == ["10.9.9.1/24"]
    assert list(tmp_path.iterdir()) == []


def test_needrestart_is_kept_from_every_unit_and_from_nothing_else():
    rules = DEPLOY / "systemd/needrestart.conf"
    assert f"{rules} /etc/needrestart/conf.d/coord.conf" in plan().stdout
    units = [path.name.replace("@", "@a.read") for path in DEPLOY.glob("systemd/*.service")]
    script = """
        $nrconf{override_rc} = {qr(^dbus) => 0};
        do(shift) // die;
        %rules = %{$nrconf{override_rc}};
        for $unit (@ARGV) { print "$unit " if grep { $unit =~ $_ && !$rules{$_} } keys %rules }
    """
    command = ["perl", "-e", script, rules, *units, "dbus.service", "coordinator@a.service"]
    assert subprocess.check_output(command, text=True).split() == [*units, "dbus.service"]
