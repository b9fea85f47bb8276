"""Hooks: a command, or a URL."""

import json
from typing import Any

import pytest
from aiohttp import web

from coord.agent.actions import RoleChange
from coord.agent.config.member import Hooks, Program
from coord.agent.drivers.base import RoleContext
from coord.agent.drivers.hooks import HookDriver
from coord.errors import Unavailable

STATION = RoleContext(group="payments", member="a", role="primary", term=7)


@pytest.mark.parametrize(("status", "good"), [(200, True), (500, False)])
async def test_a_url_is_told_in_json_and_its_status_counts(status: int, good: bool) -> None:
    heard: list[Any] = []

    async def hook(request: web.Request) -> web.Response:
        heard.append(json.loads(await request.read()))
        return web.Response(status=status)

    app = web.Application()
    app.router.add_post("/promoted", hook)
    runner = web.AppRunner(app)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    host, port = runner.addresses[0]
    url = f"http://{host}:{port}/promoted"
    role = HookDriver(Program(), Hooks(on_promote=(url,)), None)  # type: ignore[arg-type]
    try:
        if good:
            await role.change_role(RoleChange.PROMOTE, STATION)
        else:
            with pytest.raises(Unavailable, match="status 500"):
                await role.change_role(RoleChange.PROMOTE, STATION)
    finally:
        await runner.cleanup()
    assert heard[0]["COORD_TERM"] == "7"
    assert role.role_changes == {RoleChange.PROMOTE}


def test_a_url_cannot_be_left_as_a_will() -> None:
    told = Hooks(on_demote=("http://127.0.0.1/demoted",))
    run = Hooks(on_demote=("drop-address", "10.0.0.100"))
    for hooks, will in ((told, ()), (run, run.on_demote)):
        role = HookDriver(Program(), hooks, None)  # type: ignore[arg-type]
        assert role.cleanup_command(STATION) == will
