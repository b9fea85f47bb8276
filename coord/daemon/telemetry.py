"""Sets up OpenTelemetry tracing from the OTEL_* environment variables.

Without them OpenTelemetry is not imported. A tracing error never stops the node.
"""

import asyncio
import logging
import os
from contextlib import AsyncExitStack, suppress
from importlib.metadata import entry_points
from typing import TYPE_CHECKING, Final

from coord.node.interface import Coordinator
from coord.system.thread_pool import in_background

if TYPE_CHECKING:
    from opentelemetry.sdk.trace import TracerProvider

    from coord.server.rpc.tracing import Tracing

log = logging.getLogger("coord.daemon")

INSTALL_COMMAND = "pip install opentelemetry-sdk opentelemetry-exporter-otlp-proto-http"

ENABLING_VARIABLES: Final = (
    "OTEL_TRACES_EXPORTER",
    "OTEL_EXPORTER_OTLP_ENDPOINT",
    "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT",
)
"""Any of these enables tracing. OpenTelemetry's own default is to send spans to localhost."""
FLUSH_TIMEOUT_S: Final = 1.0
"""The time to export the last spans. A collector that hangs must not delay shutdown."""


def start_tracing(coordinator: Coordinator, stack: AsyncExitStack) -> "Tracing | None":
    """Returns None if tracing is not enabled, or if it cannot be set up, which is logged."""
    exporter = os.environ.get("OTEL_TRACES_EXPORTER") or "otlp"
    if exporter == "none" or not any(os.environ.get(name) for name in ENABLING_VARIABLES):
        return None
    try:
        provider = _create_provider(exporter, coordinator.name)
        from coord.server.rpc.tracing import Tracing
    except Exception as error:
        log.warning(
            "OTEL_* enables tracing, but it could not be set up; no spans are sent",
            extra={"why": str(error), "needs": INSTALL_COMMAND},
        )
        return None
    tracing = Tracing(coordinator, provider)
    stack.push_async_callback(_flush, provider)
    stack.callback(tracing.close)
    return tracing


def _create_provider(exporter: str, node: str) -> "TracerProvider":
    """The SDK itself reads sampling, limits and headers from the environment."""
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
    defaults = Resource({"service.name": "coord", "service.instance.id": node})
    provider = TracerProvider(
        resource=defaults.merge(OTELResourceDetector().detect()), shutdown_on_exit=False
    )
    provider.add_span_processor(BatchSpanProcessor(next(iter(found)).load()()))
    return provider


async def _flush(provider: "TracerProvider") -> None:
    with suppress(TimeoutError):
        await asyncio.wait_for(in_background(provider.shutdown), FLUSH_TIMEOUT_S)
