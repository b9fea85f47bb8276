"""A real HAProxy with deploy/haproxy/haproxy-tls.cfg, in front of a cluster with TLS."""

import asyncio
import socket
import ssl
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from functools import partial
from pathlib import Path

import pytest
from aiohttp import ClientSession, web
from aiohttp.test_utils import RawTestServer

import coord
from coord.config.certs import create_authority, issue
from coord.daemon.local import LOOPBACK, spawn
from tests.support.requirements import find_program
from tools.harness.secure_cluster import SecureCluster
from tools.polling import eventually

SHIPPED = Path(__file__).parents[2] / "deploy/haproxy/haproxy-tls.cfg"
MEMBERS = ("db-1", "db-2", "db-3")
GROUP = '[[group]]\nname = "orders"\nlease = "30s"\n'
TIMEOUT_S = 30

pytestmark = [pytest.mark.slow, pytest.mark.needs("haproxy")]


class Proxy:
    def __init__(self, cluster):
        self.primary, self.standbys, self.checks = cluster.spare_ports[:3]
        self.log = cluster.folder / "haproxy.log"

    async def logged(self, text):
        return text in self.log.read_text()

    async def leads_to(self, port, name):
        """Whether a connection for each member reaches this one."""
        with suppress(OSError):
            for _ in MEMBERS:
                reader, writer = await asyncio.open_connection(LOOPBACK, port)
                answer = await reader.readline()
                writer.close()
                if answer.decode().strip() != name:
                    return False
            return True


async def serve_name(name, reader, writer):
    writer.write(f"{name}\n".encode())
    with suppress(OSError):
        await reader.read()
    writer.close()


@asynccontextmanager
async def haproxy(cluster, *, node_checks="inter 500ms fastinter 100ms"):
    """Runs HAProxy, and for each member a server that sends the member's name."""
    proxy = Proxy(cluster)
    changes = {
        "7200": str(proxy.checks),
        "*:5000": f"{LOOPBACK}:{proxy.primary}",
        "*:5001": f"{LOOPBACK}:{proxy.standbys}",
        "/etc/haproxy/coord-ca.crt": str(cluster.ca),
        # A busy test machine can delay all nodes at once.
        "timeout connect 200ms": "timeout connect 5s\n    timeout check 5s",
        "timeout server 300ms": "timeout server 5s",
        "inter 500ms fastinter 100ms": node_checks,
        "timeout check 1s": "timeout check 15s",
    }
    async with AsyncExitStack() as stack:
        for number, name in enumerate(MEMBERS, 1):
            port = cluster.spare_ports[2 + number]
            server = await asyncio.start_server(partial(serve_name, name), LOOPBACK, port)
            stack.callback(server.close)
            changes[f"10.0.0.1{number}:5432"] = f"{LOOPBACK}:{port}"
            changes[f"10.0.0.{number}:7201"] = cluster.nodes[f"n{number}"].http
        config = SHIPPED.read_text()
        for old, new in changes.items():
            assert old in config
            config = config.replace(old, new)
        (file := cluster.folder / "haproxy.cfg").write_text(config)
        process = await spawn(find_program("haproxy"), "-db", "-f", str(file), log=proxy.log)
        stack.push_async_callback(process.wait)
        stack.callback(process.kill)
        yield proxy


@asynccontextmanager
async def fake_nodes(cluster, answer, certificate=lambda node: node):
    """Serves the nodes' HTTP ports. `answer(node, path)` returns the status."""

    async def handle(node, request):
        return web.Response(status=answer(node, request.path))

    async with AsyncExitStack() as stack:
        stack.push_async_callback(cluster.close)
        for name, node in cluster.nodes.items():
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            files = (cluster.certs / f"{certificate(name)}.{kind}" for kind in ("crt", "key"))
            context.load_cert_chain(*files)
            runner = web.ServerRunner(web.Server(partial(handle, name)))
            await runner.setup()
            stack.push_async_callback(runner.cleanup)
            port = int(node.http.rpartition(":")[2])
            await web.TCPSite(runner, LOOPBACK, port, ssl_context=context).start()
        yield


async def test_clients_follow_the_primary_and_survive_the_loss_of_a_node(tmp_path):
    # The strictest settings: HAProxy has neither a certificate nor a token.
    cluster = SecureCluster(tmp_path, GROUP, require_client_cert=True, pages="certificate")
    certs = cluster.certs
    tls = coord.Tls(ca=cluster.ca, cert=certs / "member.crt", key=certs / "member.key")
    member = partial(coord.Member, "orders", endpoints=cluster.endpoints, tls=tls)
    async with cluster, haproxy(cluster) as proxy, AsyncExitStack() as first:
        await first.enter_async_context(member("db-1"))
        await eventually(lambda: proxy.leads_to(proxy.primary, "db-1"))
        async with member("db-2"):
            await eventually(lambda: proxy.leads_to(proxy.standbys, "db-2"))
            reader, writer = await asyncio.open_connection(LOOPBACK, proxy.primary)
            assert await reader.readline() == b"db-1\n"

            leader = await cluster.leader()
            follower = next(name for name in cluster.nodes if name != leader)
            await cluster.kill(follower)
            await eventually(lambda: proxy.logged(f"coord/{follower} is DOWN"))
            assert await proxy.leads_to(proxy.primary, "db-1")
            assert not reader.at_eof()

            await first.aclose()
            await eventually(lambda: proxy.leads_to(proxy.primary, "db-2"))
            with suppress(ConnectionResetError):
                assert await asyncio.wait_for(reader.read(), TIMEOUT_S) == b""
            writer.close()


async def test_nodes_that_have_just_lost_the_majority_do_not_close_connections(tmp_path):
    """Holds the moment in which HAProxy has not yet seen their /readyz fail."""
    cluster, asked = SecureCluster(tmp_path, GROUP), []

    def answer(node, path):
        if path == "/primary/orders/db-1":
            asked.append(node)
            # HAProxy decides by its first check alone, so the majority is lost only after that.
            return 200 if node == "n3" or len(asked) == 1 else 503
        return 200 if path == "/readyz" else 503

    async def checked_often():
        return len(asked) > 12

    async with fake_nodes(cluster, answer), haproxy(cluster) as proxy:
        await eventually(checked_often)
        assert not await proxy.logged("orders/db-1 is DOWN")


async def test_overlapping_checks_each_reach_the_one_node_that_knows(tmp_path):
    cluster, knowing = SecureCluster(tmp_path, GROUP), ""

    def answer(node, path):
        return 200 if path == "/readyz" or node == knowing else 503

    # The interval also limits a check's TLS handshake, which the 50 others can delay.
    patient = haproxy(cluster, node_checks="inter 60s")
    async with fake_nodes(cluster, answer), patient as proxy, ClientSession() as client:

        async def check(path="/primary/orders/db-1"):
            async with client.get(f"http://{LOOPBACK}:{proxy.checks}{path}") as response:
                return response.status

        await eventually(lambda: check("/readyz"), ignoring=(OSError,))
        assert await check() == 503
        for knowing in cluster.nodes:
            statuses = await asyncio.gather(*(check() for _ in range(50)))
            assert set(statuses) == {200}, f"{statuses.count(503)} checks missed {knowing}"


@pytest.mark.parametrize("survivor", ["n1", "n3"])
async def test_checks_pass_while_only_one_node_is_ready(tmp_path, survivor):
    cluster = SecureCluster(tmp_path, GROUP)

    def answer(node, path):
        return 200 if node == survivor else 503

    async with fake_nodes(cluster, answer), haproxy(cluster) as proxy, ClientSession() as client:
        for node in cluster.nodes.keys() - {survivor}:
            await eventually(partial(proxy.logged, f"coord/{node} is DOWN"))
        async with client.get(f"http://{LOOPBACK}:{proxy.checks}/primary/orders/db-1") as response:
            assert response.status == 200


async def test_only_the_named_nodes_of_the_ca_are_trusted(tmp_path):
    cluster = SecureCluster(tmp_path, GROUP)
    create_authority(tmp_path / "other")
    for file in issue(tmp_path / "other", "n2"):
        file.rename(cluster.certs / f"foreign{file.suffix}")
    certificates = {"n1": "n3", "n2": "foreign", "n3": "n3"}

    async def refuses(node):
        """HAProxy logs only the first reason, which is a timeout if this process was busy."""
        async with haproxy(cluster) as proxy:
            await eventually(partial(proxy.logged, f"coord/{node} is DOWN"))
        refused = await proxy.logged(f"coord/{node} is DOWN, reason: Layer6 invalid")
        proxy.log.unlink()
        return refused

    async with fake_nodes(cluster, lambda *_: 200, certificates.get):
        for node in ("n1", "n2"):
            await eventually(partial(refuses, node))


@pytest.mark.parametrize("name", ["haproxy.cfg", "haproxy-tls.cfg", "agents.cfg"])
async def test_a_client_that_is_being_connected_to_a_lost_primary_is_closed(tmp_path, name):
    checks, status = asyncio.Queue(), 200

    async def check(request):
        checks.put_nowait(request)
        return web.Response(status=status)

    async with AsyncExitStack() as stack:
        front, lost = (
            stack.enter_context(socket.create_server((LOOPBACK, 0), backlog=0)) for _ in range(2)
        )
        # With its backlog full, the port is as silent as a lost host.
        stack.enter_context(socket.create_connection(lost.getsockname()))
        health = await stack.enter_async_context(RawTestServer(check))
        config = SHIPPED.with_name(name).read_text().partition("server db-1")[0]
        config = config.replace("*:5000", f"fd@{front.fileno()}")
        config += f"server db-1 {LOOPBACK}:{lost.getsockname()[1]} check port {health.port}\n"
        config += "timeout connect 1h\n"
        (file := tmp_path / name).write_text(config)
        reader, writer = await asyncio.open_connection(*front.getsockname())
        stack.callback(writer.close)
        process = await asyncio.create_subprocess_exec(
            find_program("haproxy"), "-db", "-f", file, pass_fds=[front.fileno()]
        )
        stack.push_async_callback(process.wait)
        stack.callback(process.kill)
        async with asyncio.timeout(TIMEOUT_S):
            for _ in range(2):
                await checks.get()
            status = 503
            with suppress(ConnectionResetError):
                assert await reader.read() == b""
