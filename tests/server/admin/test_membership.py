"""Adding, replacing and removing nodes, and the promotion of learners."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import grpc

from coord.api.v1 import admin_pb2
from coord.core.ids import LogIndex, NodeName
from coord.core.nodes import NodeRole
from coord.engine.interface import EngineStatus, PeerStatus
from coord.store.v1 import peer_pb2
from tests.support.server.members import refusal
from tests.support.server.one_node import OneNode
from tests.support.waiting import until

N4 = NodeName("n4")


def n4(**fields: Any) -> admin_pb2.AddNodeRequest:
    addresses = {"peer": "h4:1", "api": "h4:2", "http": "h4:3"}
    return admin_pb2.AddNodeRequest(**({"name": N4} | addresses | fields))


def add_report(node: OneNode, name: str, **fields: Any) -> None:
    values = {"feature_level": 2, "incarnation": name.encode()} | fields
    node.reports = [*node.reports, peer_pb2.NodeReport(node=name, **values)]
    node.silent[NodeName(name)] = 0


@asynccontextmanager
async def upgraded(serving: Any) -> AsyncIterator[Any]:
    """A server whose nodes all support membership changes."""
    async with serving() as env:
        for report in env.node.reports:
            report.feature_level = 2
        yield env


async def test_a_retried_add_creates_one_node(serving: Any) -> None:
    async with upgraded(serving) as env:
        for _ in range(2):
            assert (await env.admin.AddNode(n4(request_id="r"))).epoch == 1
        found = env.node.state.roster.node(N4)
        assert (found.role, found.peer, found.since) == (NodeRole.LEARNER, "h4:1", 1)
        code, message = await refusal(env.admin.AddNode(n4()))
        assert code == grpc.StatusCode.ALREADY_EXISTS
        assert "coordctl node replace n4" in message


async def test_a_replaced_node_keeps_the_addresses_that_the_request_omits(serving: Any) -> None:
    async with upgraded(serving) as env:
        await env.admin.AddNode(n4())
        request = admin_pb2.AddNodeRequest(name=N4, replace=True, api="new:2")
        await env.admin.AddNode(request)
        found = env.node.state.roster.node(N4)
        assert (found.peer, found.api, found.since) == ("h4:1", "new:2", 2)


async def test_invalid_changes_are_refused_and_a_dry_run_changes_nothing(serving: Any) -> None:
    async with upgraded(serving) as env:
        add, remove = env.admin.AddNode, env.admin.RemoveNode
        assert (await refusal(add(n4(peer="h4"))))[0] == grpc.StatusCode.INVALID_ARGUMENT
        assert (await refusal(add(n4(replace=True))))[0] == grpc.StatusCode.NOT_FOUND
        unknown = admin_pb2.RemoveNodeRequest(name="n9")
        assert (await refusal(remove(unknown)))[0] == grpc.StatusCode.NOT_FOUND
        last = admin_pb2.RemoveNodeRequest(name=env.node.name)
        assert "last voting node" in (await refusal(remove(last)))[1]
        await add(n4(dry_run=True))
        assert env.node.state.roster.epoch == 0


async def test_a_wildcard_cannot_be_advertised(serving: Any) -> None:
    async with upgraded(serving) as env:
        await env.admin.AddNode(n4())
        for field in ("peer", "api", "http"):
            for host in ("0.0.0.0", "[::]", "::", "[0:0::0]", "*"):
                for change in ({"name": "n5"}, {"replace": True}):
                    request = n4(**change, **{field: f"{host}:7001"})
                    code, message = await refusal(env.admin.AddNode(request))
                    assert code == grpc.StatusCode.INVALID_ARGUMENT
                    assert 'listen = "*"' in message
        assert env.node.state.roster.epoch == 1


async def test_a_learner_is_promoted_once_it_has_caught_up(serving: Any) -> None:
    async with upgraded(serving) as env:
        node = env.node
        await env.admin.AddNode(n4())
        add_report(node, N4)
        status = node.status()
        peers = (PeerStatus(N4, True, LogIndex(status.commit_index)),)
        node.status = lambda: EngineStatus(
            **{name: getattr(status, name) for name in EngineStatus.__slots__} | {"peers": peers}
        )
        await until(lambda: node.state.roster.node(N4).role is NodeRole.VOTER)
        assert node.state.roster.node(N4).incarnation == b"n4"
        assert node.state.audit[-1].at_ms == node.clock.wall_ms()


async def test_an_observer_is_shown_as_one_and_never_promoted(serving: Any) -> None:
    async with upgraded(serving) as env:
        await env.admin.AddNode(n4(observer=True))
        add_report(env.node, N4)
        status = await env.admin.GetStatus(admin_pb2.GetStatusRequest())
        assert {node.name: node.role for node in status.nodes}[N4] == "observer"
        assert [node.name for node in status.nodes if node.observer] == [N4]
        assert env.node.state.roster.voters == {(env.node.name, 0)}
