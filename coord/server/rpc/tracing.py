"""OpenTelemetry spans: one for each call at the gate, one for each transition.

Only nodes that shall send spans load this file; see `coord.daemon.telemetry`.
"""

from collections.abc import Sequence
from typing import Any, Final

from grpc import StatusCode
from opentelemetry.propagate import extract
from opentelemetry.trace import SpanKind, Status, TracerProvider
from opentelemetry.trace import StatusCode as Verdict

from coord.core.events import Event, Moved, TakenOver
from coord.core.ids import GroupName, SlotIndex
from coord.core.state import Transition
from coord.node.port import Coordinator
from coord.server.rpc.interceptor import Context, Serve

HEARTBEAT: Final = "/coord.api.v1.MemberService/Heartbeat"
"""Thousands a second, all alike. Those on streams have no call, and so no span, of their own."""
NODES_FAULT: Final = (
    StatusCode.UNKNOWN,
    StatusCode.DEADLINE_EXCEEDED,
    StatusCode.INTERNAL,
    StatusCode.UNAVAILABLE,
    StatusCode.DATA_LOSS,
)
"""What OpenTelemetry counts as a server's errors. All others are the caller's."""


class Spans:
    def __init__(self, coordinator: Coordinator, provider: TracerProvider) -> None:
        self._coordinator = coordinator
        self._tracer = provider.get_tracer("coord")
        self._unconfirmed: dict[tuple[GroupName, SlotIndex], Transition] = {}
        """The last transition of each slot, until its new owner confirms it."""
        self.close = coordinator.subscribe(self._notice)

    def around(self, method: str, serve: Serve) -> Serve:
        """The same handler in a span, which belongs to the caller's if that came along."""
        if method == HEARTBEAT:
            return serve
        service, _, name = method[1:].rpartition("/")
        told = {"rpc.system": "grpc", "rpc.service": service, "rpc.method": name}

        async def traced(request: Any, context: Context) -> Any:
            sent = dict(context.invocation_metadata() or ())
            with self._tracer.start_as_current_span(
                method[1:],
                context=extract(sent),
                kind=SpanKind.SERVER,
                attributes=told,
                # The gate has made a status of it already.
                record_exception=False,
                set_status_on_exception=False,
            ) as span:
                try:
                    return await serve(request, context)
                finally:
                    # gRPC has a 0 there if nobody set it, whatever its type stubs say.
                    code = context.code() or StatusCode.OK
                    span.set_attribute("rpc.grpc.status_code", code.value[0])
                    if code in NODES_FAULT:
                        span.set_status(Status(Verdict.ERROR, context.details()))

        return traced

    def _notice(self, events: Sequence[Event]) -> None:
        for event in events:
            match event:
                case Moved(transition):
                    place = transition.group, transition.moves[0].slot
                    if (unconfirmed := self._unconfirmed.pop(place, None)) is not None:
                        self._tell(unconfirmed)
                    if any(move.new for move in transition.moves):
                        self._unconfirmed[place] = transition
                    else:
                        self._tell(transition)
                case TakenOver(transition):
                    place = transition.group, transition.moves[0].slot
                    known = self._unconfirmed.get(place)
                    if known is not None and known.index == transition.index:
                        del self._unconfirmed[place]
                        self._tell(transition)
                case _:
                    pass

    def _tell(self, transition: Transition) -> None:
        """Every node hears of it, and one tells. A node that replays its journal does not lead."""
        if not self._coordinator.leading:
            return
        move = transition.moves[0]
        facts: dict[str, str | int] = {
            "coord.group": transition.group,
            "coord.cause": transition.cause.name.lower(),
            "coord.slot": move.slot,
            "coord.slots_moved": transition.move_count,
            "coord.term": str(move.term),
            "coord.old_primary": move.old,
            "coord.new_primary": move.new,
            "coord.evidence": transition.evidence,
            "coord.actor": transition.actor,
        }
        decided_ms = transition.at_ms
        detected_ms = decided_ms - transition.decide_ms
        span = self._tracer.start_span(
            "coord.transition",
            start_time=_ns(detected_ms - transition.detect_ms),
            attributes={name: fact for name, fact in facts.items() if fact != ""},
        )
        span.add_event("detected", timestamp=_ns(detected_ms))
        span.add_event("decided", timestamp=_ns(decided_ms))
        ended_ms = decided_ms + transition.acknowledged_ms
        if transition.acknowledged_ms:
            span.add_event("acknowledged", timestamp=_ns(ended_ms))
        else:
            why = "the new primary never confirmed" if move.new else "nobody took over"
            span.set_status(Status(Verdict.ERROR, why))
        span.end(_ns(ended_ms))


def _ns(ms: int) -> int:
    return ms * 1_000_000
