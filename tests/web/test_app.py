"""The HTTP server: opening the port, security headers, caching and internal errors."""

from typing import Any

import pytest

from coord.errors import ConfigError
from coord.web.app import start_http
from tests.support.web.fake_node import FakeApi, FakeNode


async def test_port_in_use_is_reported_with_a_remedy(serving: Any) -> None:
    async with serving() as port:
        address = f"127.0.0.1:{port.server.port}"
        with pytest.raises(ConfigError, match=rf"cannot open {address} .* `http` address"):
            await start_http(FakeNode(), address=address, call=FakeApi())


async def test_an_address_without_a_port_is_refused() -> None:
    with pytest.raises(ConfigError, match="must be an address like"):
        await start_http(FakeNode(), address="localhost", call=FakeApi())


async def test_every_response_forbids_external_and_inline_scripts(serving: Any) -> None:
    async with serving() as port:
        for path in ("/", "/v1/status", "/nonsense", "/primary/x/y", "/metrics"):
            async with port.client.get(path) as response:
                policy = response.headers["Content-Security-Policy"]
                assert "default-src 'none'; script-src 'self'" in policy, path
                assert response.headers["X-Content-Type-Options"] == "nosniff"


async def test_static_files_are_revalidated_by_etag(serving: Any) -> None:
    async with serving() as port:
        async with port.client.get("/dashboard.js") as response:
            tag = response.headers["ETag"]
            assert response.headers["Cache-Control"] == "no-cache"
        assert (await port.get("/dashboard.js", **{"If-None-Match": tag}))[0] == 304
        assert (await port.get("/dashboard.js", **{"If-None-Match": '"old"'}))[0] == 200


async def test_internal_error_leaks_no_details(serving: Any) -> None:
    async with serving() as port:
        port.api.responses["GetStatus"] = RuntimeError("secret")
        status, text = await port.get("/v1/status")
        assert status == 500
        assert "secret" not in text
