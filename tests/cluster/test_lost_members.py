"""A database's lost member stays visible on a real cluster, whatever happens to the nodes."""

import grpc
import pytest

from coord import Member
from coord.api.v1 import member_pb2, member_pb2_grpc
from coord.daemon.local import LocalCluster
from tests.support.cluster.coordctl import invoke_coordctl
from tests.support.cluster.monitoring import firing_alerts, until_page_has
from tools.polling import eventually

pytestmark = [pytest.mark.slow, pytest.mark.extended, pytest.mark.needs("promtool")]


async def test_a_stopped_member_outlasts_elections_and_restarts_until_it_is_removed(tmp_path):
    cluster = LocalCluster(tmp_path, settings='[[group]]\nname = "g"\nlease = "20s"\n')

    async def status():
        return " ".join((await invoke_coordctl(cluster, "status")).output.split())

    async def is_shown():
        text = await status()
        return "g: b was stopped" in text and "g/b 127.0.0.1:1 - left" in text

    async def has_no_alert():
        return "CoordMemberLost" not in await firing_alerts(cluster)

    async with cluster, Member("g", "a", endpoints=cluster.endpoints) as a:
        grant = await a.until_primary()
        async with grpc.aio.insecure_channel(cluster.endpoints[0]) as channel:
            request = member_pb2.HeirsRequest(group="g", slot_term={"term": grant.term}, data="1")
            await member_pb2_grpc.MemberServiceStub(channel).Heirs(request)
        async with Member("g", "b", endpoints=cluster.endpoints, address="127.0.0.1:1"):
            assert await has_no_alert()
        await eventually(is_shown)
        await cluster.kill(await cluster.leader())
        await eventually(is_shown)
        for node in cluster.running:
            await cluster.kill(node.name)
        for name in cluster.nodes:
            await cluster.start(name)
        await eventually(is_shown)
        for node in cluster.running:
            await until_page_has(node, "/metrics", 'coord_member_lost{group="g",member="b"} 1')
        assert not await has_no_alert()

        assert (await invoke_coordctl(cluster, "member remove g b")).exit_code == 0
        assert "g/b" not in await status()
        await eventually(has_no_alert)
