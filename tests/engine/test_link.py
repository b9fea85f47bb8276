"""What a connection carries, and where it ends."""

import pytest

from coord.engine.transport import peers
from coord.engine.transport.connection import FRAME_BYTES, UNSENT_BYTES
from coord.store.v1.peer_pb2 import Envelope, Hello
from tests.engine.linked import (
    N1,
    N3,
    Node,
    book,
    call_in,
    framed,
    hung_up,
    message,
    pair,
    running,
    until,
)
from tests.engine.linked import N2 as PEER


@pytest.fixture(autouse=True)
def _no_timeout_helps(monkeypatch: pytest.MonkeyPatch) -> None:
    """Whatever ends a link here is a bound, not impatience."""
    monkeypatch.setattr(peers, "HELLO_TIMEOUT_S", 60.0)
    monkeypatch.setattr(peers, "SILENT_TICKS", 1_000_000)


async def test_messages_arrive_whole_and_in_order_whatever_their_size() -> None:
    async with pair() as (one, two):
        sizes = [0, 7 << 20, 1, 100_000, 0, 5 << 20, 3] + [10] * 200
        for number, size in enumerate(sizes):
            assert one.say(PEER, str(number), bytes(size))
        await until(lambda: len(two.heard) == len(sizes))
        assert [word for _, word in two.heard] == [str(number) for number in range(len(sizes))]


async def test_a_peer_that_reads_too_slowly_loses_the_link_not_our_memory() -> None:
    async with pair() as (one, _two):
        padding = bytes(4 << 20)
        sent = 0
        while one.say(PEER, "more", padding):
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
async def test_noise_is_hung_up_on_at_once(noise: bytes) -> None:
    async with pair() as (one, two):
        reader, writer = await call_in(two)
        writer.write(noise)
        assert await hung_up(reader) == b""
        writer.close()
        assert (one.events, two.events, two.heard) == (["+n2"], ["+n1"], [])


async def test_even_a_member_cannot_make_us_keep_an_oversized_frame() -> None:
    node = Node(N1, book(N1, N3))
    async with running(node):
        reader, writer = await call_in(node)
        hello = Hello(cluster_id="c1", node="n3", to="n1", config_digest=b"same")
        writer.write(framed(Envelope(hello=hello)) + bytes(4))
        await until(lambda: node.linked(N3))
        writer.write((FRAME_BYTES + 1).to_bytes(4, "big"))
        await until(lambda: node.events == ["+n3", "-n3"])
        writer.close()
        await hung_up(reader)
