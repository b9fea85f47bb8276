"""The CA rotation of docs/how-to/maintain-manually.md, on three real nodes with real members.

Each machine is a directory. `sudo` and `systemctl` are stubs, and the test copies the files that
the guide tells the reader to copy.
"""

import asyncio
import http.client
import os
import re
import shutil
import socket
import ssl
import sys
from contextlib import asynccontextmanager, closing
from pathlib import Path

import grpc
import pytest

import coord
from coord.api.v1 import discovery_pb2, discovery_pb2_grpc
from coord.config.certs import create_authority, issue
from coord.daemon.local import LocalCluster
from tools.polling import eventually

pytestmark = pytest.mark.slow

GUIDE = Path(__file__).parents[2] / "docs/how-to/maintain-manually.md"
NODES = ("n1", "n2", "n3")
TIMEOUT_S = 60
SECURITY = """
ca = "certs/ca.crt"
cert = "certs/{node}.crt"
key = "certs/{node}.key"
pages = "certificate"
[client]
cert = "certs/anna.crt"
key = "certs/anna.key"
[[access]]
name = "anna"
role = "admin"
[[access]]
name = "gateway"
role = "member"
"""
STUBS = """
sudo() { "$@"; }
install() { command install "${@:3}"; }  # Without the group.
systemctl() { [[ $* == "reload coordd@$MACHINE" ]] && kill -HUP "$NODE_PID"; }
"""


class Machines:
    """A workstation with the CA, three nodes and a member host."""

    def __init__(self, root):
        self.root, self.workstation = root, root / "workstation"
        self.certs = self.workstation / "certs"
        create_authority(self.certs)
        for name in NODES:
            issue(self.certs, name, hosts=["127.0.0.1"])
        for name in ("anna", "gateway"):
            issue(self.certs, name, kind="client")
        for name in (*NODES, "gateway"):
            self.copy(name, root / name / "etc")
        self.old = shutil.copytree(self.certs, root / "old")
        self.cluster = LocalCluster(
            root,
            security=SECURITY,
            settings='[[group]]\nname = "payments"\nlease = "6s"\n',
            credentials=tls_in(self.old, "anna").credentials(),
        )
        config = self.cluster.config.read_text()
        (self.workstation / "cluster.toml").write_text(config)
        self.cluster.config.write_text(config.replace('"certs/', '"{node}/etc/'))

    def copy(self, name, target):
        target.mkdir(parents=True, exist_ok=True)
        for file in ("ca.crt", f"{name}.crt", f"{name}.key"):
            shutil.copy(self.certs / file, target)

    async def follow(self, section):
        for place, commands in re.findall(r"^```sh\n# on (.*?)\n(.*?)^```", section, re.M | re.S):
            names = {"the workstation": [], "each node": NODES, "each member host": ["gateway"]}
            if not names[place]:
                await self.run("workstation", commands)
            for name in names[place]:
                self.copy(name, self.root / name / "certs")
                own = commands.replace("n1", name).replace("/etc/coord/certs", "etc")
                await (self.run_on_node if name in NODES else self.run)(name, own)

    async def run_on_node(self, name, commands):
        log = self.root / f"{name}.log"
        reloads = log.read_text().count("certificates reloaded")
        await self.run(name, commands, NODE_PID=str(self.cluster.nodes[name].process.pid))
        await eventually(lambda: log.read_text().count("certificates reloaded") > reloads)

    async def run(self, machine, commands, **variables):
        environment = {key: value for key, value in os.environ.items() if "COORD_" not in key}
        environment["PATH"] = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
        shell = await asyncio.create_subprocess_exec(
            *("bash", "-euc", STUBS + commands),
            cwd=self.root / machine,
            env=environment | variables | {"MACHINE": machine},
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.STDOUT,
        )
        output, _ = await asyncio.wait_for(shell.communicate(), TIMEOUT_S)
        assert shell.returncode == 0, commands + output.decode()


def tls_in(folder, name, ca=None):
    return coord.Tls(
        ca=ca or folder / "ca.crt", cert=folder / f"{name}.crt", key=folder / f"{name}.key"
    )


def context_for(tls):
    context = ssl.create_default_context(cafile=tls.ca)
    context.load_cert_chain(tls.cert, tls.key)
    return context


def page_status(browser):
    """None if the connection is closed or refused."""
    try:
        browser.request("GET", "/v1/groups")
        response = browser.getresponse()
        response.read()
    except (ConnectionError, ssl.SSLError):
        return None
    return response.status


@asynccontextmanager
async def locked_out_afterwards(node, tls):
    """Opens a page and a gRPC stream with `tls`. After the block, neither the open connections nor
    a resumed TLS session may work."""
    context = context_for(tls)
    browser = http.client.HTTPSConnection(node.http, context=context, timeout=TIMEOUT_S)
    async with grpc.aio.secure_channel(node.api, tls.credentials()) as channel:
        stub = discovery_pb2_grpc.DiscoveryServiceStub(channel)
        watch = stub.Watch(discovery_pb2.WatchRequest(), timeout=TIMEOUT_S)
        await anext(aiter(watch))
        with closing(browser):
            assert page_status(browser) == 200
            session = browser.sock.session
            yield
            assert page_status(browser) is None
        with pytest.raises(grpc.aio.AioRpcError, match="no longer trusted"):
            [change async for change in watch]
        with pytest.raises(grpc.aio.AioRpcError, match="no longer trusted"):
            await stub.ListNodes(discovery_pb2.ListNodesRequest(), timeout=TIMEOUT_S)
    with closing(browser):
        connection = socket.create_connection((browser.host, browser.port), TIMEOUT_S)
        browser.sock = context.wrap_socket(
            connection, server_hostname=browser.host, session=session
        )
        assert page_status(browser) is None


async def test_rotation_moves_no_primary_and_locks_out_the_old_ca(tmp_path, monkeypatch):
    # The members notice their new files only when a node refuses the old ones.
    monkeypatch.setattr("coord.client.transport.pool.RELOAD_S", 3600)
    section = GUIDE.read_text().partition("## Rotate the CA")[2].partition("\n## ")[0]
    _, trust_both, replace_all, retire = section.split("\n### ")
    machines = Machines(tmp_path)
    demotions, now_s = [], asyncio.get_running_loop().time
    async with machines.cluster as cluster:
        options = {
            "endpoints": cluster.endpoints,
            "tls": tls_in(tmp_path / "gateway/etc", "gateway"),
        }
        async with coord.Member("payments", "a", on_demote=demotions.append, **options) as primary:
            await eventually(primary.is_primary)
            term, node = primary.term(), cluster.nodes["n1"]
            async with coord.Member("payments", "b", **options):
                await machines.follow(trust_both)
                await machines.follow(replace_all)
                both = shutil.copy(machines.certs / "ca.crt", tmp_path / "both.crt")
                async with locked_out_afterwards(node, tls_in(machines.old, "anna", both)):
                    await machines.follow(retire)
                context = context_for(tls_in(machines.certs, "anna"))
                with closing(http.client.HTTPSConnection(node.http, context=context)) as browser:
                    assert page_status(browser) == 200

                # Only a heartbeat from after the rotation can extend the lease this far.
                beyond_s = now_s() + primary.lease_ms / 1000
                await eventually(lambda: now_s() + primary.lease_left_ms() / 1000 > beyond_s)
                assert (primary.term(), demotions) == (term, [])
