"""Invalid requests get a client error and write no traceback."""

import asyncio
import gc
import json

import pytest

from coord.api.v1 import admin_pb2
from coord.web import sessions
from tests.support.web.browser import Browser
from tests.support.web.raw_client import MALFORMED_HTTP, connect, exchange, request

pytestmark = pytest.mark.slow

JSON = b"Content-Type: application/json"
ORIGIN = b"Origin: http://localhost"
SIGN_IN = b"POST /v1/session"
BAD_PARAMETERS = {
    "group is not utf-8": request(b"GET /v1/groups/\xff"),
    "probe is not utf-8": request(b"GET /primary/g/\xff"),
    "query is not utf-8": request(b"GET /v1/groups/g/explain?what_if=\xff"),
    "limit overflows": request(b"GET /v1/history?limit=0000000009999999999999"),
    "limit has 5000 digits": request(b"GET /v1/history?limit=" + b"0" * 5000),
    "bad host": request(b"GET /v1/session", b"Host: localhost:x"),
    "host is not utf-8": request(b"GET /v1/session", b"Host: \xff"),
    "bad origin": request(SIGN_IN, JSON, b"Origin: http://[", body=b"{}"),
    "token is not utf-8": request(SIGN_IN, JSON, ORIGIN, b"Authorization: Bearer \xff", body=b"{}"),
    "basic is not ascii": request(SIGN_IN, JSON, ORIGIN, b"Authorization: Basic \xff", body=b"{}"),
    "body is not utf-8": request(SIGN_IN, JSON, ORIGIN, body=b'{"token": "\xff"}'),
    "deep json": request(SIGN_IN, JSON, ORIGIN, body=b"[" * 4000),
    "large body": request(SIGN_IN, JSON, ORIGIN, body=b" " * 10_000),
    "bad gzip": request(SIGN_IN, JSON, ORIGIN, b"Content-Encoding: gzip", body=b"nonsense"),
    "bad chunk": request(SIGN_IN, JSON, ORIGIN, b"Transfer-Encoding: chunked", body=b"x\r\n"),
}
ODD_HEADERS = [
    b"Accept: application/openmetrics-text; version=" + b"9" * 5000,
    b"Accept: application/openmetrics-text; version=1.0.\xd9\xa1",
    b"Accept: application/openmetrics-text; version=\xff",
    b"Accept: text/plain; version=1.x",
    b"Accept-Encoding: \xff",
    b'Cookie: a,b=1; $x=2; \xff="\\',
    b"If-None-Match: \xff",
]


async def assert_quiet(caplog):
    await asyncio.sleep(0)
    gc.collect()  # asyncio logs a task's exception when the task is collected.
    assert not [record.getMessage() for record in caplog.records if record.exc_info]


@pytest.mark.parametrize("name", MALFORMED_HTTP)
async def test_malformed_http_is_rejected_with_one_log_line_at_most(serving, caplog, name):
    async with serving() as port:
        for _ in range(3):
            status = await exchange(port.server.port, MALFORMED_HTTP[name])
            assert status is None or 400 <= status < 500
    await assert_quiet(caplog)
    assert len(caplog.records) <= 1


@pytest.mark.parametrize("name", BAD_PARAMETERS)
async def test_a_bad_parameter_is_a_client_error(serving, caplog, name):
    async with serving() as port:
        port.node.add_group("g", "a")
        assert await exchange(port.server.port, BAD_PARAMETERS[name]) in (400, 403, 413)
    await assert_quiet(caplog)


async def test_odd_headers_are_ignored_or_rejected(serving, caplog):
    async with serving() as port:
        for header in ODD_HEADERS:
            for path in (b"/", b"/metrics", b"/v1/session"):
                status = await exchange(port.server.port, request(b"GET " + path, header))
                assert status in (200, 400), (path, header[:60])
    assert not caplog.records


async def test_a_body_that_is_never_completed_is_rejected(serving, caplog, monkeypatch):
    monkeypatch.setattr(sessions, "BODY_TIMEOUT_S", 0.1, raising=False)
    incomplete = request(SIGN_IN, JSON, ORIGIN, body=b"{}")[:-1]
    async with serving() as port:
        async with connect(port.server.port) as [(_, writer)]:
            writer.write(incomplete)
            await port.get("/healthz")
        async with connect(port.server.port) as [(reader, writer)], asyncio.timeout(20):
            writer.write(incomplete)
            assert b" 400 " in await reader.readline()
    await assert_quiet(caplog)


@pytest.mark.parametrize("method", sessions.ACTIONS)
async def test_no_value_in_an_action_is_a_server_error(serving, caplog, method):
    values = [None, True, -1, 10**400, 1e999, "1e999s", "9" * 30 + "s", "é", [], [None], {"a": 1}]
    async with serving(insecure=True) as port, Browser(port) as page:
        port.api.responses[method] = getattr(admin_pb2, f"{method}Response")()
        await page.fetch("/v1/session", {})
        for field in getattr(admin_pb2, f"{method}Request").DESCRIPTOR.fields:
            for value in values:
                body = json.dumps({field.name: value}).encode()
                status, _ = await page.fetch(f"/v1/do/{method}", body)
                assert status in (200, 400), body
    await assert_quiet(caplog)
