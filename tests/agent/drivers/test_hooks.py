"""The hook driver: commands and URLs."""

import json
import socket
from typing import Any
from unittest.mock import AsyncMock

import pytest
from aiohttp import test_utils, web
from click.testing import CliRunner

from coord.agent.cli import agent
from coord.agent.drivers.base import Refused, RoleContext
from coord.agent.drivers.hooks import HookDriver
from coord.agent.process.exit_status import ExitStatus
from coord.agent.settings import Hooks, Program
from coord.agent.supervisor.actions import RoleChange
from coord.errors import Unavailable
from coord.tls.openssl import https_context

CONTEXT = RoleContext(group="payments", member="a", role="primary", term=7)


@pytest.mark.parametrize(("status", "good"), [(200, True), (500, False)])
async def test_a_url_hook_receives_json_and_fails_on_an_error_status(
    status: int, good: bool
) -> None:
    received: list[Any] = []

    async def hook(request: web.Request) -> web.Response:
        received.append(json.loads(await request.read()))
        return web.Response(status=status)

    app = web.Application()
    app.router.add_post("/promoted", hook)
    runner = web.AppRunner(app)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    host, port = runner.addresses[0]
    url = f"http://{host}:{port}/promoted"
    driver = HookDriver(Program(), Hooks(on_promote=(url,)), None)  # type: ignore[arg-type]
    try:
        if good:
            await driver.change_role(RoleChange.PROMOTE, CONTEXT)
        else:
            with pytest.raises(Unavailable, match="status 500"):
                await driver.change_role(RoleChange.PROMOTE, CONTEXT)
    finally:
        await runner.cleanup()
    assert received[0]["COORD_TERM"] == "7"
    assert driver.role_changes == {RoleChange.PROMOTE}


@pytest.mark.parametrize(
    ("answer", "known"),
    [
        *((answer, True) for answer in (400, 404, 409, 429, 498, 500, "no listener")),
        *((answer, False) for answer in (206, 304, 408, 499, 501, 502, 503, 504, 524, "none")),
    ],
)
async def test_a_failure_is_a_refusal_only_if_the_program_cannot_act_later(answer, known):
    async def hook(request):
        if answer == "none":
            request.transport.close()
            return web.Response()
        return web.Response(status=answer)

    async with test_utils.RawTestServer(hook) as server:
        driver = HookDriver(Program(), Hooks(on_promote=(str(server.make_url("/")),)), None)
        if answer == "no listener":
            await server.close()
        with pytest.raises(Unavailable) as failure:
            await driver.change_role(RoleChange.PROMOTE, CONTEXT)
    assert isinstance(failure.value, Refused) == known


@pytest.mark.parametrize(
    ("redirect", "target", "known"),
    [
        (307, "/refuse", True),
        (303, "/refuse", False),
        (303, "no listener", False),
        (307, "no listener", False),
        (302, "ftp://127.0.0.1/", False),
    ],
)
async def test_after_a_redirect_only_the_answer_to_a_post_is_a_refusal(redirect, target, known):
    async def hook(request):
        if request.path == "/refuse":
            return web.Response(status=404)
        return web.Response(status=redirect, headers={"Location": target})

    with socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))
        if target == "no listener":
            target = f"http://127.0.0.1:{bound.getsockname()[1]}/"
        async with test_utils.RawTestServer(hook) as server:
            driver = HookDriver(Program(), Hooks(on_promote=(str(server.make_url("/")),)), None)
            with pytest.raises(Unavailable) as failure:
                await driver.change_role(RoleChange.PROMOTE, CONTEXT)
    assert isinstance(failure.value, Refused) == known


@pytest.mark.parametrize("connects", [True, False])
async def test_a_timeout_is_a_refusal_only_without_a_connection(connects):
    with socket.create_server(("127.0.0.1", 0), backlog=0) as server, socket.socket() as other:
        if not connects:
            other.connect(server.getsockname())  # It fills the backlog.
        url = f"http://127.0.0.1:{server.getsockname()[1]}/"
        https_context()  # Its first call is slow.
        driver = HookDriver(Program(), Hooks(on_promote=(url,), timeout_ms=1000), None)
        with pytest.raises(Unavailable, match="within 1000 ms") as failure:
            await driver.change_role(RoleChange.PROMOTE, CONTEXT)
    assert isinstance(failure.value, Refused) != connects


def test_a_url_hook_cannot_be_the_cleanup_command() -> None:
    url_hooks = Hooks(on_demote=("http://127.0.0.1/demoted",))
    command_hooks = Hooks(on_demote=("drop-address", "10.0.0.100"))
    for hooks, cleanup in ((url_hooks, ()), (command_hooks, command_hooks.on_demote)):
        driver = HookDriver(Program(), hooks, None)  # type: ignore[arg-type]
        assert driver.cleanup_command(CONTEXT) == cleanup


@pytest.mark.parametrize(
    ("process", "hooks", "warns"),
    [
        ("", 'on_standby = "true"', True),
        ("restarts = 1", 'on_standby = "http://127.0.0.1/follow"', True),
        ("", 'on_promote = "echo REPLICAOF no one"', True),
        ("restarts = 0", 'on_standby = "true"', False),
        ('run = "primary"', 'on_standby = "true"', False),
        ("", 'on_promote = "true"\non_demote = "true"', False),
    ],
)
def test_check_warns_if_standbys_would_copy_a_restarted_primary(tmp_path, process, hooks, warns):
    file = tmp_path / "agent.toml"
    member = '[member]\ngroup = "g"\nid = "a"\nendpoints = "127.0.0.1:1"'
    file.write_text(f"{member}\n[process]\n{process}\n[hooks]\n{hooks}\n")
    result = CliRunner().invoke(agent, ["--config", str(file), "check"], obj=("true",))
    assert result.exit_code == 0, result.output
    assert ("standbys follow the primary" in result.output) == warns


@pytest.mark.parametrize(
    "hook",
    [
        ("curl", "-H", "Authorization: s3cret"),
        ("TOKEN=s3cret", "curl"),
        ("http://admin:s3cret@127.0.0.1:1/s3cret?s3cret",),
        ("http://admin:s3cret/x@127.0.0.1:1/",),
    ],
)
async def test_the_failure_of_a_hook_shows_no_credential(hook):
    processes = AsyncMock(**{"call.return_value": ExitStatus("exit code 7", 7)})
    driver = HookDriver(Program(), Hooks(on_promote=hook), processes)
    with pytest.raises(Unavailable) as failure:
        await driver.change_role(RoleChange.PROMOTE, CONTEXT)
    assert "s3cret" not in failure.value.message
