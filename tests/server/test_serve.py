"""Starting: a clear error, or a server."""

import gc
from typing import Any

import pytest

from coord.errors import ConfigError
from coord.server.member.outbox import Outbox


async def test_a_port_that_is_taken_is_an_error_that_says_so(serving: Any) -> None:
    async with serving() as world:
        with pytest.raises(ConfigError, match=f"127.0.0.1:{world.server.port}: the port is in use"):
            async with serving(address=f"127.0.0.1:{world.server.port}"):
                pass


async def test_nothing_is_left_of_a_stream_that_has_ended(serving: Any, eventually: Any) -> None:
    """Nodes run for years, and their garbage collector hardly ever looks at what is old."""

    def left() -> list[object]:
        return [one for one in gc.get_objects() if isinstance(one, Outbox)]

    async with serving() as world:
        world.node.create("payments")
        service = world.connect()
        gc.collect()
        gc.disable()
        try:
            session = (await service.join("payments", "gateway-1")).session_id
            await service.beat(session)
            await service.read("acks")
            assert len(left()) == 1
            service.call.cancel()
            await eventually(lambda: not left())
        finally:
            gc.enable()
