"""A request that may take effect is never reported as rejected or unavailable."""

import asyncio
from types import SimpleNamespace

import grpc
import pytest

from coord.agent.databases.lineage import group_record
from coord.api.v1 import admin_pb2, member_pb2
from coord.client.transport.channel import error_of
from coord.core.commands import DeleteGroup
from coord.errors import InvalidArgument, NotFound, OutcomeUnknown, Unavailable
from coord.server.rpc.dispatch import AdminCall
from coord.system import SystemClock
from tests.support.node.loops import running
from tests.support.server.members import join, stop_members
from tests.support.waiting import until

DELETE = DeleteGroup(request_id="r", name="g")
ADD_NODE = admin_pb2.AddNodeRequest(
    name="n4", peer="127.0.0.1:1", api="127.0.0.1:2", http="127.0.0.1:3", request_id="r"
)
OLD_NO_MAJORITY = (
    "node 'n1' reaches no majority of the cluster; nothing was changed: try another node"
)


async def error_from(call):
    """As the node reports it, without the corrections that a client makes for changes."""
    with pytest.raises(grpc.aio.AioRpcError) as failure:
        await call
    return error_of(failure.value)


async def appended(node):
    await until(lambda: node.coordinator.status().last_index > node.state.applied)


@pytest.mark.slow
async def test_a_command_in_a_deposed_leaders_log_is_unknown_and_so_is_its_retry():
    async with running() as cluster:
        leader = cluster.leader.coordinator
        cluster.partition()
        write = asyncio.create_task(leader.submit(DELETE, timeout_ms=2000))
        await appended(cluster.leader)
        await cluster.lose_leader()
        with pytest.raises(OutcomeUnknown):
            await write
        with pytest.raises(OutcomeUnknown):
            await leader.submit(DELETE, timeout_ms=10)


@pytest.mark.slow
@pytest.mark.parametrize("disconnects", [False, True])
async def test_a_command_that_timed_out_unsent_is_never_applied(disconnects):
    async with running() as cluster:
        await cluster.lose_leader()
        node = cluster.leader.coordinator
        write = asyncio.create_task(node.submit(DELETE, timeout_ms=10))
        if disconnects:
            await asyncio.sleep(0)
            write.cancel()
            await asyncio.sleep(0.02)
        else:
            with pytest.raises(Unavailable, match="nothing was changed"):
                await write
        cluster.heal()
        await node.read_barrier(timeout_ms=15_000)
        await node.read_barrier(timeout_ms=15_000)
        assert "g" in node.state.groups


@pytest.mark.slow
async def test_one_callers_timeout_does_not_end_another_call_with_the_same_id():
    async with running() as cluster:
        await cluster.lose_leader()
        node = cluster.leader.coordinator
        longer = asyncio.create_task(node.submit(DELETE, timeout_ms=15_000))
        with pytest.raises(OutcomeUnknown):
            await node.submit(DELETE, timeout_ms=10)
        cluster.heal()
        await longer
        assert "g" not in node.state.groups


async def test_a_rejection_from_the_log_names_its_index():
    async with running() as cluster:
        request = admin_pb2.DeleteGroupRequest(name="other", request_id="r")
        error = await error_from(cluster.leader.admin.DeleteGroup(request))
        assert isinstance(error, NotFound)
        assert error.facts["log_index"] == str(cluster.leader.state.requests["delete/r"].index)


async def test_a_forwarded_change_is_unknown_when_the_leader_is_lost():
    async with running() as cluster:
        follower = cluster.followers[0]
        cluster.drops = lambda _, envelope: envelope.node_message.HasField("answered")
        call = follower.admin.AddNode(ADD_NODE)
        await until(lambda: cluster.leader.state.roster.node("n4"))
        follower.coordinator.disconnected(cluster.leader.name)
        assert isinstance(await error_from(call), OutcomeUnknown)


async def test_a_forwarded_read_is_unavailable_when_the_leader_is_silent():
    async with running() as cluster:
        cluster.partition()
        request = admin_pb2.ExplainRequest(group="g")
        with pytest.raises(Unavailable):
            await cluster.followers[0].server.dispatcher.dispatch(
                "Explain", request, AdminCall(timeout_ms=10)
            )


@pytest.mark.slow
async def test_an_uncommitted_membership_change_is_unknown():
    async with running() as cluster:
        cluster.partition()
        with pytest.raises(OutcomeUnknown):
            await cluster.leader.server.dispatcher.dispatch(
                "AddNode", ADD_NODE, AdminCall(timeout_ms=500)
            )
        await appended(cluster.leader)


async def test_a_change_in_progress_is_unknown_when_the_node_stops():
    async with running() as cluster:
        cluster.partition()
        call = cluster.leader.admin.DeleteGroup(admin_pb2.DeleteGroupRequest(name="g"))
        await appended(cluster.leader)
        await cluster.leader.server.stop(0.01)
        assert isinstance(await error_from(call), OutcomeUnknown)


@pytest.mark.slow
async def test_an_uncommitted_unary_open_is_unknown(monkeypatch):
    monkeypatch.setattr("coord.server.member.service.OPEN_TIMEOUT_MS", 300)
    async with running() as cluster:
        cluster.partition()
        request = member_pb2.HeartbeatRequest(open={"group": "g", "member": "a"})
        assert isinstance(
            await error_from(cluster.leader.members.Heartbeat(request)), OutcomeUnknown
        )


async def test_an_invalid_unary_heartbeat_opens_no_session(serving):
    async with serving() as env:
        env.node.create("g")
        request = member_pb2.HeartbeatRequest(
            open={"group": "g", "member": "a"}, beat={"sequence": 0}
        )
        assert isinstance(await error_from(env.members.Heartbeat(request)), InvalidArgument)
        assert not env.node.state.sessions


@pytest.mark.slow
async def test_the_agent_reports_uncommitted_heirs_as_unknown(monkeypatch):
    monkeypatch.setattr(group_record, "RPC_TIMEOUT_S", 0.3)
    monkeypatch.setattr(group_record, "TIMEOUT_MS", 300)
    async with running() as cluster:
        cluster.partition()
        identity = SimpleNamespace(
            group="g", endpoints=[cluster.leader.endpoint], tls=None, token="", discover=False
        )
        client = group_record.GroupRecord(identity, SystemClock())
        with pytest.raises(OutcomeUnknown):
            await client.set_promotable(0, 1, "data", ("a",))
        with pytest.raises(Unavailable):
            await client.read()


async def test_the_retry_of_an_applied_request_is_not_rejected(serving):
    async with serving() as env:
        request = admin_pb2.CreateGroupRequest(name="g", request_id="r")
        await env.admin.CreateGroup(request)
        await env.admin.DeleteGroup(admin_pb2.DeleteGroupRequest(name="g"))
        error = await error_from(env.admin.CreateGroup(request))
        assert isinstance(error, OutcomeUnknown)
        assert "was applied" in error.message


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["crash", "switchover"])
async def test_a_repeated_drill_runs_once(serving, kind):
    async with serving() as env:
        env.node.create("g", lease_ms=1000)
        members = await join(env, "g", "a", "b", "c", drillable=True)
        request = admin_pb2.RunDrillRequest(group="g", kind=kind, request_id="r")
        first, second = await asyncio.gather(*(env.admin.RunDrill(request) for _ in range(2)))
        third = await env.admin.RunDrill(request)
        assert first.drill == second.drill == third.drill
        assert env.node.state.owner_of("g").member == "b"
        assert len(env.node.state.drills["g"]) == 1
        stop_members(members)


@pytest.mark.slow
async def test_a_drill_without_a_recorded_result_is_unknown_and_not_repeated(serving):
    async with serving() as env:
        env.node.create("g", lease_ms=1000)
        members = await join(env, "g", "a", "b", "c", drillable=True)
        request = admin_pb2.RunDrillRequest(group="g", kind="crash", request_id="r")
        submit = env.node.submit

        async def lose_result(command, **options):
            if getattr(command, "action", "") == "drill":
                raise Unavailable("no majority")
            return await submit(command, **options)

        env.node.submit = lose_result
        for _ in range(2):
            assert isinstance(await error_from(env.admin.RunDrill(request)), OutcomeUnknown)
            assert env.node.state.owner_of("g").member == "b"
        stop_members(members)
