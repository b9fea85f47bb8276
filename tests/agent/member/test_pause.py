"""A real agent in a paused group."""

import signal

import grpc.aio
import pytest

import coord
from coord.api.v1 import admin_pb2, admin_pb2_grpc
from tools.polling import eventually

pytestmark = pytest.mark.slow


async def test_a_failed_check_stops_nothing_until_the_pause_ends(agent_group, cluster, tmp_path):
    broken = tmp_path / "broken"
    check = f'[[check]]\nkind = "command"\ncommand = "test ! -e {broken}"\ninterval = "20ms"\n'
    async with (
        agent_group() as group,
        grpc.aio.insecure_channel(cluster.endpoints[0]) as channel,
        coord.Client(cluster.endpoints) as client,
    ):
        admin = admin_pb2_grpc.AdminServiceStub(channel)
        agent = await group.agent("a", f'[process]\nrun = "primary"\n{check}timeout = "30s"\n')
        before = await agent.until(serving=True)
        await admin.Pause(admin_pb2.PauseRequest(group=group.group))
        await eventually(lambda: "the group is paused" in agent.log())
        broken.touch()

        async def failing():
            primary = await client.primary(group.group)
            return primary.state == "failing" and primary.state_detail

        assert "check 'command' failed 3 times: exit code 1" in await eventually(failing)

        agent.process.send_signal(signal.SIGHUP)

        async def reloaded():
            status = await agent.status()
            return status.get("agent") != before["agent"] and status.get("pid") and status

        after = await eventually(reloaded)
        assert (after["pid"], after["serving"]) == (before["pid"], False)

        async def says_why():
            return "exit code 1" in (await agent.status()).get("trouble", "")

        await eventually(says_why)

        assert "stopping the program" not in agent.log()
        await admin.Resume(admin_pb2.ResumeRequest(group=group.group))
        await eventually(lambda: "restart 1 of 3" in agent.log())
        broken.unlink()
        again = await agent.until(serving=True)
        assert again["pid"] != before["pid"]
        assert again["term"] == before["term"]
