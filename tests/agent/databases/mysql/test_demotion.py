"""How a demotion ends if one of its steps fails."""

import signal
from contextlib import suppress
from unittest.mock import AsyncMock, Mock, call

import pytest

from coord.agent.databases.mysql.replication.primary import PrimaryMonitor
from coord.agent.databases.mysql.server.state import ServerState
from coord.agent.databases.replication.history import History
from coord.agent.databases.settings import SynchronousMode
from coord.errors import Unavailable


@pytest.mark.parametrize("mode", SynchronousMode)
@pytest.mark.parametrize("failing", ["", "reject_writes", "stop_writers"])
async def test_a_server_whose_commits_may_wait_is_killed(mode, failing):
    state = ServerState(applied=History.mariadb("0-1-9"), history=History.mariadb("0-1-9"))
    context = Mock(control=AsyncMock(), try_read=AsyncMock(return_value=state), now=lambda: 0)
    context.settings.synchronous_mode = mode
    context.control.read.return_value = state
    if failing:
        getattr(context.control, failing).side_effect = Unavailable("too many connections")
    primary = PrimaryMonitor(context, Mock())
    primary._peers, primary._recorded = {"b": "b:3306"}, ("b",)
    with suppress(Unavailable):
        await primary.demote()
    killed = failing and mode != SynchronousMode.OFF
    assert context.server.signal.call_args_list == ([call(signal.SIGKILL)] if killed else [])
    assert context.try_read.await_count == (failing != "reject_writes")
