"""The recovery phase: all faults are repaired, and the cluster must then converge in time."""

from contextlib import suppress

from coord.agent.supervisor.failures import RESTART_DELAY_MAX_MS
from coord.client.member.joining import RESUME_TIMEOUT_MS
from coord.core.drain_times import DRAIN_TIMEOUT_MS
from coord.core.ids import SlotIndex
from coord.core.planning.ranking import Report
from coord.core.planning.requests import failover
from coord.core.serving import owner_serves, slot_state
from coord.core.state import FailoverMode, Group
from coord.errors import Rejected
from tools.sim.cluster.identity import SPARE
from tools.sim.cluster.member import SimMember
from tools.sim.cluster.node import SYNC_MS, SimNode
from tools.sim.faults.context import FaultContext
from tools.sim.options import LIMIT_LEASES_MAX

STOP_MS = 1.0
"""How long a member's work takes to stop."""
BEHIND_MAX = 20
"""Entries that a healthy follower may lack at any moment."""


def recovery_timeout_ms(sim: FaultContext) -> float:
    """The time allowed for recovery: elections, the longest lease, an unanswered release request, a
    second lease for the member that is refused because of it, and a third for the members after it.
    """
    longest_ms = max(plan.spec.lease_ms or 3000 for plan in sim.options.groups)
    lease_ms = max(longest_ms, 5000 * sim.options.time_scale)
    release_ms = max(plan.spec.release_timeout_ms for plan in sim.options.groups)
    allowed_ms = 20 * sim.options.engine.election_max_ms + 4 * lease_ms + 2 * release_ms
    allowed_ms += DRAIN_TIMEOUT_MS
    allowed_ms += max(plan.spec.hold_ms for plan in sim.options.groups)
    if sim.checker.rollback_unnoticed or any(node.settings.epoch for node in sim.nodes):
        allowed_ms += 1.5 * sim.options.settings.lease_max_ms  # See `State.quiet_ms`.
    allowed_ms += RESUME_TIMEOUT_MS * sim.options.time_scale
    if limit_ms := max(plan.spec.failsafe_ms for plan in sim.options.groups):
        # The wait for a former primary that no successor can rule out, with its drift margin.
        allowed_ms += 1.1 * max(limit_ms, LIMIT_LEASES_MAX * longest_ms)
    if sim.options.agents:
        allowed_ms += RESTART_DELAY_MAX_MS  # Before a program that crashed often is started again.
    return allowed_ms * (1.5 if sim.options.excess_drift else 1)


def repair_all(sim: FaultContext) -> None:
    sim.network.heal()
    sim.network.delay_ms, sim.network.jitter_ms = sim.options.delay_ms, sim.options.jitter_ms
    for member in sim.members:
        member.thaw()
        member.kernel.recover()
    for clock in sim.machines.values():
        clock.resume()
    for node in sim.nodes:
        node.disk.failing = set()
        node.disk.cut_power_after(None)
        node.disk.capacity_bytes = 1 << 30
        node.sync_ms, node.stalled_until_us = SYNC_MS, 0
        node.unlogged.clear()
        node.thaw()
        node.start()
    for member in [member for member in sim.members if member.host != member.name]:
        remove_duplicate(sim, member)
    for member in sim.members:
        if member.stop_ms != STOP_MS or not member.knows_failsafe:
            member.stop_ms, member.knows_failsafe = STOP_MS, True
            member.crash()
        member.keeps_lock = True
        member.report = Report(progress=member.report.progress)
        if member.left:
            member.crash()
        member.start()


def remove_duplicate(sim: FaultContext, duplicate: SimMember) -> None:
    """Permanently stops the second process that uses a member's name."""
    if duplicate in sim.members:
        duplicate.crash()
        duplicate.retired = True
        sim.members.remove(duplicate)
        del sim.machines[duplicate.host]


def find_unrecovered(sim: FaultContext) -> list[str]:
    """Lists what has not recovered yet. Empty if the cluster is healthy."""
    leader = sim.leader()
    if leader is None or sim.ready_leader is None:
        return ["no leader is ready"]
    nodes = [node for node in sim.nodes if node.status != SPARE]
    problems = [problem for node in nodes for problem in _lag(node, leader)]
    state = leader.replica.state
    problems += sim.checker.vouching.find_unapplied(state)
    for plan in sim.options.groups:
        group = state.groups.get(plan.name)
        if group is None or group.deleting:
            problems.append(f"there is no group {plan.name}")
            continue
        for index, slot in enumerate(group.slots):
            primaries = [
                m.name for m in sim.members if m.group == plan.name and index in m.primary_terms()
            ]
            if len(primaries) != 1 and group.spec.failover is FailoverMode.AUTOMATIC:
                owner = state.sessions.get(slot.owner)
                problems.append(
                    f"{plan.name}/{index}: {' and '.join(primaries) or 'nobody'} acts as primary, "
                    f"but the recorded owner is {owner.member if owner else 'nobody'}"
                )
            elif primaries and not owner_serves(slot):
                problems.append(f"{plan.name}/{index} is {slot_state(slot).value}")
    for member in sim.members:
        if member.tracker.session not in state.handles:
            problems.append(f"{member.key} has no session")
    return problems


def _lag(node: SimNode, leader: SimNode) -> list[str]:
    if not node.alive:
        return [f"{node.name} is down"]
    if node.journal.abstaining:
        return [f"{node.name} still abstains"]
    behind = leader.replica.state.applied - node.replica.state.applied
    return [f"{node.name} is {behind} entries behind"] if behind > BEHIND_MAX else []


def fill_vacant_slots(sim: FaultContext) -> None:
    """Fails over the groups whose settings require an operator. All others must recover by
    themselves."""
    leader = sim.ready_leader
    if leader is None:
        return
    view = leader.replica.leader.view(leader.replica.state)
    for group in view.state.groups.values():
        eligible = [m.name for m in sim.members if m.group == group.name and not m.nofailover]
        if not _needs_operator(group, eligible):
            continue
        for index in [SlotIndex(n) for n, slot in enumerate(group.slots) if not slot.owner]:
            with suppress(Rejected):
                request_id = sim.request_id("failover")
                command, _ = failover(
                    view, group.name, index, eligible[0], now=False, request_id=request_id
                )
                leader.submit(command)


def _needs_operator(group: Group, eligible: list[str]) -> bool:
    none_promotable = bool(group.heirs) and set(group.heirs).isdisjoint(eligible)
    return (
        none_promotable
        or group.spec.failover == FailoverMode.MANUAL
        or group.spec.max_failovers > 0
    )
