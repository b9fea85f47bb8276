"""OpenTelemetry spans: one for each rpc and one for each transition.

Imported only when tracing is enabled; see `coord.daemon.telemetry`.
"""

from collections.abc import Sequence
from typing import Any, Final

from grpc import StatusCode
from opentelemetry.propagate import extract
from opentelemetry.trace import SpanKind, Status, TracerProvider
from opentelemetry.trace import StatusCode as SpanStatusCode

from coord.core.events import Event, Moved, TakenOver
from coord.core.ids import GroupName, SlotIndex
from coord.core.serving import SuccessorState, successor_state
from coord.core.state import Transition
from coord.node.interface import Coordinator
from coord.server.rpc.context import Context
from coord.server.rpc.interceptor import Serve

HEARTBEAT: Final = "/coord.api.v1.MemberService/Heartbeat"
"""Not traced: a node handles thousands per second. Heartbeats on streams have no span either."""
SERVER_ERRORS: Final = (
    StatusCode.UNKNOWN,
    StatusCode.DEADLINE_EXCEEDED,
    StatusCode.INTERNAL,
    StatusCode.UNAVAILABLE,
    StatusCode.DATA_LOSS,
)
"""The codes that OpenTelemetry counts as server errors. All others are client errors."""


class Tracing:
    def __init__(self, coordinator: Coordinator, provider: TracerProvider) -> None:
        self._coordinator = coordinator
        self._tracer = provider.get_tracer("coord")
        self._unconfirmed: dict[tuple[GroupName, SlotIndex], Transition] = {}
        """The last transition of each slot, until its new owner confirms it."""
        self.close = coordinator.subscribe(self._on_events)

    def wrap(self, method: str, serve: Serve) -> Serve:
        """Wraps `serve` in a span, a child of the caller's span if the metadata names one."""
        if method == HEARTBEAT:
            return serve
        service, _, name = method[1:].rpartition("/")
        attributes = {"rpc.system": "grpc", "rpc.service": service, "rpc.method": name}

        async def traced(request: Any, context: Context) -> Any:
            metadata = dict(context.invocation_metadata() or ())
            with self._tracer.start_as_current_span(
                method[1:],
                context=extract(metadata),
                kind=SpanKind.SERVER,
                attributes=attributes,
                # The interceptor has already converted exceptions to a status.
                record_exception=False,
                set_status_on_exception=False,
            ) as span:
                try:
                    return await serve(request, context)
                finally:
                    # gRPC returns 0 if no code was set, contrary to its type stubs.
                    code = context.code() or StatusCode.OK
                    span.set_attribute("rpc.grpc.status_code", code.value[0])
                    if code in SERVER_ERRORS:
                        span.set_status(Status(SpanStatusCode.ERROR, context.details()))

        return traced

    def _on_events(self, events: Sequence[Event]) -> None:
        for event in events:
            match event:
                case Moved(transition):
                    key = transition.group, transition.moves[0].slot
                    if (unconfirmed := self._unconfirmed.pop(key, None)) is not None:
                        self._record_transition(unconfirmed)
                    if any(move.new for move in transition.moves):
                        self._unconfirmed[key] = transition
                    else:
                        self._record_transition(transition)
                case TakenOver(transition):
                    key = transition.group, transition.moves[0].slot
                    pending = self._unconfirmed.get(key)
                    if pending is not None and pending.index == transition.index:
                        del self._unconfirmed[key]
                        self._record_transition(transition)
                case _:
                    pass

    def _record_transition(self, transition: Transition) -> None:
        """Every node applies a transition, but only the leader exports it. That also excludes a
        node that is replaying its journal."""
        if not self._coordinator.leading:
            return
        move = transition.moves[0]
        attributes: dict[str, str | int] = {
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
            attributes={name: value for name, value in attributes.items() if value != ""},
        )
        span.add_event("detected", timestamp=_ns(detected_ms))
        span.add_event("decided", timestamp=_ns(decided_ms))
        ended_ms = decided_ms + transition.acknowledged_ms
        if transition.acknowledged_ms:
            span.add_event("acknowledged", timestamp=_ns(ended_ms))
        if successor_state(transition) != SuccessorState.SERVED:
            description = "the new primary never confirmed" if move.new else "no member took over"
            span.set_status(Status(SpanStatusCode.ERROR, description))
        span.end(_ns(ended_ms))


def _ns(ms: int) -> int:
    return ms * 1_000_000
