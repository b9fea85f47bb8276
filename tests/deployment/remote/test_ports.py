"""`service add` names the ports to open, and `deploy` tries them."""

import re
import subprocess
import sys
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace

import pytest

from coord.config import load
from coord.deployment.loading import directory
from coord.deployment.remote import ports
from tests.support.agent.lan import Lan
from tests.support.directories import coordctl

pytestmark = pytest.mark.slow

SCRIPT = Path(ports.__file__).with_name("remote.sh").read_text()
LISTEN = "import socket, sys; s = socket.create_server(('', 5432)); print(); sys.stdin.read()"


@pytest.fixture
def shop(tmp_path):
    coordctl(tmp_path, "init shop 192.0.2.11 192.0.2.12 192.0.2.13")
    return tmp_path / "shop"


def test_a_new_service_names_its_ports(shop):
    output = coordctl(shop, "service add db --database postgres --router 6432 --read-router 6433")
    assert "firewalls: 5432 between these hosts, and 6432 and 6433 for callers." in output
    assert "firewalls: 80 for callers." in coordctl(shop, "service add web --port 80 -- true")
    assert "firewalls" not in coordctl(shop, "service add job -- true")


def connection_to(host):
    def try_call(*arguments):
        function = re.search(r"(?ms)^try_ports\(\).*?^}", SCRIPT)[0]
        done = host.run("bash", "-euc", f'{function}\n"$@"', "bash", *arguments)
        assert not done.stderr
        return done.returncode, done.stdout

    return SimpleNamespace(try_call=try_call)


@pytest.mark.extended
@pytest.mark.needs("namespaces", "nft")
def test_only_blocked_ports_are_named(shop):
    coordctl(shop, "service add db --database postgres --router 6432")
    hosts, config = directory.load(shop).hosts, load(shop / "cluster.toml")
    with closing(Lan(shop)) as lan:
        n1, n2, n3 = nets = [lan.add_host(host.name, shop) for host in hosts]
        connections = dict(zip(hosts, map(connection_to, nets), strict=True))
        command = (*n2.enter, sys.executable, "-uc", LISTEN)
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as server:
            assert server.stdout.readline()
            assert ports.blocked_ports(connections, config) == []
            n1.block(7001, "drop", n3.ip)
            n2.block(5432, "reject")
            n3.block(6432, "drop")
            assert sorted(ports.blocked_ports(connections, config)) == [
                "n1, n2 cannot connect to a router of db on n3; "
                "open 192.0.2.13:6432 in the firewall",
                "n1, n3 cannot connect to db on n2; open 192.0.2.12:5432 in the firewall",
                "n3 cannot connect to the node on n1; open 192.0.2.11:7001 in the firewall",
            ]
