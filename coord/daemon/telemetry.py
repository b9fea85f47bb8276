"""Whether this node sends OpenTelemetry spans, and where to: as OTEL_* in its environment says.

Without them nothing of OpenTelemetry is loaded. Spans are only watched: whatever is wrong with
them, the node goes on without.
"""

import asyncio
import logging
import os
from contextlib import AsyncExitStack
from importlib.metadata import entry_points
from threading import Thread
from typing import TYPE_CHECKING, Final

from coord.node.port import Coordinator

if TYPE_CHECKING:
    from opentelemetry.sdk.trace import TracerProvider

    from coord.server.rpc.tracing import Spans

log = logging.getLogger("coord.daemon")

NEEDS = "pip install opentelemetry-sdk opentelemetry-exporter-otlp-proto-http"

WANTED: Final = (
    "OTEL_TRACES_EXPORTER",
    "OTEL_EXPORTER_OTLP_ENDPOINT",
    "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT",
)
"""Any of these asks for spans. (OpenTelemetry's own default is to send them to localhost.)"""
GOODBYE_S: Final = 1.0
"""For the last spans to leave; a collector that hangs must not hold up the node's end."""


def open_spans(coordinator: Coordinator, parts: AsyncExitStack) -> "Spans | None":
    """None: none are wanted, or they cannot be sent, which is logged."""
    exporter = os.environ.get("OTEL_TRACES_EXPORTER") or "otlp"
    if exporter == "none" or not any(os.environ.get(name) for name in WANTED):
        return None
    try:
        provider = _provider(exporter, coordinator.name)
        from coord.server.rpc.tracing import Spans
    except Exception as error:
        log.warning(
            "no spans are sent: OTEL_* asks for them, but they cannot be",
            extra={"why": str(error), "needs": NEEDS},
        )
        return None
    spans = Spans(coordinator, provider)
    parts.push_async_callback(_flush, provider)
    parts.callback(spans.close)
    return spans


def _provider(exporter: str, node: str) -> "TracerProvider":
    """Sampling, limits, headers and the rest the SDK reads from the environment by itself."""
    from opentelemetry.sdk.resources import OTELResourceDetector, Resource
    from opentelemetry.sdk.trace import TracerProvider
    from opentelemetry.sdk.trace.export import BatchSpanProcessor

    if exporter == "otlp":
        protocol = os.environ.get("OTEL_EXPORTER_OTLP_TRACES_PROTOCOL") or os.environ.get(
            "OTEL_EXPORTER_OTLP_PROTOCOL"
        )
        exporter = "otlp_proto_grpc" if protocol == "grpc" else "otlp_proto_http"
    found = entry_points(group="opentelemetry_traces_exporter", name=exporter)
    if not found:
        raise LookupError(f"the exporter {exporter} is not installed")
    known = Resource({"service.name": "coord", "service.instance.id": node})
    provider = TracerProvider(
        resource=known.merge(OTELResourceDetector().detect()), shutdown_on_exit=False
    )
    provider.add_span_processor(BatchSpanProcessor(next(iter(found)).load()()))
    return provider


async def _flush(provider: "TracerProvider") -> None:
    last = Thread(target=provider.shutdown, name="last spans", daemon=True)
    last.start()
    await asyncio.to_thread(last.join, GOODBYE_S)
