"""Heartbeats are timed from their arrival until they are committed."""

from typing import Any

from coord.core.commands import Renew
from coord.core.ids import Handle, SessionId
from coord.server.monitoring.ack_latency import TIMEOUT_S, AckLatency
from coord.store.v1 import peer_pb2
from tests.support.server.one_node import join


class NullStream:
    """A member stream that discards acks."""

    def acked(self, acks: object) -> None:
        pass


def member(node: Any) -> tuple[SessionId, Handle]:
    node.create("g")
    join(node, "a")
    session = node.state.session_of("g", "a")
    node.streams[session.id] = NullStream()
    return session.id, session.handle


def test_one_heartbeat_at_a_time_is_timed_until_its_ack(one_node: Any) -> None:
    node, samples = one_node(), list[float]()
    acks = AckLatency(node, node.clock)
    acks.on_ack = samples.append
    session, handle = member(node)
    acks.sample(session, 7)
    node.clock.ms += 40
    acks.sample(session, 8)
    node.apply(Renew(handles=(handle,), sequences=(6,)))
    assert not samples
    node.clock.ms += 10
    node.apply(Renew(handles=(handle,), sequences=(8,)))
    assert [round(seconds, 3) for seconds in samples] == [0.05]
    report = peer_pb2.NodeReport()
    acks.add_to_report(report)
    assert round(report.ack_ms) == 50


def test_a_lost_heartbeat_is_recorded_with_its_waiting_time(one_node: Any) -> None:
    node, samples = one_node(), list[float]()
    acks = AckLatency(node, node.clock)
    acks.on_ack = samples.append
    session, _ = member(node)
    acks.sample(session, 1)
    node.clock.ms += int(TIMEOUT_S * 1000)
    acks.sample(session, 2)
    assert samples == [TIMEOUT_S]


def test_waiting_without_a_majority_is_not_latency(one_node: Any) -> None:
    node, samples = one_node(), list[float]()
    acks = AckLatency(node, node.clock)
    acks.on_ack = samples.append
    session, _ = member(node)
    acks.sample(session, 1)
    node.quorum = False
    node.clock.ms += int(TIMEOUT_S * 1000)
    acks.sample(session, 2)
    assert not samples
