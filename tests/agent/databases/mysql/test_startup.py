"""A standby's start, if its data directory changes meanwhile."""

from itertools import count
from unittest.mock import AsyncMock, Mock

import pytest

from coord.agent.databases.lineage.group_record import GroupState
from coord.agent.databases.mysql.start import startup
from coord.errors import Unavailable


@pytest.fixture
def context(monkeypatch, tmp_path):
    monkeypatch.setattr(startup, "POLL_S", 0)
    context = Mock(group_record=AsyncMock(), source=AsyncMock(), now=count(0, 500).__next__)
    context.group_record.read.return_value = GroupState("orders", ())
    server = context.server = Mock(
        clone=AsyncMock(), prepare=AsyncMock(), finish_creation=AsyncMock(), data=tmp_path
    )
    server.marked = lambda flag: (tmp_path / flag).exists()
    return context


async def test_no_server_starts_on_a_directory_that_a_failed_clone_has_emptied(context):
    server, request = context.server, context.server.data / "coord.reinit"

    def clone(*_, **__):
        if request.exists():
            request.unlink()
            server.name.return_value = ""
            raise Unavailable("the connection was lost")
        server.name.return_value = "orders"

    request.write_text("discard")
    server.name.return_value, server.clone.side_effect = "orders", clone
    await startup.Startup(context).run(Mock(term=0))
    assert server.name() == "orders"


async def test_data_that_arrive_while_an_empty_member_waits_are_not_replaced(context):
    def source(_):
        if context.server.name():
            return Mock()
        context.server.name.return_value = "orders"
        return None

    context.server.name.return_value, context.source.side_effect = "", source
    await startup.Startup(context).run(Mock(term=0))
    context.server.clone.assert_not_called()
