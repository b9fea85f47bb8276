"""Whether a standby starts while too few nodes answer to decide on its member."""

import asyncio
from unittest.mock import Mock

import grpc
import pytest

from coord import Member
from coord.agent.member.session import GroupSession
from tests.support.client.fake_cluster import TIMEOUT_S, FakeCluster

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("denied", ["", "Session", "ListNodes"])
async def test_a_standby_starts_without_a_session_unless_a_node_denies_it_access(denied):
    def failing(code):
        async def fail(request, context):
            await context.abort(code, "not here")

        return fail

    cluster, stop = FakeCluster(), asyncio.Event()
    for node in cluster.nodes:
        node.Session = failing(grpc.StatusCode.UNAVAILABLE)
    if denied:  # A restored cluster denies only the question for its identity.
        setattr(cluster.nodes[0], denied, failing(grpc.StatusCode.PERMISSION_DENIED))
    if denied == "ListNodes":
        for node in cluster.nodes[1:]:
            node.ListNodes = node.Session
    session = Mock(_now=lambda: 0, _apply=lambda _: stop.set())
    async with cluster, asyncio.timeout(TIMEOUT_S + 10):
        timeout_ms = 4000 if denied else 200
        session.member = Member(
            "payments", "a", endpoints=cluster.endpoints, open_timeout_ms=timeout_ms
        )
        await GroupSession.join(session, stop, may_start=True, before_attempt=Mock())
    session._supervisor.join_failed.assert_called_once_with(0, refused=bool(denied))
