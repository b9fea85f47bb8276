"""Renewed certificates and tokens reach existing clients, and reading them blocks nothing."""

import asyncio
import shutil
import threading
from contextlib import aclosing, asynccontextmanager

import grpc
import pytest

import coord
from coord.client.transport import pool
from coord.client.transport.credentials import Credentials
from coord.client.transport.tls_files import TlsFiles
from coord.config import certs
from coord.config.access import Access, Role, token_digest
from coord.errors import InvalidArgument, Unauthenticated, Unavailable
from coord.server.rpc.auth import Authorizer
from tests.support.server.one_node import OneNode
from tests.support.server.serving import serving
from tools.polling import eventually


def issue_all(folder, host="127.0.0.1"):
    """Replaces the CA and both certificates. Returns the client's files and the node's
    credentials."""
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir()
    ca = certs.create_authority(folder)
    node_cert, node_key = certs.issue(folder, "n1", hosts=[host])
    cert, key = certs.issue(folder, "service", kind="client")
    pair = (node_key.read_bytes(), node_cert.read_bytes())
    return coord.Tls(ca=ca, cert=cert, key=key), grpc.ssl_server_credentials(
        [pair], ca.read_bytes(), True
    )


def node_with_group():
    node = OneNode()
    node.reports = []
    node.create("g")
    return node


def access(token):
    return [Access(name="service", role=Role.MEMBER, token_sha256=token_digest(token))]


@asynccontextmanager
async def token_node(token):
    node = node_with_group()
    authorizer = Authorizer(node.clock, entries=access(token))
    async with serving(node, authorizer=authorizer) as env:
        yield f"127.0.0.1:{env.server.port}", authorizer


@pytest.mark.slow
async def test_members_and_clients_reconnect_with_a_new_ca_and_certificate(tmp_path):
    node = node_with_group()
    tls, credentials = issue_all(tmp_path / "certs")
    async with serving(node, credentials=credentials) as old:
        address = f"127.0.0.1:{old.server.port}"
        async with (
            coord.Member("g", "a", endpoints=address, tls=tls),
            coord.Client(f"https://{address}", tls=tls, timeout_ms=20_000) as client,
        ):
            assert len(await client.members("g")) == 1
            await old.server.stop()
            _, credentials = issue_all(tmp_path / "certs")
            async with serving(node, address, credentials=credentials) as new:
                assert len(await client.members("g")) == 1
                await eventually(lambda: new.server.streams == 1)


async def test_clients_that_reload_together_share_a_reading_and_miss_no_change(
    tmp_path, monkeypatch
):
    now_s, reads, read = 0.0, [], TlsFiles.read
    monkeypatch.setattr("coord.client.transport.credentials.monotonic_s", lambda: now_s)
    monkeypatch.setattr(TlsFiles, "read", lambda *paths: reads.append(paths) or read(*paths))
    tls, _ = issue_all(tmp_path / "certs")
    clients = [Credentials(tls, None) for _ in range(3)]
    before = [client.channel_credentials for client in clients]
    now_s += 1
    reads.clear()
    for client in clients:
        await client.reload()
    assert len(reads) == 1

    issue_all(tmp_path / "certs")
    now_s += 1
    for client, old in zip(clients, before, strict=True):
        await client.reload()
        assert client.channel_credentials is not old


async def test_a_renewal_does_not_interrupt_a_watch(tmp_path, monkeypatch):
    monkeypatch.setattr(pool, "RELOAD_S", 0.01)
    monkeypatch.setattr(pool, "UNUSED_CHANNEL_S", 0.01)
    tls, credentials = issue_all(tmp_path / "certs")
    async with (
        serving(node_with_group(), credentials=credentials) as env,
        coord.Client(f"127.0.0.1:{env.server.port}", tls=tls) as client,
    ):
        async with aclosing(client.watch()) as changes:
            await anext(changes)
            (channel,) = client._pool._streams
            certs.renew(tmp_path / "certs", "service")
            async with asyncio.timeout(20):
                while not client._pool._retired:
                    await client.primary("g")
            env.node.create("later")
            assert (await anext(changes)).group == "later"
            assert client._pool._streams == [channel]
        await eventually(lambda: not client._pool._retired)


async def test_an_unfinished_renewal_keeps_the_previous_files(tmp_path):
    tls, _ = issue_all(tmp_path / "certs")
    credentials = Credentials(tls, None)
    before, old_key = credentials.channel_credentials, tls.key.read_bytes()
    certs.renew(tmp_path / "certs", "service")
    new_key = tls.key.read_bytes()
    for key in (old_key, b"", new_key[:40]):
        tls.key.write_bytes(key)
        await credentials.reload()
        assert credentials.channel_credentials is before
    tls.key.unlink()
    await credentials.reload()
    assert credentials.channel_credentials is before
    tls.key.write_bytes(new_key)
    await credentials.reload()
    assert credentials.channel_credentials is not before


@pytest.mark.slow
@pytest.mark.parametrize("source", ["file", "function"])
async def test_a_replaced_token_is_used_without_a_failed_call(tmp_path, source):
    file = tmp_path / "token"
    file.write_text("first\n")
    async with (
        token_node("first") as (address, authorizer),
        coord.Client(address, token=file if source == "file" else file.read_text) as client,
    ):
        assert await client.primary("g") is None
        file.write_text("second\n")
        authorizer.set_access(access("second"))
        assert await client.primary("g") is None
        authorizer.set_access(access("third"))
        with pytest.raises(Unauthenticated):
            await client.primary("g")


async def test_a_hung_read_blocks_neither_calls_nor_closing(monkeypatch):
    monkeypatch.setattr(pool, "RELOAD_S", 0.01)
    threads, release = [], threading.Event()

    def token():
        threads.append(threading.current_thread())
        if len(threads) > 1:
            release.wait()
        return "secret"

    try:
        async with token_node("secret") as (address, _):
            async with coord.Client(address, token=token) as client:
                await client.primary("g")
                await eventually(lambda: len(threads) == 2)
                assert await client.primary("g") is None
            with pytest.raises(Unavailable, match="token could not be read"):
                await coord.Member(
                    "g", "a", endpoints=address, token=token, open_timeout_ms=50
                ).start()
        assert all(thread.daemon for thread in threads)
    finally:
        release.set()


@pytest.mark.parametrize("value", ["", "two words", None])
async def test_a_function_that_returns_no_token_is_reported(value):
    with pytest.raises(InvalidArgument, match="did not provide a token"):
        await Credentials(None, lambda: value).load()


@pytest.mark.parametrize(
    ("fault", "cause"),
    [
        ("other CA", "TLS handshake failed.*not signed by the configured CA"),
        ("other host", "TLS handshake failed.*not issued for this host"),
        ("plain node", "TLS handshake failed.*does not use TLS"),
        ("no certificate", "TLS"),
        ("damaged CA", "TLS cannot be set up"),
    ],
)
async def test_tls_errors_name_their_cause(tmp_path, fault, cause):
    host = "other.example" if fault == "other host" else "127.0.0.1"
    tls, credentials = issue_all(tmp_path / "certs", host)
    if fault == "other CA":
        tls, _ = issue_all(tmp_path / "other")
    elif fault == "no certificate":
        tls = coord.Tls(ca=tls.ca)
    elif fault == "damaged CA":
        tls.ca.write_text("no PEM")
    async with (
        serving(credentials=None if fault == "plain node" else credentials) as env,
        coord.Client(tls=tls, endpoints=f"127.0.0.1:{env.server.port}") as client,
    ):
        nodes = client._pool
        (endpoint,) = nodes.endpoints
        with pytest.raises(grpc.aio.AioRpcError) as failure:
            await nodes.channel(endpoint).unary_unary("/test.Service/Call")(b"")
        with pytest.raises(Unavailable, match=cause):
            raise nodes.note_failure(endpoint, failure.value)


async def test_a_member_in_the_background_joins_when_its_token_is_corrected(tmp_path):
    file = tmp_path / "token"
    file.write_text("wrong")
    async with (
        token_node("right") as (address, _),
        coord.Member("g", "a", endpoints=address, token=file, join_in_background=True) as member,
    ):
        await eventually(lambda: "token" in member.connection().cause)
        file.write_text("right")
        await eventually(lambda: member.connection().state == "connected")
