"""The Node.js SDK's example, with its packages, on deployed hosts."""

import json
import os
import re
import shutil
import subprocess
from urllib.request import urlopen

import pytest

from coord.daemon.local import _reserve_ports
from tests.support.directories import BIN, coordctl, edit, tolerate_delays
from tests.support.node_sdk import SDK, install_sdk
from tests.support.requirements import require, unavailable
from tests.support.ssh_hosts import Hosts, separate

pytestmark = [pytest.mark.slow, pytest.mark.life_cycle]

ADDRESSES = {"n1": "127.0.0.1", "n2": "127.0.0.2"}


def test_the_example_passes_a_drill_and_an_update(tmp_path, monkeypatch, request):
    require("namespaces")
    if os.geteuid():
        unavailable("needs root, to create users on the hosts")
    site = tmp_path / "shop"
    coordctl(tmp_path, f"init shop {ADDRESSES['n1']}")
    tolerate_delays(site)
    project = install_sdk(tmp_path)
    (site / "services/billing").mkdir(parents=True)
    guide = re.search(r"(?s)## Deployment.*?```sh\n(.*?)```", (SDK / "README.md").read_text())[1]
    pack, add, _ = guide.replace("\\\n", "").replace("~/billing", str(project)).splitlines()
    subprocess.run(pack, shell=True, cwd=site, check=True)
    monkeypatch.setenv("PATH", f"{tmp_path}:{BIN}", prepend=":")
    reservation, port = _reserve_ports()
    request.addfinalizer(reservation.close)
    request.addfinalizer(Hosts(tmp_path, ADDRESSES.values()).close)

    def ask_primary():
        groups = json.loads(coordctl(site, "status -o json"))["groups"]
        (primary,) = (one for group in groups for one in group["members"] if one["slots"])
        with urlopen(f"http://{primary['address']}", timeout=60) as response:
            return response.read().decode()

    add = add.replace("8000", f"{port + 3} --host n1 --host n2={ADDRESSES['n2']}")
    coordctl(site, add.removeprefix("coordctl ").replace(" node ", f" {shutil.which('node')} "))
    separate(site, port)
    coordctl(site, "deploy")
    first = ask_primary()
    coordctl(site, "drill run billing")
    assert {first, ask_primary()} == set(ADDRESSES)
    edit(project / "service.mjs", "response.end(id)", "response.end(`new ${id}`)")
    subprocess.run(pack, shell=True, cwd=site, check=True)
    assert "switching billing over" in coordctl(site, "deploy")
    assert ask_primary() == f"new {first}"
