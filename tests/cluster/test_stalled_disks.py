"""What members, callers and operators see of real nodes whose disks are all slow or stalled."""

import asyncio
import signal
import ssl
from contextlib import AsyncExitStack, asynccontextmanager
from math import inf
from time import monotonic
from types import SimpleNamespace

import aiohttp
import dns.asyncquery
import dns.message
import grpc
import pytest
from click.testing import CliRunner

import coord
from coord.api.v1 import admin_pb2, admin_pb2_grpc, discovery_pb2, discovery_pb2_grpc
from coord.cli.main import cli
from coord.client.transport.channel import Tls
from coord.config.certs import create_authority, issue
from coord.core.levels import FEATURE_LEVEL
from coord.daemon.local import NO_PROXY, LocalCluster
from coord.deployment.rollout.gate import HealthGate
from tests.support import go
from tests.support.client.programs import Programs
from tests.support.cluster import failsafe
from tests.support.cluster.disks import Disks
from tests.support.ports import free_port
from tests.support.releases.installations import reaches_level, restart_node, run_from
from tests.support.releases.recordings import PREVIOUS
from tests.support.router import RouterProcess, post, until_answers
from tools.polling import eventually

pytestmark = pytest.mark.slow

LEASE_S = 3
GROUPS = "".join(f'[[group]]\nname = "{name}"\n' for name in ("g0", "g1", "g2", "job"))
SECURITY = """
ca = "certs/ca.crt"
cert = "certs/{node}.crt"
key = "certs/{node}.key"
[client]
cert = "certs/otto.crt"
key = "certs/otto.key"
[[access]]
name = "otto"
role = "admin"
"""
MEMBERS = """
import asyncio, contextlib, os, sys, coord

async def main():
    nodes, members = os.environ["COORD_ENDPOINTS"].split(","), []
    tls = coord.Tls(ca=sys.argv[1], cert=sys.argv[2], key=sys.argv[3]) if sys.argv[1:] else None
    async with contextlib.AsyncExitStack() as stack:
        lock = await stack.enter_async_context(coord.lock("job", tls=tls))
        for n in range(3):
            for name in "ab":
                at = nodes[n:] + nodes[:n]
                member = coord.Member(f"g{n}", name, endpoints=at, address="127.0.0.1:80", tls=tls)
                members.append(await stack.enter_async_context(member))
                await members[2 * n].until_primary()
        terms = [member.term() for member in members]
        await asyncio.sleep(2)  # The lock is renewed every second.
        print("holding")
        with contextlib.suppress(asyncio.CancelledError):  # A lost lock cancels its block.
            while lock.is_held() and terms == [member.term() for member in members]:
                await asyncio.sleep(0.02)
        print("lost:", lock.is_held(), terms, [member.term() for member in members])
        os._exit(1)

asyncio.run(main())
"""


class Site:
    """Nodes with DNS ports, and the ways to ask them."""

    def __init__(self, folder, tls, nodes=3, groups=""):
        self.disks = Disks(folder / "disks")
        self.tls_files, self.credentials, self.https = (), None, None
        if tls:
            ca = create_authority(folder / "certs")
            for number in range(1, nodes + 1):
                issue(folder / "certs", f"n{number}", hosts=["127.0.0.1"])
            cert, key = issue(folder / "certs", "otto", kind="client")
            self.tls_files = (ca, cert, key)
            self.credentials = Tls(ca=ca, cert=cert, key=key).credentials()
            self.https = ssl.create_default_context(cafile=ca)
            self.https.load_cert_chain(cert, key)
        self.cluster = cluster = LocalCluster(
            folder,
            nodes=nodes,
            settings=GROUPS + groups,
            places=[self.disks.place] * nodes,
            security=SECURITY if tls else "insecure = true",
            credentials=self.credentials,
        )
        self.dns_ports = {name: free_port() for name in cluster.nodes}
        config = cluster.config.read_text()
        for name, port in self.dns_ports.items():
            config = config.replace(f'"{name}"\n', f'"{name}"\ndns = "127.0.0.1:{port}"\n')
        cluster.config.write_text(config)

    def channel(self, node):
        if self.credentials:
            return grpc.aio.secure_channel(node.api, self.credentials, NO_PROXY)
        return grpc.aio.insecure_channel(node.api, NO_PROXY)

    async def get(self, node, path):
        url = f"{'https' if self.https else 'http'}://{node.http}{path}"
        async with aiohttp.ClientSession() as http, http.get(url, ssl=self.https or True) as page:
            return page.status, await page.text()

    async def coordctl(self, *words):
        arguments = ["--config", str(self.cluster.config), *words]
        result = await asyncio.to_thread(CliRunner().invoke, cli, arguments)
        return result.exit_code, " ".join(result.output.split())

    async def check_routing(self):
        for node in self.cluster.running:
            status, text = await self.get(node, "/primary/g0")
            assert status == 200, text
            query = dns.message.make_query("g0.coord.internal", "A")
            reply = await dns.asyncquery.tcp(query, "127.0.0.1", 10, self.dns_ports[node.name])
            assert [str(records[0]) for records in reply.answer] == ["127.0.0.1"]
            async with self.channel(node) as channel:
                assert (await watch(channel).read()).groups[0].slots[0].owner == "a"


def watch(channel):
    request = discovery_pb2.WatchRequest(group="g0")
    return discovery_pb2_grpc.DiscoveryServiceStub(channel).Watch(request, timeout=90)


@asynccontextmanager
async def holding(site, **variables):
    """Three primaries with standbys, and a lock, which must all keep their terms in the block."""
    with Programs(site.cluster.folder, site.cluster.endpoints) as programs:
        program = programs.start("-c", MEMBERS, *site.tls_files, **variables)
        await asyncio.to_thread(program.expect, "holding")
        try:
            yield
        finally:
            assert program.process.poll() is None, program.output()


async def check_explanations(site):
    cause = f"waiting for the disks of {', '.join(node.name for node in site.cluster.running)}"
    code, output = await site.coordctl("status")
    assert code == 0, output
    assert cause in output
    assert "no majority" not in output

    node = site.cluster.running[0]
    async with site.channel(node) as channel:
        admin = admin_pb2_grpc.AdminServiceStub(channel)
        discovery = discovery_pb2_grpc.DiscoveryServiceStub(channel)
        calls = [
            admin.CreateGroup(admin_pb2.CreateGroupRequest(name="x", request_id="x"), timeout=3),
            admin.Explain(admin_pb2.ExplainRequest(group="g0"), timeout=3),
            discovery.GetPrimary(discovery_pb2.GetPrimaryRequest(group="g0"), timeout=3),
        ]
        for call in calls:
            assert cause in await call.details()
    assert "lost the majority" not in (site.cluster.folder / f"{node.name}.log").read_text()

    # A deployment neither goes on, nor restarts nodes as if there were no primary to lose.
    replies = [await site.cluster.status(node.name) for node in site.cluster.running]
    client = SimpleNamespace(call=lambda *_: replies[0], call_each=lambda *_: (replies, []))
    gate = HealthGate(SimpleNamespace(timeout_ms=0, connect=lambda _: client), console=None)
    assert gate.look() is None
    assert cause in gate.why_unknown
    assert not gate.cluster_is_down()


@pytest.mark.parametrize(
    "variant",
    ["short", *(pytest.param(v, marks=pytest.mark.extended) for v in ("long", "old_sdk", "tls"))],
)
async def test_roles_outlast_a_stall_of_all_disks_in_which_the_leader_dies(tmp_path, variant):
    site = Site(tmp_path, tls=variant == "tls")
    sdk = {"PYTHONPATH": str(PREVIOUS.installed)} if variant == "old_sdk" else {}
    async with site.cluster as cluster, holding(site, **sdk):
        leader = await cluster.leader()
        async with site.channel(next(n for n in cluster.running if n.name != leader)) as channel:
            earlier_watch = watch(channel)
            await earlier_watch.read()
            site.disks.delay_syncs(inf)
            for second in range(30 if variant == "long" else 5):
                await asyncio.sleep(1)
                await site.check_routing()
                if second == 1:
                    await cluster.kill(leader)
            await check_explanations(site)
            site.disks.delay_syncs(0)
            await cluster.leader()
            await asyncio.sleep(LEASE_S + 1)  # The new leader finds only old renewals in its log.
            assert not earlier_watch.done()
        assert "3 of" in (await site.coordctl("status"))[1]


@pytest.mark.extended
@pytest.mark.needs("go", "haproxy")
@pytest.mark.parametrize("variant", ["five_nodes_with_tls", "upgraded"])
async def test_members_of_each_kind_and_their_callers_outlast_a_long_stall(tmp_path, variant):
    service, upgraded = go.build("examples/service", tmp_path / "service"), variant == "upgraded"
    groups = failsafe.group(lease="3s") + '[[group]]\nname = "go"\n[[group]]\nname = "late"\n'
    site = Site(tmp_path, tls=not upgraded, nodes=3 if upgraded else 5, groups=groups)
    cluster, files = site.cluster, dict(zip(("ca", "cert", "key"), site.tls_files, strict=False))
    variables = {f"COORD_{name.upper()}": str(file) for name, file in files.items()}
    access = {"endpoints": cluster.endpoints, "tls": Tls(**files) if files else None}
    for node in cluster.nodes.values() if upgraded else ():
        node.place = run_from(PREVIOUS.installed)

    async with cluster, AsyncExitStack() as stack:
        enter = stack.enter_async_context

        async def add_router(*options):
            own = variables | site.disks.variables
            router = RouterProcess(cluster, free_port(), *options, group="go", variables=own)
            await until_answers((await enter(router)).port, "a")
            return router

        programs = stack.enter_context(Programs(tmp_path / "disks", cluster.endpoints))
        in_go = programs.start("go", "a", f"127.0.0.1:{free_port()}", python=service, **variables)
        routers = [await add_router(), await add_router("--to", "owners")]
        await enter(holding(site, PYTHONPATH=str(PREVIOUS.installed)))
        in_failsafe = await enter(coord.Member("payments", "a", **access))
        term = (await in_failsafe.until_primary()).term
        await enter(coord.Member("payments", "b", **access))
        if upgraded:
            for name in cluster.nodes:
                await restart_node(cluster, name, site.disks.place)
            await reaches_level(cluster, FEATURE_LEVEL)
        await failsafe.until_ready(cluster, successors=2)
        leader = await cluster.leader()
        lock = await enter(coord.lock("late", **access))
        await asyncio.sleep(1.8)  # The lock is renewed every second.

        async def check_for(seconds):
            end_s = monotonic() + seconds  # Nodes vouch for at most `lease_max`.
            while monotonic() < end_s:
                await asyncio.sleep(1)
                await site.check_routing()
                assert {await post(router.port) for router in routers} == {"a"}
                assert (in_failsafe.term(), lock.is_held()) == (term, True)
                assert "stopping the work" not in in_go.output()

        site.disks.delay_syncs(inf)
        await check_for(2)
        await cluster.kill(leader)
        await check_for(28)
        routers.append(await add_router())
        site.disks.delay_syncs(0)
        await cluster.leader()
        await check_for(LEASE_S + 1)


@pytest.mark.extended
async def test_roles_outlast_syncs_of_a_second(tmp_path):
    site = Site(tmp_path, tls=False)
    async with site.cluster, holding(site):
        site.disks.delay_syncs(1)
        for _ in range(15):
            await asyncio.sleep(1)
            await site.check_routing()
        site.disks.delay_syncs(0)
        await asyncio.sleep(LEASE_S + 1)


async def test_a_running_node_makes_no_file_call_on_its_event_loop(tmp_path):
    site = Site(tmp_path, tls=True)
    config = site.cluster.config
    config.write_text(config.read_text().replace("[storage]", "[storage]\nsnapshot_every = 100"))
    async with site.cluster as cluster:
        site.disks.record_calls()
        async with holding(site):
            await site.check_routing()
            node = cluster.nodes[await cluster.leader()]
            for path in ("/", "/dashboard.js", "/metrics", "/readyz", "/v1/status"):
                assert (await site.get(node, path))[0] == 200, path
            node.process.send_signal(signal.SIGHUP)
            await eventually(lambda: "reloaded" in (tmp_path / f"{node.name}.log").read_text())
            async with site.channel(node) as channel:
                for n in range(100):
                    request = admin_pb2.CreateGroupRequest(name=f"x{n}", request_id=f"x{n}")
                    await admin_pb2_grpc.AdminServiceStub(channel).CreateGroup(request)
            await eventually(lambda: list(tmp_path.glob(f"data/{node.name}/snapshot*")))
            for words in (["status"], ["history", "g0"], ["backup", "save", f"{tmp_path}/backup"]):
                code, output = await site.coordctl(*words)
                assert code == 0, output
            await cluster.kill(node.name)
            await cluster.leader()
    assert not site.disks.calls_on_loops(), "\n".join(site.disks.calls_on_loops())
