"""A cluster's directory from `coordctl init`, and hosts that run what it says."""

import getpass
import os
import pwd
import re
import shlex
import shutil
import subprocess
import sys
from collections import defaultdict
from contextlib import chdir
from pathlib import Path

from click.testing import CliRunner

from coord.cli.main import cli
from coord.deployment.loading.directory import load
from coord.deployment.package import deploy_files
from tests.support.releases.recordings import RELEASES

BIN = Path(sys.executable).parent
UNSET = {name: None for name in os.environ if name.startswith("COORD_")}
WITH_DIRECTORY = {f"0.{minor}.0": release for minor, release in enumerate(RELEASES[2:], 2)}
"""By version, the releases that have `coordctl init`. The first two are both 0.1.0."""


def coordctl(directory, line, code=0, typed=None):
    """Runs in this process, and returns the output. `code` None accepts any exit code."""
    with chdir(directory):
        result = CliRunner().invoke(
            cli, shlex.split(line), typed, env=UNSET, catch_exceptions=False
        )
    assert code in (None, result.exit_code), result.output
    return result.output


class ReleasedPrograms:
    """An earlier release's programs in `folder`, also for the hosts of tests.support.ssh_hosts."""

    def __init__(self, version, folder):
        self.folder = WITH_DIRECTORY[version].unpack(folder)
        shutil.copytree(deploy_files(), folder / "deploy")
        (info := folder / f"coord-{version}.dist-info").mkdir()
        (info / "METADATA").write_text(f"Metadata-Version: 2.1\nName: coord\nVersion: {version}\n")
        for name in ("coordd", "coordctl", "coord-agent"):
            line = f'PYTHONPATH=/opt/coord/release exec {BIN / name} "$@"'
            (folder / name).write_text(f"#!/bin/sh\n{line}\n")
            (folder / name).chmod(0o755)

    def coordctl(self, directory, line):
        variables = {name: value for name, value in os.environ.items() if name not in UNSET}
        variables["PYTHONPATH"] = str(self.folder)
        command = [BIN / "coordctl", *shlex.split(line)]
        subprocess.run(command, cwd=directory, env=variables, check=True, timeout=240)


def released_directory(folder, addresses, options):
    """As 0.2.0 writes it, with the service `orders`."""
    old = ReleasedPrograms("0.2.0", folder / "old")
    old.coordctl(folder, f"init shop {addresses}")
    old.coordctl(folder / "shop", f"service add orders {options}")
    return folder / "shop"


def tolerate_delays(directory):
    """On a busy machine, an election would end a drill, and a late heartbeat move a primary."""
    with (directory / "cluster.toml").open("a") as file:
        file.write(
            '\n[timing]\nlease_default = "12s"\nelection_min = "1s"\nelection_max = "1500ms"\n'
        )


def edit(path, old, new):
    assert old in path.read_text()
    path.write_text(path.read_text().replace(old, new))


class LocalHosts:
    """Each host is a folder, into which its absolute paths are moved, and each port a free one.

    The services' user is `nobody`, which like a new user owns nothing on this machine.
    """

    ADDRESSES = "127.0.0.1 127.0.0.2 127.0.0.3"

    def __init__(self, cluster, directory):
        """`cluster` from tools.harness.databases provides ports, and ends the processes."""
        self.cluster = cluster
        self.ports = defaultdict(cluster.free_port)
        self.hosts = load(directory).hosts
        self.user = "nobody" if os.geteuid() == 0 else getpass.getuser()
        for host in self.hosts:
            for unit in host.units:
                self.write(host, unit)
                if unit.user:
                    (home := self.path(host, f"/var/lib/{unit.user}")).mkdir(0o700, True, True)
                    home.parent.chmod(0o755)
                    shutil.chown(home, self.user)
        config = directory / "cluster.toml"
        config.write_text(self._localize(self.hosts[0], config.read_text()))

    def write(self, host, unit):
        for file in unit.files:
            path = self.path(host, file.path)
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(self._localize(host, file.content.decode()))
            if path.suffix == ".key" and unit.user:  # Databases check the mode of a key.
                path.chmod(0o600 if os.geteuid() else file.mode)
                os.chown(path, -1, pwd.getpwnam(self.user).pw_gid)

    def path(self, host, path):
        return self.cluster.dir / host.name / path.lstrip("/")

    def _localize(self, host, text):
        text = text.replace("--listen *:", f"--listen {host.ssh}:")
        text = re.sub(r"(127\.0\.0\.\d):(\d+)", lambda at: f"{at[1]}:{self.ports[at[2]]}", text)
        text = re.sub(r'account = ".*"', f'account = "{self.user}"\nlisten = "{host.ssh}"', text)
        return re.sub(r'(?<=[\s"=])/(?=etc/|var/)', f"{self.path(host, '')}/", text)

    def command(self, host, unit):
        """As the unit's template has it."""
        name = unit.instance
        if unit.kind == "node":
            config = self.path(host, "/etc/coord/cluster.toml")
            return [BIN / "coordd", "--config", config, "--node", name]
        if unit.kind == "agent":
            config = self.path(host, f"/etc/coord/agents/{name}.toml")
            return [BIN / "coord-agent", "--config", config]
        text = self.path(host, f"/etc/coord/routers/{name}.env").read_text()
        variables = re.findall(r"(?m)^COORD_.*", text)
        options = re.search(r"(?m)^OPTIONS=(.*)", text)[1].split()
        state = self.path(host, f"/var/lib/coord-router/{name}")
        (group,) = re.findall(r"(?m)^ROUTER_GROUP=(.*)", text) or [name]
        return [*variables, BIN / "coordctl", "router", group, "--state", state, *options]

    def start(self, kind, hosts=None):
        for host in hosts or self.hosts:
            for unit in host.units:
                if unit.kind == kind:
                    self.cluster.spawn(f"{host.name}-{unit.name}", *self.command(host, unit))
