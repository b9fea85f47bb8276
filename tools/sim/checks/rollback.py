"""Rolls all nodes of a healthy cluster back to copies of their disks, twice to the same ones.

It is a phase of its own, because the guarantee needs a member that has seen the lost changes and
reaches the nodes. The cluster must notice the loss and recover, and no promotion may repeat a term.
That also holds if the addresses change on the way, and after a client has used a test copy.
"""

from collections.abc import Callable

from tools.sim.checks.copies import check_copy
from tools.sim.env.clock import SECOND
from tools.sim.env.network import StaleReplies
from tools.sim.faults.context import FaultContext
from tools.sim.faults.membership import is_fully_redundant

ROUNDS = 2
MOVES = ("never", "one by one, and back", "together, before the rollback", "with the rollback")


def check_rollback(sim: FaultContext, recover: Callable[[], list[str]]) -> list[str]:
    """Returns the liveness failures. `recover` starts all that is down, and returns its own."""
    nodes, checker = [node for node in sim.nodes if node.alive], sim.checker
    primaries = [one for one in sim.members if one.primary_terms() and not one.takes_locks]
    if not (primaries and is_fully_redundant(sim)):
        return []
    if (problems := check_copy(sim)) or checker.violations:
        return problems
    move = sim.rng.one_of(MOVES)
    sim.trace(f"the disks of all nodes are copied; the nodes will move {move}")
    disks, records = [node.disk.copy() for node in nodes], checker.copy_log_records()
    final_address = "moved" if move.endswith("rollback") else nodes[0].address
    if move.startswith(("one by one", "together")):
        for node in nodes:
            node.crash(power=False)
            node.address = "moved"
            if move.startswith("one by one") and (problems := recover()):
                return problems
    sim.rng.one_of(primaries).crash()
    problems = recover()
    for _ in range(ROUNDS):
        if problems or checker.violations:
            break
        sim.trace("all nodes are rolled back")
        for node, disk in zip(nodes, disks, strict=True):
            node.crash(power=False)
            node.disk, node.address = disk.copy(), final_address
        if sim.network.stale_replies is not None:
            sim.network.stale_replies = StaleReplies()
        down_us = int(sim.rng.between(0.1, 4) * sim.options.time_scale * SECOND)
        sim.world.run_until(sim.world.now_us + down_us, checker.violations)
        checker.rolled_back(records)
        problems = recover()
        if checker.rollback_unnoticed:
            checker.fail("the cluster has not noticed that all nodes were rolled back")
    return problems
