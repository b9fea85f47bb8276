"""Routers drain before an owner stops, on real nodes. The test plays the router."""

import asyncio
import os
from contextlib import AsyncExitStack, suppress

import grpc.aio
import pytest
import pytest_asyncio

import coord
from coord.api.v1 import admin_pb2, admin_pb2_grpc, discovery_pb2, discovery_pb2_grpc
from coord.daemon.local import LocalCluster
from tests.support.agent.group import AgentGroup
from tests.support.client.sessions import session_of
from tools.polling import eventually

pytestmark = [pytest.mark.slow, pytest.mark.asyncio(loop_scope="module")]

TIMEOUT_S = 60


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def cluster(tmp_path_factory):
    async with LocalCluster(tmp_path_factory.mktemp("nodes")) as running:
        yield running


class RoutedGroup:
    """A group with one router, which reports to a follower and drains only when told to."""

    def __init__(self, cluster, name, channel, stack):
        self.cluster, self.name, self.stack = cluster, name, stack
        self.admin = admin_pb2_grpc.AdminServiceStub(channel)
        self.discovery = discovery_pb2_grpc.DiscoveryServiceStub(channel)
        self.status = None

    async def report(self, drained_term=0):
        request = discovery_pb2.ReportRouterRequest(
            group=self.name, router={"id": "r1"}, drained_term=drained_term, status=self.status
        )
        with suppress(grpc.aio.AioRpcError):
            return await self.discovery.ReportRouter(request, timeout=1)

    async def renew(self):
        while True:
            await asyncio.sleep(0.5)
            await self.report()

    async def slot(self, state):
        async def reached():
            request = discovery_pb2.GetPrimaryRequest(group=self.name)
            slot = (await self.discovery.GetPrimary(request)).slot
            moving = state == "draining" and slot.moving_to
            return slot if moving or slot.state == state else None

        return await eventually(reached)

    async def drain(self, term):
        await eventually(lambda: self.report(term))

    async def members(self):
        """The primary, once it serves, and a standby."""
        members = []
        for name in "ab":
            member = coord.Member(self.name, name, endpoints=self.cluster.endpoints)
            members.append(await self.stack.enter_async_context(member))
            await members[0].until_primary()
        await self.slot("serving")
        self.stack.push_async_callback(self.leave)
        return members

    async def leave(self):
        self.renewing.cancel()
        request = discovery_pb2.ReportRouterRequest(
            group=self.name, router={"id": "r1"}, leave=True
        )
        await self.discovery.ReportRouter(request)

    async def last_transition(self):
        request = admin_pb2.ListTransitionsRequest(group=self.name)
        await self.slot("serving")
        transitions = (await self.admin.ListTransitions(request)).transitions
        return max(transitions, key=lambda transition: transition.index)


@pytest_asyncio.fixture(loop_scope="module")
async def group(cluster):
    leader = await cluster.ready()
    follower = next(e for n, e in zip(cluster.nodes, cluster.endpoints, strict=True) if n != leader)
    async with AsyncExitStack() as stack:
        channel = await stack.enter_async_context(grpc.aio.insecure_channel(follower))
        routed = RoutedGroup(cluster, f"g{os.urandom(4).hex()}", channel, stack)
        spec = {"lease": {"seconds": 20}, "release_timeout": {"seconds": 2 * TIMEOUT_S}}
        await routed.admin.CreateGroup(admin_pb2.CreateGroupRequest(name=routed.name, spec=spec))
        await eventually(routed.report)
        routed.renewing = asyncio.create_task(routed.renew())
        stack.callback(routed.renewing.cancel)
        yield routed


@pytest.mark.parametrize(("how", "cause"), [("step_down", "released"), ("close", "closed")])
async def test_an_owner_that_stops_works_until_the_router_has_drained(group, how, cause):
    async with asyncio.timeout(TIMEOUT_S):
        first, second = await group.members()
        stopping = asyncio.create_task(getattr(first, how)())
        slot = await group.slot("draining")
        assert first.term() == slot.term
        await group.drain(slot.term)
        await stopping
        await second.until_primary()
        transition = await group.last_transition()
        assert (transition.cause, transition.moves[0].old_owner) == (cause, "a")
        assert "did not drain" not in transition.evidence


@pytest.mark.parametrize("how", ["report", "exception"])
async def test_an_owner_that_has_failed_asks_for_no_drain(group, how, monkeypatch):
    requests = []
    async with asyncio.timeout(TIMEOUT_S):
        first, second = await group.members()
        monkeypatch.setattr(session_of(first).runner.handover, "_send", requests.append)
        if how == "report":
            first.report("failed", "the disk is gone")
            await first.close()
        else:
            await first.__aexit__(OSError, OSError(), None)
        await second.until_primary()
    assert requests == []


async def test_an_agent_stops_its_program_after_the_router_has_drained(group, tmp_path):
    agents = AgentGroup(tmp_path, group.cluster.endpoints, group.name)
    group.stack.push_async_callback(agents.close)
    group.stack.push_async_callback(group.leave)
    first = await agents.agent("a", '[process]\nrun = "primary"\n')
    await first.until(role="primary")
    await group.slot("serving")
    await eventually(agents.has_output)
    first.process.terminate()
    slot = await group.slot("draining")
    written = agents.book.stat().st_size
    await eventually(lambda: agents.book.stat().st_size > written)
    await group.drain(slot.term)
    assert await first.process.wait() == 0
    await group.slot("vacant")


async def closing_sessions(group):
    """Starts a switchover from a primary whose sessions stay open until the future is set."""
    group.status = {"to": "primary", "sessions": True}
    first, second = await group.members()
    begun, closed = asyncio.Event(), asyncio.Future()

    async def close_sessions():
        begun.set()
        await closed

    session_of(first).runner.handover.withdrawal.close_sessions = close_sessions
    switchover = group.admin.Switchover(admin_pb2.SwitchoverRequest(group=group.name))
    group.stack.callback(switchover.cancel)
    slot = await group.slot("draining")
    assert not begun.is_set()
    await group.drain(slot.term)
    await begun.wait()
    assert first.is_primary()
    return first, second, closed


@pytest.mark.parametrize("end", ["closed", "failed", "leaving"])
async def test_a_primary_keeps_its_role_while_it_closes_sessions(group, end):
    async with asyncio.timeout(TIMEOUT_S):
        first, second, closed = await closing_sessions(group)
        if end == "failed":
            first.report("failed", "the disk is gone")
        else:
            asyncio.get_running_loop().call_later(0.2, closed.set_result, None)
        if end == "leaving":
            await first.close()
        await second.until_primary()
        assert closed.cancelled() == (end == "failed")


async def test_a_new_leader_ends_the_wait_and_history_names_the_router(group):
    async with asyncio.timeout(TIMEOUT_S):
        first, second = await group.members()
        leader = await group.cluster.leader()
        switchover = group.admin.Switchover(admin_pb2.SwitchoverRequest(group=group.name))
        await group.slot("draining")
        await group.cluster.kill(leader)
        switchover.cancel()
        assert first.is_primary()
        await second.until_primary()
        assert "router r1 did not drain" in (await group.last_transition()).evidence
        await group.cluster.start(leader)
