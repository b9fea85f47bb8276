"""The open port: takes connections, finds each call its handler, and sees calls to their end."""

import asyncio
import logging
import socket
import ssl
from collections.abc import Callable, Iterable
from typing import Any, Final, NamedTuple, TypeAlias

import grpc
import grpc.aio

from coord.http2.call import Call
from coord.http2.connection import Connection

log = logging.getLogger(__name__)

# In quotes: this class takes parameters in its type stubs only.
Handler: TypeAlias = "grpc.RpcMethodHandler[Any, Any]"

BACKLOG: Final = 4096
"""A herd of members that lost their node comes at once."""
HANDSHAKE_S: Final = 10.0
ACCEPT_AGAIN_S: Final = 0.1
"""Without free file descriptors nobody can be let in until somebody has left."""
UNHEARD: Final = 2
"""Looks at a quiet connection until it is asked whether somebody is there; as many again, and it is
closed."""
UNHEARD_IN_A_CALL: Final = 25
"""Until it is asked, while it has a call open. A ping costs as much as a heartbeat, and members say
nothing for a third of their lease: at a look a second, those with a minute's are never asked."""
PINGS_AT_ONCE: Final = 50
"""Then others have their turn: thousands of watchers fall silent in the same moment."""


class Asked(NamedTuple):
    """What gRPC's generated code looks at to find a handler."""

    method: str
    invocation_metadata: tuple[()] = ()


class Server:
    """Takes handlers as `grpc.aio.Server` does, from the functions that gRPC generates."""

    def __init__(
        self, *, guard: Callable[[str, Handler], Handler], message_max: int, look_s: float
    ) -> None:
        """`guard` puts something around every method's handler. `message_max`: bytes of a request.
        `look_s`: how often to look for connections whose other end has gone without a word."""
        self.port = 0
        self._guard = guard
        self._message_max = message_max
        self._look_s = look_s
        self._services: list[grpc.GenericRpcHandler] = []
        self._handlers: dict[str, Handler] = {}
        self._connections: dict[Connection, None] = {}
        self._listener: socket.socket | None = None
        self._tls: Callable[[], ssl.SSLContext | None] = lambda: None
        self._tasks: set[asyncio.Task[None]] = set()
        self._serving: set[asyncio.Task[None]] = set()

    def add_generic_rpc_handlers(self, handlers: Iterable[grpc.GenericRpcHandler]) -> None:
        self._services.extend(handlers)

    def add_registered_method_handlers(self, service: str, handlers: object) -> None:
        """Generated code calls it too, with what `add_generic_rpc_handlers` has had."""

    def start(
        self, host: str, port: int, tls: Callable[[], ssl.SSLContext | None] = lambda: None
    ) -> None:
        """Listens. `tls` is asked at every connection. Raises OSError."""
        family = socket.AF_INET6 if ":" in host else socket.AF_INET
        both = host == "::" and socket.has_dualstack_ipv6()
        self._listener = socket.create_server(
            (host, port), family=family, backlog=BACKLOG, dualstack_ipv6=both
        )
        self._listener.setblocking(False)
        self.port = self._listener.getsockname()[1]
        self._tls = tls
        self._begin(self._accept(self._listener))
        self._begin(self._look())

    async def stop(self, grace_s: float | None = None) -> None:
        """Calls that are open may go on for `grace_s`. Whoever comes meanwhile is still answered:
        by the guard, which knows where else to go."""
        if self._serving and grace_s:
            await asyncio.wait(self._serving, timeout=grace_s)
        for task in self._tasks:
            task.cancel()
        if self._listener is not None:
            self._listener.close()
        for connection in self._connections:
            connection.leave()
        for task in self._serving:
            task.cancel()
        if self._serving:
            await asyncio.wait(self._serving)
        for connection in list(self._connections):
            connection.close()

    # ---- connections ----

    def _begin(self, work: Any) -> None:
        task = asyncio.get_running_loop().create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _accept(self, listener: socket.socket) -> None:
        loop = asyncio.get_running_loop()
        while True:
            try:
                client, _ = await loop.sock_accept(listener)
            except OSError as error:
                log.warning("cannot take connections", extra={"why": str(error)})
                await asyncio.sleep(ACCEPT_AGAIN_S)
                continue
            tls = self._tls()
            if tls is None:
                await self._connect(client, None)
            else:
                self._begin(self._connect(client, tls))

    async def _connect(self, client: socket.socket, tls: ssl.SSLContext | None) -> None:
        try:
            client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            await asyncio.get_running_loop().connect_accepted_socket(
                self._connection,
                client,
                ssl=tls,
                ssl_handshake_timeout=HANDSHAKE_S if tls else None,
            )
        except OSError:
            client.close()  # Gone again, or nobody whom TLS lets in.

    def _connection(self) -> Connection:
        return Connection(self._call, self._connections, self._message_max)

    async def _look(self) -> None:
        """A peer that was cut off says nothing, not even goodbye."""
        while True:
            await asyncio.sleep(self._look_s)
            pings = 0
            for connection in list(self._connections):
                connection.quiet += 1
                if connection.unanswered >= UNHEARD:
                    connection.abort()
                elif connection.quiet > (UNHEARD_IN_A_CALL if connection.calls else UNHEARD):
                    connection.ping()
                    pings += 1
                    if pings % PINGS_AT_ONCE == 0:
                        await asyncio.sleep(0)

    # ---- calls ----

    def _call(self, call: Call) -> None:
        task = asyncio.get_running_loop().create_task(self._serve(call))
        call.task = task
        self._serving.add(task)

        def served(task: asyncio.Task[None]) -> None:
            # Also if it was cancelled before it had begun: then no line of it has run.
            self._serving.discard(task)
            call.finish(grpc.StatusCode.UNAVAILABLE, "the node is stopping")
            call.leave()

        task.add_done_callback(served)

    def _handler(self, method: str) -> "Handler | None":
        known = self._handlers.get(method)
        if known is None:
            for service in self._services:
                found = service.service(Asked(method))  # type: ignore[arg-type]
                if found is not None:
                    known = self._handlers[method] = self._guard(method, found)
                    break
        return known

    async def _serve(self, call: Call) -> None:
        try:
            handler = self._handler(call.method)
            if handler is None:
                call.finish(grpc.StatusCode.UNIMPLEMENTED, f"there is no method {call.method}")
            else:
                await _answer(handler, call)
                call.finish()
        except grpc.aio.AbortError:
            call.finish(grpc.StatusCode.UNKNOWN)
        except asyncio.CancelledError:
            if call.expired:
                call.finish(grpc.StatusCode.DEADLINE_EXCEEDED, "the caller's time is up")
            else:
                call.finish(grpc.StatusCode.UNAVAILABLE, "the node is stopping")
        except Exception:
            log.exception("a call failed unexpectedly", extra={"call": call.method})
            call.finish(grpc.StatusCode.UNKNOWN, "the node failed; its log says why")


async def _answer(handler: Any, call: Call) -> None:
    """Calls the handler the way its kind wants it."""
    call.parse = handler.request_deserializer or bytes
    asked: Any = call
    if not handler.request_streaming:
        asked = await call.read()
        if asked is grpc.aio.EOF:
            await call.abort(grpc.StatusCode.INVALID_ARGUMENT, "a call without its request")
    serve = next(
        found
        for found in (
            handler.unary_unary,
            handler.unary_stream,
            handler.stream_unary,
            handler.stream_stream,
        )
        if found is not None
    )
    answer = serve(asked, call)
    if handler.response_streaming and hasattr(answer, "__aiter__"):
        async for one in answer:
            await call.write(one)
        return
    response = await answer
    if not handler.response_streaming:
        call.send(handler.response_serializer(response), last=True)
