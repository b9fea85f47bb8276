"""The gRPC connections between the members of a group: a server, and a channel to each peer."""

import asyncio
import socket
import ssl
from asyncio.tasks import create_task
from collections.abc import Callable, Iterable, Sequence
from functools import lru_cache
from typing import Any, Final, Protocol, TypeAlias

import grpc
import grpc.aio

from coord.api.v1 import failsafe_pb2, failsafe_pb2_grpc
from coord.client.failsafe import certificate
from coord.client.failsafe.addresses import FailsafeAddresses
from coord.client.failsafe.handoff import Endpoint
from coord.client.failsafe.incarnation import FailsafeIncarnation
from coord.client.failsafe.tracker import FailsafeListener, Peer
from coord.client.transport.channel import OPTIONS, Options, open_channel, with_longer_timeouts
from coord.errors import Unavailable
from coord.interfaces import RandomSource
from coord.net.addresses import join_address
from coord.net.grpc_events import stop_server
from coord.net.sockets import NOT_LOCAL, bind
from coord.system.thread_pool import in_background

AnswerPromise: TypeAlias = Callable[[Peer, failsafe_pb2.PromiseRequest], str]
"""Handles an authenticated request. Returns why it is refused, or nothing."""

STOP_GRACE_S: Final = 0.1
"""Without any, the peers' gRPC logs an error for the closed connection."""
SERVER_OPTIONS: Final = {
    "grpc.so_reuseport": 0,
    # The port is in the application's process, so other hosts must not use up its descriptors.
    "grpc.max_allowed_incoming_connections": 128,
    "grpc.server_handshake_timeout_ms": 2_000,
    "grpc.max_concurrent_streams": 32,
    "grpc.max_receive_message_length": 4 << 10,
    "grpc.max_connection_idle_ms": 60_000,
    "grpc.keepalive_time_ms": 20_000,
    "grpc.keepalive_permit_without_calls": 1,
    "grpc.http2.min_ping_interval_without_data_ms": 100,
    "grpc.http2.max_ping_strikes": 0,
    "grpc.http2.bdp_probe": 0,
}
LONG_LEASE_MS: Final = 10_000
"""Above this, a link's timeouts grow with the lease. A dead link is still replaced in time."""
CHANNEL_OPTIONS: Final[Options] = {
    **OPTIONS,
    "grpc.keepalive_time_ms": 1000,
    "grpc.keepalive_permit_without_calls": 0,
    "grpc.max_reconnect_backoff_ms": 200,
    "grpc.max_receive_message_length": 4 << 10,
    "grpc.http2.bdp_probe": 0,
    "grpc.enable_http_proxy": 0,
    "grpc.ssl_target_name_override": certificate.SERVER_NAME,
}


class FailsafeLinks(Protocol):
    incarnation: FailsafeIncarnation | None
    """Set by `open`."""

    async def open(
        self, cluster_id: str, nodes: Iterable[str], inherited: Endpoint | None
    ) -> tuple[FailsafeListener, Endpoint]:
        """Starts to listen. Raises OSError."""

    def set_peers(self, peers: Sequence[Peer]) -> None:
        """Only these may connect."""

    async def ask(self, peer: Peer, request: failsafe_pb2.PromiseRequest, timeout_ms: int) -> None:
        """Returns if the peer agrees. Raises Unavailable."""

    async def close(self) -> None:
        """Stops answering, then releases the incarnation."""


class GrpcLinks(failsafe_pb2_grpc.FailsafeServiceServicer):
    """Implements `FailsafeLinks`."""

    def __init__(
        self,
        group: str,
        member: str,
        addresses: FailsafeAddresses,
        rng: RandomSource,
        answer: AnswerPromise,
    ) -> None:
        self._group, self._member = group, member
        self._addresses = addresses
        self._rng = rng
        self._answer = answer
        self._key = self._certificate = b""
        self._peers: tuple[Peer, ...] = ()
        self._trusted: tuple[Peer, ...] = ()
        """The peers in the server's current TLS configuration."""
        self.incarnation: FailsafeIncarnation | None = None
        self._server: grpc.aio.Server | None = None
        self._channels: dict[FailsafeListener, grpc.aio.Channel] = {}
        self._closing: set[asyncio.Task[None]] = set()

    async def open(
        self, cluster_id: str, nodes: Iterable[str], inherited: Endpoint | None
    ) -> tuple[FailsafeListener, Endpoint]:
        if inherited is None:
            self._key, self._certificate = await in_background(certificate.create)
        else:
            self._key = inherited.key.encode()
            self._certificate = bytes.fromhex(inherited.certificate)
        options = f"{self._addresses.advertised} {self._addresses.listen}"
        if inherited is None or inherited.options != options:
            choice = await self._addresses.choose(nodes)
            host, listen_host, port = choice.host, choice.listen_host, choice.port
            listen_port = choice.listen_port or (inherited.listen_port if inherited else 0)
        else:
            host, listen_host, port = inherited.host, inherited.listen_host, inherited.port
            listen_port = inherited.listen_port
        target = join_address(listen_host, listen_port)
        try:  # gRPC would not tell the cause, and would write to stderr at each attempt.
            bind(listen_host, listen_port, socket.SOCK_STREAM).close()
        except OSError as error:
            remedy = (
                "behind NAT, set failsafe_listen"
                if error.errno in NOT_LOCAL
                else ("choose another port in failsafe_address")
            )
            raise OSError(f"cannot listen on {target}: {error.strerror}; {remedy}") from None
        server = grpc.aio.server(options=list(SERVER_OPTIONS.items()))
        failsafe_pb2_grpc.add_FailsafeServiceServicer_to_server(self, server)
        credentials = grpc.dynamic_ssl_server_credentials(
            self._configure(),
            self._reconfigure,  # type: ignore[arg-type]  # None means unchanged, as gRPC documents.
            require_client_authentication=True,
        )
        try:
            listen_port = server.add_secure_port(target, credentials)
        except RuntimeError:
            raise OSError(f"cannot listen on {target}: the port is in use") from None
        self._server = server
        await server.start()
        random = inherited.random_incarnation if inherited else ""
        self.incarnation = FailsafeIncarnation(
            cluster_id, self._group, self._member, self._rng, random
        )
        address = join_address(host, port or listen_port)
        return (
            FailsafeListener(self.incarnation.name, address, self._certificate),
            Endpoint(
                self._key.decode(),
                self._certificate.hex(),
                host,
                listen_host,
                listen_port,
                port,
                options,
                self.incarnation.random_name,
            ),
        )

    def set_peers(self, peers: Sequence[Peer]) -> None:
        self._peers = tuple(peers)
        for listener in self._channels.keys() - {peer.listener for peer in peers}:
            closing = create_task(self._channels.pop(listener).close())
            self._closing.add(closing)
            closing.add_done_callback(self._closing.discard)

    async def ask(self, peer: Peer, request: failsafe_pb2.PromiseRequest, timeout_ms: int) -> None:
        stub = failsafe_pb2_grpc.FailsafeServiceStub(self._channel(peer.listener, timeout_ms))
        try:
            await stub.Promise(request, timeout=timeout_ms / 1000)
        except grpc.aio.AioRpcError as error:
            raise Unavailable(error.details() or error.code().name) from None

    async def close(self) -> None:
        self.set_peers(())
        try:
            if self._server is not None:
                await stop_server(self._server, STOP_GRACE_S)
            await asyncio.gather(*self._closing)
        finally:
            self._server = None
            if self.incarnation is not None:
                self.incarnation.release()

    async def Promise(  # noqa: N802 -- named as in the .proto file
        self, request: failsafe_pb2.PromiseRequest, context: "grpc.aio.ServicerContext[Any, Any]"
    ) -> failsafe_pb2.PromiseResponse:
        # A connection can outlast its member's place in the group, so each call is checked.
        pem = next(iter(context.auth_context().get("x509_pem_cert", ())), b"")
        presented = ssl.PEM_cert_to_DER_cert(pem.decode()) if pem else b""
        peer = next((one for one in self._peers if one.listener.certificate == presented), None)
        if peer is None:
            await context.abort(grpc.StatusCode.PERMISSION_DENIED, "the caller is not a successor")
        if refusal := self._answer(peer, request):
            await context.abort(grpc.StatusCode.FAILED_PRECONDITION, refusal)
        return failsafe_pb2.PromiseResponse()

    def _channel(self, listener: FailsafeListener, timeout_ms: int) -> grpc.aio.Channel:
        if listener not in self._channels:
            if not (trusted := _to_pem(listener.certificate)):
                raise Unavailable("it has registered an invalid certificate")
            credentials = grpc.ssl_channel_credentials(
                trusted, self._key, _to_pem(self._certificate)
            )
            options = with_longer_timeouts(CHANNEL_OPTIONS, max(1, timeout_ms / LONG_LEASE_MS))
            self._channels[listener] = open_channel(
                f"dns:///{listener.address}", credentials, options
            )
        return self._channels[listener]

    def _configure(self) -> grpc.ServerCertificateConfiguration:
        """Also trusts its own certificate, because gRPC refuses an empty list."""
        peers = self._trusted = self._peers
        own = _to_pem(self._certificate)
        trusted = own + b"".join(_to_pem(peer.listener.certificate) for peer in peers)
        return grpc.ssl_server_certificate_configuration([(self._key, own)], trusted)

    def _reconfigure(self) -> grpc.ServerCertificateConfiguration | None:
        """gRPC's threads call this for each new connection."""
        return None if self._trusted == self._peers else self._configure()


@lru_cache
def _to_pem(der: bytes) -> bytes:
    """Empty if it is not a certificate: one bad entry would make gRPC drop the whole list."""
    try:
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(cadata=der)
    except (ssl.SSLError, ValueError):
        return b""
    return ssl.DER_cert_to_PEM_cert(der).encode()
