"""A command that changes an address may outlast its timeout."""

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest

from coord.agent.virtual_ip import interface
from coord.errors import Unavailable


async def test_no_command_overtakes_one_that_was_killed_and_has_not_exited(monkeypatch):
    stuck = Mock(returncode=None, communicate=AsyncMock(side_effect=TimeoutError))
    quick = Mock(returncode=0, communicate=AsyncMock(return_value=(b"[]", b"")))
    monkeypatch.setattr(asyncio, "create_subprocess_exec", AsyncMock(side_effect=[stuck, quick]))
    try:
        with pytest.raises(Unavailable, match="did not finish"):
            await interface.run("ip", "address", "replace")
        with pytest.raises(Unavailable, match="has not exited"):
            await interface.run("ip", "address", "show")
    finally:
        stuck.returncode = -9
    assert await interface.run("ip", "address", "show") == "[]"
