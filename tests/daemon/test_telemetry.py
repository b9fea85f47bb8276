"""The OTEL_* environment variables configure tracing."""

import logging
import subprocess
import sys
from contextlib import AsyncExitStack

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from coord.core.events import Moved
from coord.core.ids import GroupName, LogIndex, MemberId
from coord.core.state import Move, Transition
from coord.daemon.telemetry import ENABLING_VARIABLES, start_tracing
from tests.support.server.one_node import OneNode


@pytest.fixture(autouse=True)
def nothing_set(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in (
        *ENABLING_VARIABLES,
        "OTEL_SERVICE_NAME",
        "OTEL_RESOURCE_ATTRIBUTES",
        "OTEL_SDK_DISABLED",
    ):
        monkeypatch.delenv(name, raising=False)


@pytest.mark.slow
def test_opentelemetry_is_not_imported_without_tracing() -> None:
    loaded = "import sys, coord.daemon.main; sys.exit('opentelemetry' in sys.modules)"
    subprocess.run([sys.executable, "-c", loaded], check=True)


@pytest.mark.slow
async def test_spans_are_sent_to_the_configured_endpoint(monkeypatch: pytest.MonkeyPatch) -> None:
    received: list[bytes] = []

    async def collect(request: web.BaseRequest) -> web.Response:
        assert request.path == "/v1/traces"
        received.append(await request.read())
        return web.Response()

    async with RawTestServer(collect) as collector, AsyncExitStack() as stack:
        monkeypatch.setenv("OTEL_EXPORTER_OTLP_ENDPOINT", f"http://127.0.0.1:{collector.port}")
        node = OneNode()
        assert start_tracing(node, stack) is not None
        lost = Transition(
            index=LogIndex(1), group=GroupName("payments"), moves=(Move(old=MemberId("a")),)
        )
        for listener in node.listeners:
            listener([Moved(lost)])
        await stack.aclose()
        assert b"payments" in b"".join(received), "pending spans are exported at shutdown"


async def test_tracing_that_is_disabled_or_misconfigured_does_not_stop_the_node(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    async with AsyncExitStack() as stack:
        assert start_tracing(OneNode(), stack) is None
        assert not caplog.records
        monkeypatch.setenv("OTEL_TRACES_EXPORTER", "pigeon")
        with caplog.at_level(logging.WARNING):
            assert start_tracing(OneNode(), stack) is None
    [record] = caplog.records
    assert record.why == "the exporter pigeon is not installed"  # type: ignore[attr-defined]
