"""What every call passes on its way in, and every error on its way out.

Who may call what stands in `access`; here it is enforced, for every rpc of coord. One table
(`coord.errors`) says how an error is told: its gRPC code, and a google.rpc.ErrorInfo with
the reason and the facts, so that no client needs to read sentences. What nobody foresaw is logged
under a reference, and only the reference is told.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from typing import Any, Final, NoReturn, TypeAlias

import grpc
from google.protobuf.message import DecodeError, Message
from google.rpc import error_details_pb2, status_pb2

from coord.api.v1 import member_pb2
from coord.core.ids import NodeName
from coord.errors import CoordError, InvalidArgument, OutcomeUnknown, TooMuch, Unavailable
from coord.node.port import Coordinator
from coord.ports import Chance
from coord.server.access import CALLER, Doorkeeper, calling, most_bytes
from coord.server.access import Context as Context

log = logging.getLogger(__name__)

DOMAIN: Final = "coord"
MESSAGE_MAX: Final = 1000
"""Characters of an error's sentence: it travels in a header, and those end at 8 KiB."""
MALFORMED: Final = object()
"""Stands for a request that was no protobuf message of its kind."""
TOO_LONG: Final = object()
"""Stands for a request that nobody read, because of its size."""

# In quotes: this class takes parameters in its type stubs only.
Handler: TypeAlias = "grpc.RpcMethodHandler[Any, Any]"
Serve: TypeAlias = Callable[[Any, Context], Awaitable[Any]]
Around: TypeAlias = Callable[[str, Serve], Serve]
"""Makes of a method's name and its handler a handler that does more."""


class Gate:
    """Refuses whoever may not, and new work while the node is leaving; turns exceptions into
    statuses."""

    def __init__(
        self,
        coordinator: Coordinator,
        chance: Chance,
        keeper: Doorkeeper,
        around: Around | None = None,
    ) -> None:
        self._coordinator = coordinator
        self._around = around
        self._keeper = keeper
        self._chance = chance

    def guard(self, method: str, handler: Handler) -> Handler:
        """The same handler behind the gate. Made once a method, not once a call."""
        # Health and reflection must answer in every state; they come with their own errors.
        if not method.startswith("/coord."):
            return handler
        kind = next(
            name
            for name in ("unary_unary", "unary_stream", "stream_unary", "stream_stream")
            if getattr(handler, name) is not None
        )
        serve, streams = getattr(handler, kind), kind.endswith("_stream")
        keeper, most = self._keeper, most_bytes(method)

        async def guarded(request: Any, context: Context) -> Any:
            try:
                asking = keeper.know(context)
                keeper.admit(method, asking)
                CALLER.set(asking)
                if self._coordinator.draining:
                    raise leaving(self._coordinator)
                if request is MALFORMED:
                    raise malformed()
                if request is TOO_LONG:
                    raise TooMuch(f"a request of this kind has at most {most} bytes", limit=most)
                if not streams:
                    return await serve(request, context)
                keeper.begin_stream(asking)
                try:
                    return await serve(request, context)
                finally:
                    keeper.end_stream(asking)
            except grpc.aio.AbortError:
                raise
            except asyncio.CancelledError:
                if not is_change(request):
                    raise
                # When the node stops, the transport would answer UNAVAILABLE: nothing happened.
                await tell(
                    context,
                    OutcomeUnknown(
                        f"the call was interrupted at node {self._coordinator.name}; it may have "
                        f"happened: try again with the same request id"
                    ),
                )
            except CoordError as error:
                await tell(context, error)
            except Exception:
                await self._tell_unforeseen(method, context)

        build = getattr(grpc, f"{kind}_rpc_method_handler")
        made: Handler = build(
            self._around(method, guarded) if self._around else guarded,
            request_deserializer=reader(handler.request_deserializer, most),
            response_serializer=writer,
        )
        return made

    async def _tell_unforeseen(self, method: str, context: Context) -> NoReturn:
        reference = self._chance.token(6).hex()
        log.exception("a call failed unexpectedly", extra={"call": method, "reference": reference})
        await tell(
            context,
            CoordError(
                f"{self._coordinator.name} failed on {method}: a defect of coord; its log has the "
                f"details under {reference}",
                reference=reference,
            ),
            grpc.StatusCode.INTERNAL,
        )


def is_change(request: object) -> bool:
    """Whether a unary request may write to the log."""
    if isinstance(request, member_pb2.HeartbeatRequest | member_pb2.WitnessRequest):
        return True
    if isinstance(request, member_pb2.HeirsRequest):
        return bool(request.slot_term.term)
    return hasattr(request, "request_id") and not getattr(request, "dry_run", False)


async def tell(
    context: Context, error: CoordError, code: grpc.StatusCode | None = None
) -> NoReturn:
    """Ends the call with the error's status. Never returns."""
    code = code or grpc.StatusCode[error.code]
    sentence = error.message[:MESSAGE_MAX]
    details = status_pb2.Status(code=code.value[0], message=sentence)
    details.details.add().Pack(info(error))
    await context.abort(code, sentence, (("grpc-status-details-bin", details.SerializeToString()),))


def info(error: CoordError) -> error_details_pb2.ErrorInfo:
    facts = {name: fact[:MESSAGE_MAX] for name, fact in error.facts.items()}
    return error_details_pb2.ErrorInfo(reason=error.reason, domain=DOMAIN, metadata=facts)


def reader(parse: Callable[[bytes], Any] | None, most: int) -> Callable[[bytes], Any]:
    """A parser that does not raise: gRPC would answer UNKNOWN and fill the log with tracebacks."""

    assert parse is not None

    def read(raw: bytes) -> Any:
        if len(raw) > most:
            return TOO_LONG
        try:
            return parse(raw)
        except DecodeError:
            return MALFORMED

    return read


def writer(message: Message | bytes) -> bytes:
    """Lets bytes through as they are: one serialisation can serve a thousand watchers."""
    return message if isinstance(message, bytes) else message.SerializeToString()


def malformed() -> InvalidArgument:
    return InvalidArgument(
        "the request is no message of this method; compare the client's proto files with "
        "proto/coord/api/v1 of this version"
    )


def endpoints_elsewhere(coordinator: Coordinator) -> list[str]:
    """Where else a client can go: API endpoints of the other nodes that were heard of lately."""
    silent_ms = coordinator.nodes_silent_ms()
    return [
        report.api
        for report in coordinator.nodes()
        if report.api
        and report.node != coordinator.name
        and 0 <= silent_ms.get(NodeName(report.node), -1) < HEARD_LATELY_MS
    ]


HEARD_LATELY_MS: Final = 5_000
"""Nodes report about once a second; after five missed ones a client had better try others first."""


def leaving(coordinator: Coordinator) -> Unavailable:
    others = ", ".join(endpoints_elsewhere(coordinator))
    return Unavailable(
        f"node {coordinator.name} is stopping; go on with another: {others or 'none is known'}",
        endpoints=others,
        leader=coordinator.header().leader or "",
    )


def caller(context: Context) -> str:
    """Who asks, for the audit log: the name that the gate knows them by, else the address.

    Without certificates anybody may call themselves anything in `x-coord-actor`: it is shown beside
    the address, and nothing is decided by it.
    """
    if identity := calling().identity:
        return identity
    address = context.peer()
    host = address.removeprefix("ipv4:").removeprefix("ipv6:").rpartition(":")[0] or address
    for key, said in context.invocation_metadata() or ():
        if key == "x-coord-actor":
            return f"{str(said)[:NAME_MAX]} ({host})"
    return host


NAME_MAX: Final = 100


TOLD_IN_TIME_MS: Final = 200
"""An answer needs its way back: "no majority, nothing was changed" is worth more than silence."""


def patience_ms(context: Context, most_ms: int) -> int:
    """How long there is to work on an answer that the caller will still hear, at most `most_ms`."""
    left_s = context.time_remaining()
    if left_s is None:
        return most_ms
    left_ms = int(left_s * 1000)
    return max(1, min(most_ms, left_ms - min(TOLD_IN_TIME_MS, left_ms // 5)))
