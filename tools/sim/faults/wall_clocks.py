"""A pause with an end, while the nodes' wall clocks jump."""

from collections.abc import Callable

from coord.core.cluster_time import TOLERANCE_MS
from coord.core.commands import SetPause
from coord.core.ids import GroupName, WallMs
from coord.core.state import State
from coord.store.v1 import peer_pb2
from tools.sim.cluster.node import SimNode
from tools.sim.env.clock import MS, SECOND
from tools.sim.faults.admin import submit
from tools.sim.faults.context import FaultContext, pick_node

PAUSE_MS = 10_000
SHORTEST_MS = PAUSE_MS * 3 // 4 - TOLERANCE_MS
"""Allows for slewed clocks, and for the steps that the cluster's time follows at once."""


def wall_clocks_jump_during_a_pause(sim: FaultContext) -> str:
    """Real nodes exchange reports all the time, so these first get three rounds to agree."""
    name = sim.rng.one_of([plan.name for plan in sim.options.groups])

    def agree(rounds: int) -> None:
        if rounds:
            _send_reports(sim, then=lambda: agree(rounds - 1))
        elif running := [node for node in sim.nodes if node.running]:
            _pause(sim, name, sim.rng.one_of(running).replica.cluster_clock.now_ms())

    agree(3)
    return f"an operator pauses {name} for {PAUSE_MS} ms, and wall clocks jump"


def _pause(sim: FaultContext, name: GroupName, at_ms: int) -> None:
    request_id, started_us = sim.request_id("timed pause"), sim.world.now_us
    starts = [node.starts for node in sim.nodes]
    submit(
        sim,
        SetPause(
            request_id=request_id,
            group=name,
            paused=True,
            at_ms=WallMs(at_ms),
            until_ms=WallMs(at_ms + PAUSE_MS),
        ),
    )

    def jump() -> None:
        step_ms = sim.rng.one_of([-3_600_000, 3_600_000])
        for node in sim.rng.one_of([sim.nodes, [sim.leader() or pick_node(sim)]]):
            node.clock.wall_offset_ms += step_ms

    def check() -> None:
        elapsed_ms = (sim.world.now_us - started_us) // MS
        leader = sim.leader()
        # A node that restarts beside no other may be misled by up to a minute.
        if elapsed_ms >= SHORTEST_MS or starts != [node.starts for node in sim.nodes]:
            return
        if leader and _has_ended_by_itself(leader.replica.state, name, request_id):
            sim.checker.fail(f"a pause of {name} for {PAUSE_MS} ms ended after {elapsed_ms} ms")
        _send_reports(sim, then=check)

    _send_reports(sim, then=check)
    sim.later(0.5, 3, jump)


def _has_ended_by_itself(state: State, name: GroupName, request_id: str) -> bool:
    outcome, group = state.requests.get(request_id), state.groups.get(name)
    if outcome is None or outcome.error or group is None or group.pause is not None:
        return False
    return not any(
        other.index > outcome.index and id_.startswith(("resume", "delete", "timed pause"))
        for id_, other in state.requests.items()
    )


def _send_reports(sim: FaultContext, then: Callable[[], None]) -> None:
    """Simulated nodes send no reports otherwise."""
    for node in sim.nodes:
        if node.running:
            for peer in sim.nodes:
                if peer is not node:
                    sim.network.send(node.name, peer.name, _report(node))
    sim.world.after(SECOND, then)


def _report(node: SimNode) -> peer_pb2.Envelope:
    report = peer_pb2.NodeReport(role=node.engine.status().role.value, feature_level=node.min_level)
    node.replica.cluster_clock.add_to_report(report)
    return peer_pb2.Envelope(node_message=peer_pb2.NodeMessage(node_report=report))
