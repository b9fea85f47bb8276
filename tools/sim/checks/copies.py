"""Starts a test copy of the nodes' disks, which a client uses before it returns to the original.

The copy runs at other addresses, or the client may only read. The original must warn of that
client and of no other, and must not recover, which `SafetyChecker` would report.
"""

from collections.abc import Callable
from copy import copy

from coord.core import receipts
from coord.core.commands import AddAuditEntry
from coord.node.receipts import Shown
from coord.store.v1 import peer_pb2
from tools.sim.checks.reads import ReadChecker
from tools.sim.checks.vouching import VouchingChecker
from tools.sim.cluster.node import SimNode
from tools.sim.env.clock import MS
from tools.sim.env.network import Network
from tools.sim.faults.context import FaultContext

CLIENT = "visitor"
ELECTIONS_MAX = 40


class _Unchecked:
    """The watcher of the copy, whose log is meant to differ."""

    last_applied = 0

    def __init__(self, sim: FaultContext) -> None:
        self.reads = ReadChecker(sim.world, self.fail)
        self.vouching = VouchingChecker(sim.world, self.fail, excess_drift=False)

    def fail(self, *arguments: object, **named: object) -> None:
        pass

    started = stopped = leads = deposed = applied = fail


def check_copy(sim: FaultContext) -> list[str]:
    """Returns the liveness failures."""
    nodes = [node for node in sim.nodes if node.alive]
    original, read_only = sim.rng.one_of(nodes), sim.rng.happens(0.3)
    sim.trace(f"a test copy starts at {'the same' if read_only else 'other'} addresses")
    network = Network(sim.world, sim.rng.child("copy"), sim.options.delay_ms, sim.options.jitter_ms)
    copies = [_start_copy(sim, node, network, moved=not read_only) for node in nodes]
    visited = sim.rng.one_of(copies)

    if not _commit(sim, original):
        return [f"{original.name} commits nothing"]
    kept = _receipt(original) if sim.rng.happens(0.5) else b""  # With one, the copy recovers.
    _show(visited, Shown(kept, CLIENT, read_only))
    if not (_commit(sim, visited) and _wait(sim, lambda: _receipt(visited))):
        return ["the test copy issues no receipt"]
    kept = _receipt(visited) if read_only else receipts.choose(kept, _receipt(visited))
    for node in copies:
        node.crash(power=False)

    _show(original, Shown(kept, CLIENT, read_only))
    _wait(sim, lambda: _warned_of(original) and _receipt(original))
    if (warned := {client for node in nodes for client in _warned_of(node)}) != {CLIENT}:
        sim.checker.fail(f"after a client has used a test copy, the nodes warn of {sorted(warned)}")
    elif not read_only and receipts.choose(kept, _receipt(original)) == kept:
        sim.checker.fail("a client keeps a test copy's receipt, so it cannot prove a rollback")
    return []


def _start_copy(sim: FaultContext, node: SimNode, network: Network, *, moved: bool) -> SimNode:
    rng = sim.rng.child(f"copy of {node.name}")
    new = SimNode(node.name, sim.world, network, node.clock, rng, sim.options, _Unchecked(sim))
    new.disk, new.identity = node.disk.copy(), copy(node.identity)
    new.status, new.settings = node.status, node.settings
    new.min_level = node.min_level
    new.address = "test" if moved else node.address
    new.start()
    return new


def _commit(sim: FaultContext, node: SimNode) -> bool:
    note = AddAuditEntry(request_id=sim.request_id("note"))
    node.submit(note)
    return _wait(sim, lambda: note.request_id in node.replica.state.requests)


def _show(node: SimNode, shown: Shown) -> None:
    node.replica.examine_receipt(shown)
    node.wake()


def _receipt(node: SimNode) -> bytes:
    return node.replica.receipts.issue(node.replica.state)


def _warned_of(node: SimNode) -> list[str]:
    node.replica.add_to_report(report := peer_pb2.NodeReport())
    return list(report.unknown_changes)


def _wait(sim: FaultContext, condition: Callable[[], object]) -> bool:
    step_us = sim.options.engine.election_max_ms * MS
    for _ in range(ELECTIONS_MAX):
        if condition():
            return True
        sim.world.run_until(sim.world.now_us + step_us, sim.checker.violations)
    return False
