"""Operators' reads, on any node, with and without a leader."""

from typing import Any

import grpc
import pytest

from coord.api.v1 import admin_pb2
from coord.core.state import FailoverMode
from coord.store.v1 import record_pb2
from coord.wire.states import decode_state
from tests.support.statuses import complete


async def test_the_status_shows_nodes_groups_and_warnings(serving: Any) -> None:
    async with serving() as env:
        env.node.create("payments")
        await env.connect().join("payments", "gateway-1")
        env.node.silent["n3"] = 60_000
        status = await env.admin.GetStatus(admin_pb2.GetStatusRequest())
        assert (status.cluster_name, status.quorum, list(status.violations)) == ("test", True, [])
        assert [(n.name, n.role) for n in status.nodes] == [
            ("n1", "leader"),
            ("n2", "follower"),
            ("n3", "unreachable"),
        ]
        assert status.groups[0].slots[0].owner == "gateway-1"
        assert list(status.warnings) == [
            "node n3 has not reported for 60 s; check that it runs and can be reached",
            "payments: no standby is eligible: if the primary fails, no member takes over; "
            "start another member, or see: coordctl explain payments",
        ]
        assert [one.message for one in status.warning_details] == status.warnings
        assert [(one.code, one.node, one.group) for one in status.warning_details] == [
            ("node_unreachable", "n3", ""),
            ("no_standby", "", "payments"),
        ]


@pytest.mark.parametrize("noise", ["noise", "idle: noise", "no leader answers"])
async def test_conditions_and_summaries_do_not_depend_on_the_text(serving, noise):
    async def assess_with_noise():
        status = await env.admin.GetStatus(admin_pb2.GetStatusRequest())
        for source in (status, *status.groups):
            source.ClearField("condition")
            for index, details in enumerate(source.warning_details):
                source.warnings[index] = details.message = noise
        complete(status)
        return status.condition, status.groups[-1].summary

    async with serving() as env:
        env.node.create("idle")
        assert await assess_with_noise() == ("ok", "waiting for its first member")
        env.node.silent["n3"] = 60_000
        assert await assess_with_noise() == ("warning", "waiting for its first member")
        await env.connect().join("idle", "a")
        assert await assess_with_noise() == ("warning", "no standby is eligible")


async def test_a_node_whose_process_ended_is_unreachable_at_once(serving: Any) -> None:
    async with serving() as env:
        env.node.disconnected.add("n2")
        status = await env.admin.GetStatus(admin_pb2.GetStatusRequest())
        assert [n.role for n in status.nodes] == ["leader", "unreachable", "follower"]
        assert "the connection to node n2 has just been lost; check" in str(status.warnings)


async def test_a_follower_forwards_reads_to_the_leader(serving: Any, one_node: Any) -> None:
    async with serving() as leader:
        leader.node.create("payments")
        await leader.connect().join("payments", "gateway-1")
        follower = one_node("n2")
        follower.leading, follower.leader = False, leader.node
        async with serving(follower) as env:
            result = (await env.admin.GetGroup(admin_pb2.GetGroupRequest(name="payments"))).group
            assert result.members[0].HasField("lease_left")
            with pytest.raises(grpc.aio.AioRpcError, match="groups: payments") as refused:
                await env.admin.Explain(admin_pb2.ExplainRequest(group="nowhere"))
            assert refused.value.code() == grpc.StatusCode.NOT_FOUND


async def test_a_cut_off_leader_labels_its_reads_and_explains_nothing(serving: Any) -> None:
    async with serving() as env:
        env.node.create("payments")
        env.node.quorum = False
        status = await env.admin.GetStatus(admin_pb2.GetStatusRequest())
        assert (status.condition, status.nodes[0].role) == ("unknown", "former leader")
        assert status.header.staleness.age.seconds == 12
        for call in (
            env.admin.Explain(admin_pb2.ExplainRequest(group="payments")),
            env.admin.GetGroup(admin_pb2.GetGroupRequest(name="created-since")),
        ):
            with pytest.raises(grpc.aio.AioRpcError, match="majority") as refused:
                await call
            assert refused.value.code() == grpc.StatusCode.UNAVAILABLE


async def test_a_node_that_is_catching_up_labels_its_history(serving: Any) -> None:
    async with serving() as env:
        env.node.reports[1].applied_index = env.node.state.applied + 5000
        header = (await env.admin.ListTransitions(admin_pb2.ListTransitionsRequest())).header
        assert (header.staleness.cause, header.staleness.entries_behind) == ("catching_up", 5000)


async def test_without_a_leader_reads_return_local_state_with_a_warning(
    serving: Any,
) -> None:
    async with serving() as env:
        env.node.create("payments")
        env.node.leading, env.node.leader, env.node.quorum = False, None, False
        status = await env.admin.GetStatus(admin_pb2.GetStatusRequest())
        assert "n1 has had no contact with a majority of the nodes for 12.0 s" in status.warnings[0]
        assert "no majority" in status.warnings[1]
        [group] = (await env.admin.ListGroups(admin_pb2.ListGroupsRequest())).groups
        assert (group.condition, group.warnings) == ("unknown", status.warnings[:1])
        env.node.quorum = True
        status = await env.admin.GetStatus(admin_pb2.GetStatusRequest())
        assert status.warnings[0].startswith("no leader answers: showing the state of node n1")
        with pytest.raises(grpc.aio.AioRpcError) as refused:
            await env.admin.Switchover(admin_pb2.SwitchoverRequest(group="payments"))
        assert refused.value.code() == grpc.StatusCode.UNAVAILABLE


async def test_nodes_whose_states_differ_are_a_violation(serving: Any) -> None:
    async with serving() as env:
        for report, digest in zip(env.node.reports, (b"a", b"a", b"b"), strict=True):
            report.applied_index, report.digest = 7, digest
        status = await env.admin.GetStatus(admin_pb2.GetStatusRequest())
        assert list(status.violations) == ["nodes n1, n2 and n3 differ in their state at index 7"]


async def test_history_is_listed_newest_first_over_all_groups(serving: Any) -> None:
    async with serving() as env:
        for group in ("a", "b"):
            env.node.create(group, lease_ms=1000)
            await env.connect().join(group, "m")
        env.node.pass_ms(1100)
        history = admin_pb2.ListTransitionsRequest(limit=3)
        result = (await env.admin.ListTransitions(history)).transitions
        assert [t.cause for t in result] == ["expired", "expired", "vacant"]
        assert [t.index for t in result] == sorted((t.index for t in result), reverse=True)


async def test_explain_names_the_successor(serving: Any) -> None:
    async with serving() as env:
        env.node.create("payments")
        for member in ("gateway-1", "gateway-2"):
            await env.connect().join("payments", member)
        result = await env.admin.Explain(admin_pb2.ExplainRequest(group="payments"))
        assert result.successor == "gateway-2"
        assert "gateway-1 is primary" in result.summary[0]


async def test_a_backup_is_the_whole_state(serving: Any) -> None:
    async with serving() as env:
        env.node.create("payments")
        await env.connect().join("payments", "gateway-1")
        backup = await env.admin.Backup(admin_pb2.BackupRequest())
        assert record_pb2.State.FromString(backup.state).groups[0].name == "payments"
        assert decode_state(backup.state) == env.node.state


async def test_the_http_server_uses_the_same_handlers(serving: Any) -> None:
    async with serving() as env:
        env.node.create("payments")
        response = await env.server.dispatcher.serve_http("ListGroups", b"")
        assert admin_pb2.ListGroupsResponse.FromString(response).groups[0].name == "payments"


async def test_a_manual_group_without_a_primary_shows_the_proposed_member(serving: Any) -> None:
    async with serving() as env:
        env.node.create("payments", lease_ms=1000, failover=FailoverMode.MANUAL)
        for member in ("gateway-1", "gateway-2"):
            await env.connect().join("payments", member)
            env.node.pass_ms(500)
        env.node.pass_ms(100)
        status = await env.admin.GetStatus(admin_pb2.GetStatusRequest())
        assert list(status.warnings)[:2] == [
            "payments: no primary since gateway-1 left (expired); see: coordctl explain payments",
            "payments: proposed successor is gateway-2 (no known data loss): coordctl "
            "failover payments --to gateway-2",
        ]
