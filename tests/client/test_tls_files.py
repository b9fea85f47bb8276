"""A member opens another channel when its lease is at risk, so that must not need the disk."""

import asyncio
import threading

import grpc

from coord.client import stream
from coord.client.channel import Tls
from coord.system import SystemClock, SystemRandomSource
from tests.agent.conftest import eventually

ENDPOINTS = ["127.0.0.1:1", "127.0.0.1:2"]  # Never called: channels connect lazily.


def pool_with(tls):
    return stream.ChannelPool(
        ENDPOINTS, tls=tls, token=None, clock=SystemClock(), rng=SystemRandomSource()
    )


async def test_a_further_channel_needs_no_files(tmp_path):
    (tmp_path / "ca").write_text("ca")
    pool = pool_with(Tls(ca=tmp_path / "ca"))
    first = pool.channel(ENDPOINTS[0])
    (tmp_path / "ca").unlink()
    assert pool.channel(ENDPOINTS[1]) is not first
    await pool.close()


async def test_renewed_files_are_read_in_the_background(monkeypatch):
    threads = []

    def credentials(tls):
        threads.append(threading.get_ident())
        if len(threads) == 2:
            raise FileNotFoundError
        return "old" if len(threads) == 1 else "renewed"

    def secure_channel(endpoint, credentials, options):
        used.append(credentials)
        return grpc.aio.insecure_channel(endpoint)

    used = []
    monkeypatch.setattr(Tls, "credentials", credentials)
    monkeypatch.setattr(grpc.aio, "secure_channel", secure_channel)
    monkeypatch.setattr(stream, "TLS_RELOAD_S", 0.01)
    before, pool = asyncio.all_tasks(), pool_with(Tls(ca="ca"))
    pool.channel(ENDPOINTS[0])
    await eventually(lambda: len(threads) > 3)
    pool.channel(ENDPOINTS[1])
    await pool.close()
    assert used == ["old", "renewed"]
    assert threading.get_ident() not in threads[1:]
    assert asyncio.all_tasks() == before
