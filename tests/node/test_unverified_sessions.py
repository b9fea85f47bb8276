"""For a session that a node does not know yet, only the identity that opened it is accepted."""

import asyncio
from unittest.mock import Mock

import pytest

from coord.core.commands import Open, PutGroup
from coord.core.events import Opened
from coord.core.planning.ranking import NO_REPORT
from coord.core.state import GroupSpec, Opening
from coord.errors import InvalidArgument
from coord.node.heartbeats import HeartbeatBuffer
from coord.node.waiters import Waiters
from tests.support.node.loops import running
from tests.support.node.replicas import PAYMENTS

SESSION = b"s" * 16


@pytest.fixture
def leader(replicas):
    leader = replicas.settle()
    opening = Opening(id=SESSION, group=PAYMENTS, member="a", identity="owner")
    assert not replicas.submit(leader, Open(request_id="open", opening=opening)).error
    return leader


@pytest.mark.parametrize(("identity", "acked"), [("owner", [9]), ("", [9]), ("other", [1])])
def test_the_leader_checks_the_sender_of_a_forwarded_heartbeat(replicas, leader, identity, acked):
    lagging, now_ms = HeartbeatBuffer(), replicas.clock.ms
    lagging.add_unknown(SESSION, 9, identity)
    leader.replica.leader.add_heartbeats(None, lagging.take(0), leader.replica.state, now_ms)
    replicas.heartbeat(leader, SESSION, 1, NO_REPORT)
    replicas.until(lambda: leader.replica.state.renewed[1][1] > 0, what="a renewal")
    assert replicas.acked(leader, SESSION)[:1] == acked


@pytest.mark.parametrize("from_snapshot", [False, True])
@pytest.mark.parametrize(("identity", "event"), [("owner", "opened"), ("other", "closed")])
def test_a_stream_gets_events_only_of_its_own_session(leader, identity, event, from_snapshot):
    state, waiters, stream = leader.replica.state, Waiters(), Mock()
    waiters.attach(type(state)(), SESSION, stream, identity)
    if from_snapshot:
        waiters.on_snapshot(state)
    else:
        waiters.notify(state, [Opened(state.sessions[1])])
    assert [call[0] for call in stream.method_calls] == [event]
    assert not waiters.unverified


def test_a_running_node_passes_on_the_identity_and_checks_taken():
    async def run():
        async with running() as cluster:
            node = cluster.leader.coordinator
            node.attach(SESSION, Mock(), "other")
            node.heartbeat(SESSION, 1, NO_REPORT)
            assert node._replica._heartbeats.take(0).by_session_id[0].identity == "other"

            await node.submit(PutGroup(request_id="group", name="small", spec=GroupSpec()))
            opening = Opening(id=SESSION, group="small", member="a", identity="owner")
            await node.submit(Open(request_id="open", opening=opening))
            with pytest.raises(InvalidArgument, match="got 2 entries"):
                node.heartbeat(SESSION, 2, NO_REPORT, [(0, 0), (0, 0)])

    asyncio.run(run())
