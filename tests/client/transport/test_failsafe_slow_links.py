"""Links between the members of a group in failsafe mode, on slow hosts."""

from contextlib import AsyncExitStack
from dataclasses import replace

import pytest

from coord.api.v1.failsafe_pb2 import PromiseRequest
from coord.client.failsafe.addresses import FailsafeAddresses
from coord.client.failsafe.tracker import Peer
from coord.client.transport.failsafe_links import GrpcLinks
from coord.system import SystemRandomSource
from tests.support import slow_proxy

pytestmark = pytest.mark.slow


async def test_a_long_lease_leaves_time_for_a_slow_handshake(monkeypatch):
    monkeypatch.setattr(slow_proxy, "DELAY_S", 2.5)
    asked = []
    async with AsyncExitStack() as stack:

        async def listen(name):
            addresses, rng = FailsafeAddresses("127.0.0.1"), SystemRandomSource()
            links = GrpcLinks("g", name, addresses, rng, lambda peer, _: asked.append(peer.member))
            stack.push_async_callback(links.close)
            return links, *await links.open("slow-links", (), None)

        a, own, _ = await listen("a")
        b, other, endpoint = await listen("b")
        b.set_peers([Peer("a", own, 0)])
        address = await stack.enter_async_context(slow_proxy.slow_proxy(endpoint.listen_port))
        await a.ask(Peer("b", replace(other, address=address), 0), PromiseRequest(), 120_000)
    assert asked == ["a"]
