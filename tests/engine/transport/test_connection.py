"""Framing and buffer limits of a link."""

import pytest

from coord.engine.transport import peers
from coord.engine.transport.connection import FRAME_BYTES, UNSENT_BYTES
from coord.store.v1.peer_pb2 import Envelope, Hello
from tests.support.engine.linked_nodes import (
    N1,
    N3,
    Node,
    address_table,
    connect_raw,
    framed,
    message,
    pair,
    read_until_closed,
    running,
)
from tests.support.engine.linked_nodes import N2 as PEER
from tests.support.waiting import until


@pytest.fixture(autouse=True)
def _no_timeouts(monkeypatch: pytest.MonkeyPatch) -> None:
    """Only a size limit can end a link in these tests, never a timeout."""
    monkeypatch.setattr(peers, "HELLO_TIMEOUT_S", 60.0)
    monkeypatch.setattr(peers, "SILENT_TICKS", 1_000_000)


@pytest.mark.slow
async def test_messages_arrive_in_order_except_that_small_ones_pass_fragments() -> None:
    async with pair() as (one, two):
        sizes = [0, 7 << 20, 1, 100_000, 0, 5 << 20, 3] + [10] * 200
        for number, size in enumerate(sizes):
            assert one.send(PEER, str(number), bytes(size))
        await until(lambda: len(two.received) == len(sizes))
        order = sorted(range(len(sizes)), key=lambda number: sizes[number] > 10)
        assert [text for _, text in two.received] == [str(number) for number in order]


async def test_a_large_message_that_is_still_queued_is_not_queued_again() -> None:
    async with pair() as (one, two):
        for text in ("first", "first", "second"):
            assert one.send(PEER, text, bytes(100_000))
        await until(lambda: (N1, "second") in two.received)
        assert two.received == [(N1, "first"), (N1, "second")]


async def test_a_slow_reader_is_disconnected_before_the_buffer_grows() -> None:
    async with pair() as (one, _two):
        padding = bytes(4 << 20)
        sent = 0
        while one.send(PEER, str(sent), padding):
            sent += len(padding)
            assert sent <= UNSENT_BYTES
        await until(lambda: one.events == ["+n2", "-n2", "+n2"])


@pytest.mark.parametrize(
    "noise",
    [
        b"GET / HTTP/1.1\r\nHost: n1\r\n\r\n",
        b"\xff" * 64,
        b"\x00\x00\x00\x05junk!",
        b"\x00\x00\x00\x00",
        (4097).to_bytes(4, "big"),
        framed(message("a message without a hello")),
    ],
    ids=["http", "binary", "junk frame", "empty frame", "oversized frame", "no hello"],
)
async def test_invalid_data_closes_the_connection_at_once(noise: bytes) -> None:
    async with pair() as (one, two):
        reader, writer = await connect_raw(two)
        writer.write(noise)
        assert await read_until_closed(reader) == b""
        writer.close()
        assert (one.events, two.events, two.received) == (["+n2"], ["+n1"], [])


async def test_an_oversized_frame_is_refused_even_from_a_peer() -> None:
    node = Node(N1, address_table(N1, N3))
    async with running(node):
        reader, writer = await connect_raw(node)
        hello = Hello(cluster_id="c1", node="n3", to="n1", nodes_digest=b"same")
        writer.write(framed(Envelope(hello=hello)) + bytes(4))
        await until(lambda: node.linked(N3))
        writer.write((FRAME_BYTES + 1).to_bytes(4, "big"))
        await until(lambda: node.events == ["+n3", "-n3"])
        writer.close()
        await read_until_closed(reader)
