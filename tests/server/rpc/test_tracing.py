"""The OpenTelemetry spans that a node exports."""

from dataclasses import replace
from typing import Any

import pytest
from opentelemetry.sdk.trace import ReadableSpan, TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

from coord.api.v1 import admin_pb2, member_pb2
from coord.core.events import Event, Moved, TakenOver
from coord.core.ids import GroupName, LogIndex, MemberId, SlotIndex, Term, WallMs
from coord.core.state import Cause, Move, Transition
from coord.server.rpc.tracing import Tracing
from tests.support.server.calls import rpc_error
from tests.support.server.one_node import OneNode


class Collector:
    """A traced node and the spans that it has exported."""

    def __init__(self) -> None:
        self.node = OneNode()
        self._exporter = InMemorySpanExporter()
        provider = TracerProvider()
        provider.add_span_processor(SimpleSpanProcessor(self._exporter))
        self.spans = Tracing(self.node, provider)

    def emit(self, *events: Event) -> None:
        for listener in self.node.listeners:
            listener(events)

    def named(self, name: str) -> list[ReadableSpan]:
        return [span for span in self._exporter.get_finished_spans() if span.name.endswith(name)]


@pytest.fixture
def collector() -> Collector:
    return Collector()


MOVE = Move(slot=SlotIndex(0), term=Term(7), old=MemberId("a"), new=MemberId("b"))
FAILOVER = Transition(
    index=LogIndex(9),
    group=GroupName("payments"),
    at_ms=WallMs(1_700_000_005_000),
    cause=Cause.EXPIRED,
    moves=(MOVE,),
    detect_ms=3000,
    decide_ms=100,
)


async def test_each_call_is_a_child_of_the_callers_span(serving: Any, collector: Collector) -> None:
    async with serving(collector.node, wrapper=collector.spans.wrap) as env:
        trace, parent = "ab" * 16, "cd" * 8
        sent = (("traceparent", f"00-{trace}-{parent}-01"),)
        await env.admin.ListGroups(admin_pb2.ListGroupsRequest(), metadata=sent)
        await rpc_error(env.admin.GetGroup(admin_pb2.GetGroupRequest(name="nowhere")))
        collector.node.draining = True
        await rpc_error(env.admin.GetStatus(admin_pb2.GetStatusRequest()))
    [listed], [refused], [failed] = map(collector.named, ("/ListGroups", "/GetGroup", "/GetStatus"))
    assert f"{listed.context.trace_id:x}" == trace
    assert listed.parent is not None
    assert f"{listed.parent.span_id:x}" == parent
    codes = [span.attributes["rpc.grpc.status_code"] for span in (listed, refused, failed)]
    assert codes == [0, 5, 14]
    assert [span.status.is_ok for span in (listed, refused, failed)] == [True, True, False]


async def test_heartbeats_are_not_traced(serving: Any, collector: Collector) -> None:
    async with serving(collector.node, wrapper=collector.spans.wrap) as env:
        await env.members.Heartbeat(member_pb2.HeartbeatRequest())
    assert not collector.named("")


def test_a_failover_is_one_span_with_its_phases(collector: Collector) -> None:
    collector.emit(Moved(FAILOVER))
    assert not collector.named(""), "the new primary has not confirmed yet"
    collector.emit(TakenOver(replace(FAILOVER, acknowledged_ms=40)))
    collector.emit(TakenOver(replace(FAILOVER, acknowledged_ms=50)))
    [span] = collector.named("coord.transition")
    assert span.attributes["coord.cause"] == "expired"
    assert (span.attributes["coord.old_primary"], span.attributes["coord.new_primary"]) == (
        "a",
        "b",
    )
    phases = {event.name: (event.timestamp - span.start_time) // 1_000_000 for event in span.events}
    assert phases == {"detected": 3000, "decided": 3100, "acknowledged": 3140}
    assert span.end_time == (FAILOVER.at_ms + 40) * 1_000_000
    assert span.status.is_ok


def test_a_transition_without_a_confirmed_primary_is_an_error(collector: Collector) -> None:
    collector.emit(Moved(replace(FAILOVER, starting=1)))
    lost = replace(FAILOVER, index=LogIndex(10), moves=(replace(MOVE, new=MemberId("")),))
    collector.emit(Moved(lost))
    descriptions = [span.status.description for span in collector.named("coord.transition")]
    assert descriptions == ["the new primary never confirmed", "no member took over"]


def test_a_primary_that_serves_from_the_grant_is_no_error(collector: Collector) -> None:
    collector.emit(Moved(FAILOVER), Moved(replace(FAILOVER, index=LogIndex(10))))
    assert collector.named("coord.transition")[0].status.is_ok


def test_only_the_leader_exports_transitions(collector: Collector) -> None:
    """Otherwise every node would export each transition, and again after a restart."""
    collector.node.leading = False
    collector.emit(Moved(FAILOVER), TakenOver(replace(FAILOVER, acknowledged_ms=40)))
    assert not collector.named("")
