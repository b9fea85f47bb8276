"""Replaces gRPC below the real failsafe runner: requests for promises over the simulated network.

A connection needs the certificates that both ends expect, as with mutual TLS.
"""

import asyncio
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import Protocol

from coord.api.v1 import failsafe_pb2
from coord.client.failsafe.handoff import Endpoint
from coord.client.failsafe.incarnation import FailsafeIncarnation
from coord.client.failsafe.tracker import FailsafeListener, Peer
from coord.client.transport.failsafe_links import AnswerPromise
from coord.errors import Unavailable
from coord.net.addresses import split_host_port
from tools.sim.env.clock import MS, World
from tools.sim.env.kernel import current
from tools.sim.env.network import Network
from tools.sim.env.rng import SimRandomSource

OPEN_MAX_S = 0.02
"""For creating the certificate and starting the server."""
DUPLICATED_SHARE = 0.3
"""Of the requests on a slow path."""


class LinksOwner(Protocol):
    """What the links need from their simulated member."""

    host: str
    world: World
    network: Network
    rng: SimRandomSource
    ports: dict[str, "SimLinks"]
    """All members' open ports, by address."""

    def promised(self, incarnation: str, duration_ms: int) -> None: ...


class SimIncarnation(FailsafeIncarnation):
    """Binds its names in the simulated network namespace."""

    def _place(self) -> str:
        self._namespace = current().kernel.network_namespace
        return str(self._namespace.id)

    def _bind(self, name: str) -> Callable[[], object]:
        if name in self._namespace.bound:
            raise OSError("the name is in use")
        self._namespace.bound.add(name)
        return partial(self._namespace.bound.discard, name)


class SimLinks:
    """Implements `client.transport.failsafe_links.FailsafeLinks`."""

    def __init__(self, owner: LinksOwner, group: str, member: str, answer: AnswerPromise) -> None:
        self._owner = owner
        self._name = (group, member)
        self._answer = answer
        self._loop = current()
        self.incarnation: FailsafeIncarnation | None = None
        self._peers: dict[bytes, Peer] = {}
        self._listener = FailsafeListener("", "", b"")

    async def open(
        self, cluster_id: str, nodes: Iterable[str], inherited: Endpoint | None
    ) -> tuple[FailsafeListener, Endpoint]:
        owner = self._owner
        await asyncio.sleep(OPEN_MAX_S * owner.rng.fraction())
        endpoint = inherited or Endpoint(
            "", owner.rng.token(4).hex(), owner.host, owner.host, owner.rng.integer(1024, 65535)
        )
        address = f"{endpoint.host}:{endpoint.listen_port}"
        if self._loop.kernel.ports_exhausted or address in owner.ports:
            raise OSError(f"cannot listen on {address}")
        self.incarnation = SimIncarnation(cluster_id, *self._name, owner.rng.child(address))
        incarnation = self.incarnation.name
        self._listener = FailsafeListener(incarnation, address, bytes.fromhex(endpoint.certificate))
        owner.ports[address] = self
        self._loop.on_exit.append(self._release)
        return self._listener, endpoint

    def set_peers(self, peers: Sequence[Peer]) -> None:
        self._peers = {peer.listener.certificate: peer for peer in peers}

    async def ask(self, peer: Peer, request: failsafe_pb2.PromiseRequest, timeout_ms: int) -> None:
        owner, loop = self._owner, self._loop
        if not loop.alive:
            return
        refusal: asyncio.Future[str] = loop.create_future()
        host, _ = split_host_port(peer.listener.address)

        def resolve(text: str) -> None:
            if not refusal.done():
                refusal.set_result(text)

        def time_out() -> None:
            owner.world.after(timeout_ms * MS, partial(resolve, "no answer"))

        def reply(text: str) -> None:
            owner.network.deliver_unordered(host, owner.host, partial(resolve, text), time_out)

        def arrive() -> None:
            server = owner.ports.get(peer.listener.address)
            if server is None or server._listener.certificate != peer.listener.certificate:
                reply("the connection was refused")
            else:
                server._loop.call_soon(server._serve, self._listener.certificate, request, reply)

        # A slow reply is not cut off at the timeout: safety must not depend on that.
        owner.network.deliver_unordered(owner.host, host, arrive, time_out)
        if (owner.host, host) in owner.network.slow_paths and owner.rng.happens(DUPLICATED_SHARE):
            owner.network.deliver_unordered(owner.host, host, arrive, time_out)
        if text := await refusal:
            raise Unavailable(text)

    async def close(self) -> None:
        self._release()

    def _serve(
        self, certificate: bytes, request: failsafe_pb2.PromiseRequest, reply: Callable[[str], None]
    ) -> None:
        peer = self._peers.get(certificate)
        refusal = self._answer(peer, request) if peer else "the caller is not a successor"
        if not refusal and self.incarnation:
            self._owner.promised(self.incarnation.name, request.duration.ToMilliseconds())
        reply(refusal)

    def _release(self) -> None:
        self._peers = {}
        if self._owner.ports.get(self._listener.address) is self:
            del self._owner.ports[self._listener.address]
        if self.incarnation:
            self.incarnation.release()
