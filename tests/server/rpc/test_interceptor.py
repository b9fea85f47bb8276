"""Errors become gRPC statuses with ErrorInfo, and unexpected exceptions leak no details."""

import logging
from typing import Any

import grpc
import pytest
from google.rpc import error_details_pb2, status_pb2

from coord.api.v1 import admin_pb2, discovery_pb2, member_pb2
from coord.errors import Unavailable
from coord.wire.identity import CLUSTER_ID_KEY, is_foreign_error
from tests.support.server.calls import rpc_error


def info_of(error: grpc.aio.AioRpcError) -> error_details_pb2.ErrorInfo:
    """The machine-readable part of an error."""
    status = status_pb2.Status.FromString(error.trailing_metadata()["grpc-status-details-bin"])
    assert status.code == error.code().value[0]
    info = error_details_pb2.ErrorInfo()
    assert status.details[0].Unpack(info)
    assert info.domain == "coord"
    return info


async def test_an_error_carries_its_reason_and_metadata(serving: Any) -> None:
    async with serving() as env:
        request = discovery_pb2.GetPrimaryRequest(group="nowhere")
        error = await rpc_error(env.discovery.GetPrimary(request))
        assert error.code() == grpc.StatusCode.NOT_FOUND
        info = info_of(error)
        assert (info.reason, dict(info.metadata)) == ("NOT_FOUND", {"group": "nowhere"})


async def test_a_call_for_another_cluster_is_recognized_by_its_fact(serving):
    async with serving() as env:
        request, named = discovery_pb2.GetPrimaryRequest(group="g"), [(CLUSTER_ID_KEY, b"other")]
        error = await rpc_error(env.discovery.GetPrimary(request, metadata=named))
        assert is_foreign_error(Unavailable("reworded", **info_of(error).metadata))
        assert not is_foreign_error(Unavailable("no leader"))


async def test_an_unexpected_exception_is_logged_and_only_a_reference_is_returned(
    serving: Any, caplog: pytest.LogCaptureFixture
) -> None:
    async with serving() as env:

        def broken() -> None:
            raise ZeroDivisionError("the secret of the state")

        env.node.nodes = broken
        with caplog.at_level(logging.ERROR):
            error = await rpc_error(env.admin.GetStatus(admin_pb2.GetStatusRequest()))
        assert error.code() == grpc.StatusCode.INTERNAL
        assert "secret" not in error.details()
        [record] = [r for r in caplog.records if r.name.startswith("coord.server")]
        assert info_of(error).metadata["reference"] == record.reference  # type: ignore[attr-defined]


async def test_a_malformed_request_is_an_invalid_argument(
    serving: Any, caplog: pytest.LogCaptureFixture
) -> None:
    async with serving() as env:
        for method in ("AdminService/CreateGroup", "DiscoveryService/Watch"):
            call = env.channel.unary_stream(f"/coord.api.v1.{method}")(b"\xff\xff")
            assert await call.code() == grpc.StatusCode.INVALID_ARGUMENT
        assert not caplog.records


async def test_a_message_above_the_grpc_limit_is_refused(serving: Any) -> None:
    async with serving() as env:
        open_request = member_pb2.Open(group="g", member="m" * 5_000_000)
        error = await rpc_error(
            env.members.Heartbeat(member_pb2.HeartbeatRequest(open=open_request))
        )
        assert error.code() == grpc.StatusCode.RESOURCE_EXHAUSTED


async def test_a_stopping_node_names_the_other_endpoints_and_the_leader(serving: Any) -> None:
    async with serving() as env:
        env.node.draining = True
        error = await rpc_error(env.admin.ListGroups(admin_pb2.ListGroupsRequest()))
        assert error.code() == grpc.StatusCode.UNAVAILABLE
        assert dict(info_of(error).metadata) == {
            "endpoints": "127.0.0.1:7102, 127.0.0.1:7103",
            "leader": "n1",
        }


async def test_an_enormous_error_still_fits_into_the_headers(serving: Any) -> None:
    async with serving() as env:
        request = admin_pb2.CreateGroupRequest(name="g", request_id="ä" * 100_000)
        error = await rpc_error(env.admin.CreateGroup(request))
        assert error.code() == grpc.StatusCode.INVALID_ARGUMENT
        assert info_of(error).metadata["field"] == "request_id"


async def test_the_audit_actor_without_authentication_is_the_address_and_claimed_name(
    serving: Any,
) -> None:
    async with serving() as env:
        await env.admin.CreateGroup(
            admin_pb2.CreateGroupRequest(name="payments"), metadata=(("x-coord-actor", "ada"),)
        )
        await env.admin.DeleteGroup(admin_pb2.DeleteGroupRequest(name="payments"))
        actors = [entry.actor for entry in env.node.state.audit]
        assert actors == ["ada (127.0.0.1)", "127.0.0.1"]
