"""coord.client.transport.channel: endpoints, TLS, channel options and error conversion."""

import asyncio
from collections import Counter
from contextlib import suppress
from pathlib import Path
from typing import Any

import grpc
import grpc.aio
import pytest
from hyperframe.frame import DataFrame, PingFrame

import coord
from coord.client.transport.channel import (
    MEMBER_OPTIONS,
    OPTIONS,
    endpoints_or_default,
    error_of,
    metadata_for,
    open_channel,
)
from coord.config import certs
from coord.errors import CoordError, InvalidArgument, OutcomeUnknown, Unauthenticated, Unavailable
from tests.support.client.fake_cluster import TIMEOUT_S, FakeCluster
from tests.support.slow_proxy import slow_proxy


def test_endpoints_come_from_the_environment_where_none_are_given(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("COORD_ENDPOINTS", "n1:7101, n2:7101,")
    assert endpoints_or_default(None) == ["n1:7101", "n2:7101"]
    assert endpoints_or_default(["[::1]:7101"]) == ["[::1]:7101"]


@pytest.mark.parametrize("endpoint", ["n1", ":7101", "n1:", "n1:http"])
def test_an_endpoint_has_a_host_and_a_port(endpoint: str) -> None:
    with pytest.raises(InvalidArgument, match="host:port"):
        endpoints_or_default([endpoint])


@pytest.mark.parametrize(
    ("code", "kind"),
    [
        (grpc.StatusCode.DEADLINE_EXCEEDED, Unavailable),
        (grpc.StatusCode.UNAUTHENTICATED, Unauthenticated),
        (grpc.StatusCode.INTERNAL, CoordError),
    ],
)
def test_errors_without_details_are_converted_by_status_code(
    code: grpc.StatusCode, kind: type[CoordError]
) -> None:
    empty = grpc.aio.Metadata()
    assert type(error_of(grpc.aio.AioRpcError(code, empty, empty, "why"))) is kind


async def test_a_write_without_a_reply_has_an_unknown_outcome() -> None:
    empty = grpc.aio.Metadata()
    cut = grpc.aio.AioRpcError(grpc.StatusCode.UNAVAILABLE, empty, empty, "Socket closed")
    assert isinstance(error_of(cut, changing=True), OutcomeUnknown)
    async with open_channel("127.0.0.1:1", None, OPTIONS) as channel:
        with pytest.raises(grpc.aio.AioRpcError) as refused:
            await channel.unary_unary("/test.Service/Open")(b"")
    assert isinstance(error_of(refused.value, changing=True), Unavailable)


async def test_a_plain_text_call_to_a_tls_node_suggests_tls(tmp_path: Path) -> None:
    certs.create_authority(tmp_path)
    cert, key = certs.issue(tmp_path, "n1", hosts=["127.0.0.1"])
    server = grpc.aio.server(options=[("grpc.so_reuseport", 0)])
    credentials = grpc.ssl_server_credentials([(key.read_bytes(), cert.read_bytes())])
    port = server.add_secure_port("127.0.0.1:0", credentials)
    await server.start()
    try:
        async with open_channel(f"127.0.0.1:{port}", None, OPTIONS) as channel:
            with pytest.raises(grpc.aio.AioRpcError) as refused:
                await channel.unary_unary("/test.Service/Open")(b"")
        assert "pass tls=" in str(error_of(refused.value))
        assert "--ca" in str(error_of(refused.value))  # A router logs the same text.
    finally:
        await server.stop(0)


async def test_the_client_sends_its_certificate_and_token(tmp_path: Path) -> None:
    ca = certs.create_authority(tmp_path)
    server_cert, server_key = certs.issue(tmp_path, "n1", hosts=["127.0.0.1"])
    client_cert, client_key = certs.issue(tmp_path, "gateway-1", kind="client")

    async def identify(request: bytes, context: Any) -> bytes:
        metadata = dict(context.invocation_metadata())
        return context.auth_context()["x509_common_name"][0] + metadata["authorization"].encode()

    handler = {"Who": grpc.unary_unary_rpc_method_handler(identify)}
    server = grpc.aio.server(options=[("grpc.so_reuseport", 0)])
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("test.Service", handler)])
    pair = (server_key.read_bytes(), server_cert.read_bytes())
    credentials = grpc.ssl_server_credentials([pair], ca.read_bytes(), True)
    port = server.add_secure_port("127.0.0.1:0", credentials)
    await server.start()
    try:
        tls = coord.Tls(ca=ca, cert=client_cert, key=client_key)
        async with open_channel(f"127.0.0.1:{port}", tls.credentials(), OPTIONS) as channel:
            reply = await channel.unary_unary("/test.Service/Who")(
                b"", metadata=metadata_for("secret")
            )
        assert reply == b"gateway-1" + b"Bearer secret"
    finally:
        await server.stop(0)


PREFACE_BYTES, FRAME_HEADER_BYTES, ACK_FLAG = 24, 9, 1


async def relay_frames(
    reader: asyncio.StreamReader, writer: asyncio.StreamWriter, node: str, seen: Counter[int]
) -> None:
    """Relays a connection to a node, and counts the client's HTTP/2 frames by type."""
    node_reader, node_writer = await asyncio.open_connection(*node.split(":"))

    async def reply() -> None:
        while data := await node_reader.read(65536):
            writer.write(data)
        writer.close()

    replying = asyncio.create_task(reply())
    try:
        node_writer.write(await reader.readexactly(PREFACE_BYTES))
        while True:
            head = await reader.readexactly(FRAME_HEADER_BYTES)
            node_writer.write(head + await reader.readexactly(int.from_bytes(head[:3], "big")))
            if not (head[3] == PingFrame.type and head[4] & ACK_FLAG):  # Its answer to a ping.
                seen[head[3]] += 1
    finally:
        node_writer.close()
        await replying


@pytest.mark.slow
async def test_heartbeats_are_not_followed_by_pings() -> None:
    """By default gRPC pings after each reply, which costs as much as the heartbeat."""
    seen: Counter[int] = Counter()

    async def join(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(asyncio.IncompleteReadError, ConnectionError):
            await relay_frames(reader, writer, cluster.endpoints[0], seen)

    async with FakeCluster(heartbeat_ms=50) as cluster:
        relay = await asyncio.start_server(join, "127.0.0.1", 0)
        address = "{}:{}".format(*relay.sockets[0].getsockname())
        async with asyncio.timeout(TIMEOUT_S), coord.Member("payments", "a", endpoints=[address]):
            while seen[DataFrame.type] < 40:  # noqa: ASYNC110 -- there is no event to wait for
                await asyncio.sleep(0.01)
        relay.close()
    assert seen[PingFrame.type] <= 1


@pytest.mark.parametrize(
    "given",
    [
        "n1:7101, [::1]:7102",
        ["n1:7101,[::1]:7102", "n1:7101"],
        ("http://n1:7101/", "HTTPS://[::1]:7102"),
    ],
)
def test_endpoints_may_be_lists_strings_or_urls(given) -> None:
    assert endpoints_or_default(given) == ["n1:7101", "[::1]:7102"]


@pytest.mark.parametrize("given", ["ftp://n1:7101", "http://n1", "http://n1:1/v3", [("n1", 7101)]])
def test_a_malformed_endpoint_is_quoted(given) -> None:
    with pytest.raises(InvalidArgument, match="n1"):
        endpoints_or_default(given)


def test_an_https_endpoint_is_never_used_without_tls() -> None:
    with pytest.raises(InvalidArgument, match="asks for TLS"):
        coord.Client("https://n1:7101", token="secret")


@pytest.mark.slow
async def test_a_slow_tls_handshake_succeeds(tmp_path):
    ca = certs.create_authority(tmp_path)
    cert, key = certs.issue(tmp_path, "n1", hosts=["127.0.0.1"])
    node = grpc.aio.server()
    credentials = grpc.ssl_server_credentials([(key.read_bytes(), cert.read_bytes())])
    port = node.add_secure_port("127.0.0.1:0", credentials)
    await node.start()
    try:
        async with (
            slow_proxy(port) as endpoint,
            open_channel(endpoint, coord.Tls(ca=ca).credentials(), OPTIONS) as channel,
        ):
            await asyncio.wait_for(channel.channel_ready(), TIMEOUT_S)
    finally:
        await node.stop(None)


@pytest.mark.slow
async def test_a_member_waits_for_the_handshake_of_an_overloaded_node():
    node = grpc.aio.server()
    port = node.add_insecure_port("127.0.0.1:0")
    await node.start()
    try:
        async with (
            slow_proxy(port, 2.5) as endpoint,
            open_channel(endpoint, None, MEMBER_OPTIONS) as channel,
        ):
            await asyncio.wait_for(channel.channel_ready(), TIMEOUT_S)
    finally:
        await node.stop(None)
