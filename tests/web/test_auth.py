"""Pages require a token if so configured; probes never do."""

import base64
from collections.abc import Mapping
from typing import Any

import aiohttp
from aiohttp.test_utils import make_mocked_request

from coord.errors import Unauthenticated
from coord.web.app import start_http
from coord.web.auth import auth_middleware, is_revoked
from tests.support.web.fake_node import FakeApi, FakeNode


def authenticate(token: str, certificate: Mapping[str, Any] | None) -> None:
    if token != "secret":
        raise Unauthenticated("this token is not known here")


async def test_pages_require_a_valid_token() -> None:
    server = await start_http(
        FakeNode(), address="127.0.0.1:0", call=FakeApi(), authenticate=authenticate
    )
    statuses = {}
    basic = base64.b64encode(b"anna:secret").decode()
    credentials = ("", "Bearer secret", f"Basic {basic}", "Basic ?", "Bearer wrong")
    async with aiohttp.ClientSession(f"http://127.0.0.1:{server.port}") as browser:
        for path in ("/", "/metrics", "/v1/status", "/healthz"):
            for authorization in credentials:
                headers = {"Authorization": authorization} if authorization else {}
                async with browser.get(path, headers=headers) as response:
                    statuses[path, authorization] = response.status
                    challenged = "WWW-Authenticate" in response.headers
                    assert challenged == (response.status == 401)
    await server.close()
    for path in ("/", "/metrics", "/v1/status"):
        assert [statuses[path, value] for value in credentials] == [401, 200, 200, 401, 401], path
    assert {statuses["/healthz", value] for value in credentials} == {200}


async def test_a_running_request_notices_that_its_token_was_removed(monkeypatch):
    monkeypatch.setattr("coord.web.auth.get_certificate", lambda request: {"subject": ()})
    tokens, revoked = {"secret"}, []

    def look_up(token, certificate):
        assert certificate == {"subject": ()}
        if token not in tokens:
            raise Unauthenticated("this token is not known here")

    async def handler(request):
        revoked.append(is_revoked())
        tokens.clear()
        revoked.append(is_revoked())

    request = make_mocked_request("GET", "/", {"Authorization": "Bearer secret"})
    await auth_middleware(look_up)(request, handler)
    assert revoked == [False, True]
