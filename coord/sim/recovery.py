"""After the faults: everything is mended, and then everything has to come to order by itself."""

from coord.agent.supervisor import RESTART_DELAY_MAX_MS
from coord.client.driver import RESUME_TIMEOUT_MS
from coord.core.planning.ranking import Report
from coord.core.state import FailoverMode
from coord.sim.cluster.identity import SPARE
from coord.sim.cluster.member import SimMember
from coord.sim.cluster.node import SYNC_MS, SimNode
from coord.sim.faults.context import Trouble

STOP_MS = 1.0
"""How long a member's work takes to stop."""
BEHIND_MAX = 20
"""Entries that a healthy follower may lack at any moment."""


def quiet_ms(sim: Trouble) -> float:
    """How long order may take: elections, the longest lease there was, a release that is not
    answered, a second lease of whoever is refused for it, a third for the members after them."""
    longest_ms = max(plan.spec.lease_ms or 3000 for plan in sim.options.groups)
    lease_ms = max(longest_ms, 5000 * sim.options.pace)
    release_ms = max(plan.spec.release_timeout_ms for plan in sim.options.groups)
    allowed_ms = 20 * sim.options.engine.election_max_ms + 4 * lease_ms + 2 * release_ms
    allowed_ms += max(plan.spec.hold_ms for plan in sim.options.groups)
    if any(node.settings.epoch for node in sim.nodes):
        allowed_ms += 1.5 * sim.options.settings.lease_max_ms  # See `State.quiet_ms`.
    allowed_ms += RESUME_TIMEOUT_MS * sim.options.pace
    if sim.options.agents:
        allowed_ms += RESTART_DELAY_MAX_MS  # Before a program that crashed often is started again.
    return allowed_ms * (1.5 if sim.options.wild_clocks else 1)


def make_peace(sim: Trouble) -> None:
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
        node.sync_ms = SYNC_MS
        node.thaw()
        node.start()
    for member in [member for member in sim.members if member.host != member.name]:
        end_twin(sim, member)
    for member in sim.members:
        if member.stop_ms != STOP_MS:
            member.stop_ms = STOP_MS
            member.crash()
        member.report = Report(progress=member.report.progress)
        if member.left:
            member.crash()
        member.start()


def end_twin(sim: Trouble, twin: SimMember) -> None:
    """Somebody has noticed that there are two of the same name."""
    if twin in sim.members:
        twin.crash()
        twin.retired = True
        sim.members.remove(twin)
        del sim.machines[twin.host]


def disorder(sim: Trouble) -> list[str]:
    """What is not as it should be."""
    leader = sim.leader()
    if leader is None or sim.judge is None:
        return ["no node leads and judges"]
    nodes = [node for node in sim.nodes if node.gone != SPARE]
    found = [finding for node in nodes for finding in _lag(node, leader)]
    state = leader.replica.state
    for plan in sim.options.groups:
        group = state.groups.get(plan.name)
        if group is None or group.deleting:
            found.append(f"there is no group {plan.name}")
            continue
        for place, slot in enumerate(group.slots):
            claims = [m.name for m in sim.members if m.group == plan.name and place in m.claims()]
            if len(claims) != 1 and group.spec.failover is FailoverMode.AUTOMATIC:
                owner = state.sessions.get(slot.owner)
                found.append(
                    f"{plan.name}/{place}: {' and '.join(claims) or 'nobody'} works as primary, "
                    f"the state names {owner.member if owner else 'nobody'}"
                )
    for member in sim.members:
        if member.keeper.session not in state.handles:
            found.append(f"{member.key} has no session")
    return found


def _lag(node: SimNode, leader: SimNode) -> list[str]:
    if not node.alive:
        return [f"{node.name} does not run"]
    behind = leader.replica.state.applied - node.replica.state.applied
    return [f"{node.name} is {behind} entries behind"] if behind > BEHIND_MAX else []
