"""What failsafe mode is for, checked in a cluster that has recovered from all faults.

A primary keeps its role and term through an outage of the nodes and their return. If it alone is
cut off from them, a standby takes over at most one lease later than without the mode.
"""

from collections.abc import Callable
from itertools import permutations

from coord.core.failsafe import why_exposed
from coord.core.ids import GroupName
from tools.sim.cluster.agent import SimAgent
from tools.sim.cluster.member import SimMember
from tools.sim.env.clock import MS
from tools.sim.faults.context import FaultContext
from tools.sim.faults.failsafe import change_group, remove_absent_successors

LIMIT_LEASES = 10
SETTLE_LEASES = 20
"""Includes a wait for the limit, and for a program's restart delay."""
TAKEOVER_LEASES = 2.5
"""The primary's lease, the standby's promise, and time for the drift margins and messages."""
POLLS_PER_LEASE = 10
DOWN = "all nodes are down"
FROZEN = "all nodes are frozen"
ONE_LEFT = "one node is left"
ISOLATED = "every node is isolated"


def check_outage(sim: FaultContext, group: GroupName) -> list[str]:
    """Returns the liveness failures."""
    members = [member for member in sim.members if member.group == group]
    if len(sim.nodes) == 1:
        outages = [sim.rng.one_of([DOWN, FROZEN])]
    else:  # Only after ISOLATED does the primary depend on the time that it gets to reconnect.
        outages = [sim.rng.one_of([DOWN, FROZEN, ONE_LEFT]), ISOLATED]
    for outage in outages:
        if failures := _check_survival(sim, group, members, outage):
            return failures
    return _check_takeover(sim, members)


def _check_survival(
    sim: FaultContext, group: GroupName, members: list[SimMember], outage: str
) -> list[str]:
    limit_ms = LIMIT_LEASES * _lease_ms(members)
    if not _wait(sim, members, SETTLE_LEASES, lambda: not _prepare(sim, group, limit_ms)):
        return [f"{group} would not survive an outage: {_prepare(sim, group, limit_ms)}"]
    primary = next(member for member in members if member.primary_terms())
    terms = primary.primary_terms()

    def is_lost() -> bool:
        return primary.primary_terms() != terms

    _start_outage(sim, outage)
    sim.trace(f"outage check: {outage}")
    lost = _wait(sim, members, sim.rng.between(0.5, 2), is_lost)
    for member in members:
        if isinstance(member, SimAgent) and not lost and sim.rng.happens(0.5):
            sim.trace(f"{member.key}: its agent is reloaded")
            member.reload()
            lost = _wait(sim, members, 0.5, is_lost)
    lost = lost or _wait(sim, members, sim.rng.between(0, 2), is_lost)
    sim.trace("the nodes return")
    for node in sim.nodes:
        node.thaw()
        node.start()
    if outage == ISOLATED:  # The nodes reach each other a little before the members reach them.
        for one, other in permutations(sim.nodes, 2):
            sim.network.unblock(one.name, other.name)
        _wait(sim, members, 1, lambda: sim.ready_leader is not None)
        lost = lost or _wait(sim, members, sim.rng.between(0, 0.3), is_lost)
        sim.network.heal()
        # Otherwise TCP may retransmit only after 3.2 s, which is longer than these leases.
        for node in sim.nodes:
            sim.network.reset_clients(node.name)
    if lost or _wait(sim, members, 3, is_lost):
        return [f"{primary.key} lost term {terms[0]} in an outage in which {outage}"]
    return []


def _prepare(sim: FaultContext, name: GroupName, limit_ms: int) -> str:
    """Takes the operator's next step. Returns why the group is not ready for an outage yet."""
    leader = sim.ready_leader
    if leader is None:
        return "no leader is ready"
    state = leader.replica.state
    group = state.groups[name]
    if group.spec.failsafe_ms != limit_ms:
        change_group(sim, name, failsafe_ms=limit_ms)
        return "its limit cannot be set"
    remove_absent_successors(sim, name)
    members = [member for member in sim.members if member.group == name]
    if not any(member.primary_terms() and member.tracker.authority.terms for member in members):
        return "nobody acts as primary"
    if group.slots[0].release or (group.failsafe and group.failsafe.former_term):
        return "a handover is in progress"
    if group.failsafe and len(group.failsafe.successors) < len(members):
        return "some member has not registered"
    return why_exposed(state, group)


def _start_outage(sim: FaultContext, kind: str) -> None:
    left = sim.rng.one_of(sim.nodes)
    for node in sim.nodes:
        if kind == FROZEN:
            node.freeze(machine=False)
        elif kind == ISOLATED:
            for other in sim.machines:
                sim.network.block(node.name, other)
            for member in sim.members:
                sim.network.block(member.host, node.name)
        elif kind == DOWN or node is not left:
            node.crash(power=True)


def _check_takeover(sim: FaultContext, members: list[SimMember]) -> list[str]:
    primary = next(member for member in members if member.primary_terms())
    standbys = [member for member in members if member is not primary]
    if not standbys:
        return []
    sim.trace(f"takeover check: {primary.key} is cut off from the nodes")
    sim.network.separate(primary.host, [node.name for node in sim.nodes])
    if _wait(
        sim, members, TAKEOVER_LEASES, lambda: any(one.tracker.authority.terms for one in standbys)
    ):
        return []
    return [f"no standby took over within {TAKEOVER_LEASES} leases after {primary.key} was cut off"]


def _lease_ms(members: list[SimMember]) -> int:
    return max(member.tracker.lease_ms for member in members)


def _wait(
    sim: FaultContext, members: list[SimMember], leases: float, condition: Callable[[], bool]
) -> bool:
    """Runs until `condition` holds, for at most this many leases."""
    step_us = _lease_ms(members) * MS // POLLS_PER_LEASE
    for _ in range(int(leases * POLLS_PER_LEASE)):
        sim.world.run_until(sim.world.now_us + step_us, sim.checker.violations)
        if condition():
            return True
    return False
