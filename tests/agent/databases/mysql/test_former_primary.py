"""A MariaDB standby stops receiving from a lost primary while the successor is being promoted."""

from unittest.mock import AsyncMock, Mock, call

import pytest

from coord.agent.databases.lineage.group_record import GroupState
from coord.agent.databases.mysql.replication.context import Source
from coord.agent.databases.mysql.replication.standby import StandbyMonitor
from coord.agent.databases.mysql.server.state import ServerState


@pytest.mark.parametrize(
    ("term", "owner", "running", "stops"),
    [
        pytest.param(2, "b:1", True, True, id="a successor"),
        pytest.param(1, "a:1", True, False, id="the primary only does not answer"),
        pytest.param(2, "a:1", True, False, id="the same primary again"),
        pytest.param(0, "", True, False, id="no owner"),
        pytest.param(2, "b:1", False, False, id="the relay log would be lost"),
    ],
)
async def test_only_a_successor_ends_replication(term, owner, running, stops):
    context = Mock(control=AsyncMock(), group_record=AsyncMock(), now=lambda: 0)
    context.server.marked.return_value = False
    context.source = context.errant.examine = AsyncMock(return_value=None)
    replica = Mock(source="a:1", running=running)
    context.control.read.return_value = ServerState(replica=replica, ack_enabled=True)
    context.group_record.read.return_value = GroupState("", (), owner_term=term)
    context.group_record.owner.return_value = Mock(address=owner) if owner else None
    standby = StandbyMonitor(context, Mock())
    standby._started(Source("a:1", 1, ServerState()))
    await standby._cycle()
    await standby._cycle()
    assert context.control.execute.mock_calls == [call("STOP REPLICA IO_THREAD")] * stops
