"""What coordctl, the HTTP port and the shipped alerts say while a real cluster starts and fails."""

import asyncio
import json
import re

import grpc.aio
import pytest

import coord
from coord.api.v1 import member_pb2, member_pb2_grpc
from coord.daemon.local import LocalCluster
from tests.support.cluster.coordctl import invoke_coordctl
from tests.support.cluster.monitoring import firing_alerts, get, until_page_has
from tests.support.server.member_stream import SessionClient
from tools.polling import eventually

pytestmark = pytest.mark.slow

GROUPS = '[[group]]\nname = "payments"\n[[group]]\nname = "orders"\n'
STALE_READS = (
    *("status", "group list", "group show orders", "member list", "node list"),
    *("history", "audit", "audit --verify", "drill report", "agenda list"),
)


@pytest.mark.needs("promtool")
async def test_a_new_cluster_says_which_nodes_it_waits_for(tmp_path):
    cluster = LocalCluster(tmp_path, settings=GROUPS)
    n1, n2, _ = cluster.nodes.values()
    try:
        await cluster.start("n1")
        await until_page_has(n1, "/readyz", "waiting for n2, n3")
        await cluster.start("n2")
        for node, other in ((n1, "n2"), (n2, "n1")):
            await until_page_has(node, "/v1/status", f"node {other} is waiting for n3")
            await until_page_has(node, "/readyz", "waiting for n3")
        await eventually(lambda: "missing=n3" in (tmp_path / "n1.log").read_text())
        status = (await invoke_coordctl(cluster, "status")).stdout
        assert "2 of 3 nodes up, waiting for n3" in status
        assert re.findall(r"^n\d +(\w+)", status, re.M) == ["waiting", "waiting", "unreachable"]
        assert "group create" not in status
        missing = await invoke_coordctl(cluster, "group show payments --timeout 1s")
        assert missing.exit_code == 4
        assert "CoordWaitingAtFirstStart" in await firing_alerts(cluster)

        await cluster.start("n3")
        await cluster.ready()
        await until_page_has(n1, "/v1/status", '"condition": "ok"')
        for node in cluster.running:
            await until_page_has(node, "/metrics", 'coord_group_idle{group="orders"} 1')

        async def no_alert_fires():
            assert await firing_alerts(cluster) == set()
            return True

        # One follower's report can reach the other later than the leader's entries.
        await eventually(no_alert_fires, ignoring=(AssertionError,))
    finally:
        await cluster.close()


async def test_after_an_outage_a_primary_is_unknown_until_its_first_heartbeat(tmp_path):
    async with LocalCluster(tmp_path, settings=GROUPS + 'lease = "6s"\n') as cluster:
        leader = cluster.nodes[await cluster.leader()]
        others = [name for name in cluster.nodes if name != leader.name]
        async with grpc.aio.insecure_channel(leader.api) as channel:
            member = SessionClient(member_pb2_grpc.MemberServiceStub(channel))
            await member.send(open=member_pb2.Open(group="orders", member="a"))
            session = (await member.call.read()).opened.session_id
            await until_page_has(leader, "/primary/orders/a", "a is primary")
            for name in others:
                await cluster.kill(name)
            await until_page_has(leader, "/readyz", "no contact")
            await member.beat(session)  # It waits at that node.
            await asyncio.sleep(6)  # The outage outlasts the lease.
            for name in others:
                await cluster.start(name)
            for node in cluster.running:
                await until_page_has(node, "/primary/orders", "since the nodes' outage")

            async def status_from_a_leader():
                """The restarted nodes may hold a further election."""
                shown = (await invoke_coordctl(cluster, "status orders")).stdout
                return "no leader answers" not in shown and shown

            status = await eventually(status_from_a_leader)
            assert "0 of 1 group with a primary" in status
            assert re.search(r"^orders +a +1 .* unknown: no heartbeat of a", status, re.M)
            elected = cluster.nodes[await cluster.leader()]  # Only it reports conditions.
            assert 'condition="unknown",group="orders"} 1' in (await get(elected, "/metrics"))[1]
            member = SessionClient(member_pb2_grpc.MemberServiceStub(channel))
            await member.beat(session)
            for node in cluster.running:
                await until_page_has(node, "/primary/orders/a", "a is primary")


@pytest.mark.needs("promtool")
async def test_without_a_majority_nothing_is_shown_as_current(tmp_path):
    async with (
        LocalCluster(tmp_path, settings=GROUPS + 'lease = "30s"\n') as cluster,
        coord.Member("orders", "a", endpoints=cluster.endpoints) as primary,
    ):
        await primary.until_primary()
        leader = cluster.nodes[await cluster.leader()]
        first, second = (name for name in cluster.nodes if name != leader.name)
        condition = 'coord_group_condition{condition="%s",group="orders"} 1'
        await until_page_has(leader, "/metrics", condition % "warning")
        await cluster.kill(first)
        assert "no standby is" in (await invoke_coordctl(cluster, "group list")).stdout

        await cluster.kill(second)
        await until_page_has(leader, "/readyz", "no contact with a majority")
        for command in STALE_READS:
            result = await invoke_coordctl(cluster, command)
            assert result.exit_code == 0, command
            assert re.match(r"!! node n\d has had no contact .* for [\d.]+ s", result.stdout)
            assert not re.search(r"\bok\b|is primary|with a primary|live|healthy", result.stdout)
        for command in ("explain orders", "role orders", "member list orders"):
            result = await invoke_coordctl(cluster, f"{command} --timeout 500ms")
            assert result.exit_code == 4, command
            assert f"coordctl -e {','.join(cluster.endpoints)} status" in result.stderr
        for path in ("status", "groups", "groups/orders", "members/orders", "history", "drills"):
            page = (await get(leader, f"/v1/{path}"))[1]
            assert json.loads(page)["header"]["staleness"]["cause"] == "no_majority"
            assert set(re.findall(r'"condition": "(\w+)"', page)) <= {"unknown"}
        for path in ("/primary/orders", "/primary/orders/a", "/v1/groups/orders/explain"):
            assert (await get(leader, path))[0] == 503
        metrics = (await get(leader, "/metrics"))[1]
        assert condition % "unknown" in metrics
        assert "coord_slots_without_primary{" not in metrics
        assert await firing_alerts(cluster) == {"CoordNoMajority"}

        await cluster.start(first)
        await until_page_has(leader, "/metrics", "coord_state_current 1")
