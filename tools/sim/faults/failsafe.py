"""Faults for groups in failsafe mode. Their durations are multiples of the group's lease."""

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial, wraps
from typing import Any

from coord.core.commands import DeleteGroup, PutGroup, RemoveMember
from coord.core.ids import GroupName, SlotIndex
from coord.core.planning.requests import failover
from coord.errors import Rejected
from tools.sim.cluster.agent import SimAgent
from tools.sim.cluster.member import SimMember
from tools.sim.env.clock import SECOND
from tools.sim.env.network import both_ways
from tools.sim.faults.admin import submit
from tools.sim.faults.context import Fault, FaultContext
from tools.sim.options import LEASE_FACTOR_MAX, GroupOptions, draw_limit_ms
from tools.sim.recovery import remove_duplicate

NEWCOMERS = (7, 8)
"""The numbers in the names of members that join during a run."""
RELOAD_LEASES = 0.15
"""A slow reload of an agent: long enough for another process to register, but not to end a term."""


class Target:
    """The group that a fault is applied to."""

    def __init__(self, sim: FaultContext, plan: GroupOptions) -> None:
        self._sim = sim
        self.plan = plan
        self.name = plan.name
        self.lease_ms = plan.spec.lease_ms or sim.options.settings.lease_default_ms
        self.members = [one for one in sim.members if one.group == plan.name and one.alive]
        self.primary = next((one for one in self.members if one.tracker.authority.terms), None)

    def later(self, low: float, high: float, call: Callable[[], object]) -> None:
        """As `FaultContext.later`, with a range in leases."""
        unit = self.lease_ms / 1000 / self._sim.options.fault_scale
        self._sim.later(low * unit, high * unit, call)

    def repeat(self, is_done: Callable[[], bool]) -> None:
        """Retries an operator's step until it is done or the recovery phase begins."""

        def attempt() -> None:
            if self._sim.world.now_us < self._sim.options.duration_s * SECOND and not is_done():
                self.repeat(is_done)

        self.later(0.2, 0.5, attempt)


def _on_group(fault: Callable[[FaultContext, Target], str]) -> Fault:
    @wraps(fault)
    def apply(sim: FaultContext) -> str:
        plans = [plan for plan in sim.options.groups if plan.spec.failsafe_ms]
        group = Target(sim, sim.rng.one_of(plans))
        return fault(sim, group) if group.members else ""

    return apply


def _names(members: Sequence[SimMember]) -> str:
    return ", ".join(member.key for member in members)


def _cut_from_nodes(sim: FaultContext, member: SimMember) -> Callable[[], None]:
    return sim.network.separate(member.host, [node.name for node in sim.nodes])


def _is_connected(sim: FaultContext, member: SimMember) -> bool:
    return sim.network.reachable(member.host, sim.nodes[0].name)


def _is_undisturbed(sim: FaultContext, group: Target) -> bool:
    """Whether it has a primary, and only its original members, which all have a live session."""
    return group.primary is not None and all(
        one.host == one.name
        and _is_connected(sim, one)
        and one.clock.peek_member_ms() < one.tracker.authority.until_ms
        for one in group.members
    )


def _restart(member: SimMember) -> None:
    """On the same boot. An agent's guardian and program end too."""
    if member.alive:
        member.end_processes()
        member.start()


# ---- outages ----


@_on_group
def nodes_are_down(sim: FaultContext, group: Target) -> str:
    nodes = [node for node in sim.nodes if node.alive]
    if not nodes:
        return ""
    for node in nodes:
        node.crash(power=sim.rng.happens(0.5))

    def start() -> None:
        for node in nodes:
            node.start()

    group.later(1, 6, start)
    return "all nodes are down"


@_on_group
def members_lose_the_nodes(sim: FaultContext, group: Target) -> str:
    """The primary and some or all standbys, which may also lose the other members. Each returns at
    its own time, and some restart at that moment."""
    nodes = [node.name for node in sim.nodes]
    if group.primary is None or not _is_connected(sim, group.primary):
        return ""
    share = sim.rng.one_of([0, 0.5, 1, 1])
    lost = [one for one in group.members if one is group.primary or sim.rng.happens(share)]
    others = [one.host for one in group.members if one not in lost and sim.rng.happens(0.3)]

    def returns(member: SimMember, repair: Callable[[], None]) -> None:
        repair()
        if member is not group.primary and sim.rng.happens(0.3):
            sim.trace(f"{member.key} restarts and reaches the nodes again")
            _restart(member)

    for member in lost:
        repair = sim.network.separate(member.host, nodes + others)
        group.later(1.5 if member is group.primary else 1, 5, partial(returns, member, repair))
    return f"{_names(lost)} cannot reach {', '.join(['the nodes', *others])}"


@_on_group
def cut_path_to_a_node(sim: FaultContext, group: Target) -> str:
    """Briefly and in one direction, so that heartbeats, reports or roles arrive late."""
    if (path := _node_path(sim, group)) is None:
        return ""
    group.later(0.15, 0.5, sim.network.block_all([path]))
    return f"the path from {path[0]} to {path[1]} is cut"


@_on_group
def slow_path_to_a_node(sim: FaultContext, group: Target) -> str:
    path = _node_path(sim, group)
    return _slow_down(sim, group, path, 0.02 * 25 ** sim.rng.fraction()) if path else ""


def _node_path(sim: FaultContext, group: Target) -> tuple[str, str] | None:
    nodes = [node.name for node in sim.nodes if node.running]
    return _pick_intact(sim, [path for one in group.members for path in both_ways(one.host, nodes)])


def _pick_intact(sim: FaultContext, paths: Sequence[tuple[str, str]]) -> tuple[str, str] | None:
    network = sim.network
    intact = [path for path in paths if network.reachable(*path) and path not in network.slow_paths]
    return sim.rng.one_of(intact) if intact else None


def _slow_down(sim: FaultContext, group: Target, path: tuple[str, str], leases: float) -> str:
    delay_ms = sim.network.slow_paths[path] = group.lease_ms * leases
    group.later(0.1, 0.35, lambda: sim.network.slow_paths.pop(path, None))
    return f"messages from {path[0]} to {path[1]} take up to {delay_ms:.0f} ms"


# ---- links between members. Only those of the primary carry messages. ----


def _open_path(sim: FaultContext, group: Target) -> tuple[str, str] | None:
    if group.primary is None:
        return None
    others = [one.host for one in group.members if one is not group.primary]
    return _pick_intact(sim, both_ways(group.primary.host, others))


@_on_group
def lose_message_between_members(sim: FaultContext, group: Target) -> str:
    if (path := _open_path(sim, group)) is None or path in sim.network.lossy_paths:
        return ""
    sim.network.lossy_paths.add(path)
    return f"the next message from {path[0]} to {path[1]} is lost"


@_on_group
def cut_path_between_members(sim: FaultContext, group: Target) -> str:
    if (path := _open_path(sim, group)) is None:
        return ""
    group.later(0.1, 2 if sim.rng.happens(0.03) else 0.2, sim.network.block_all([path]))
    return f"the path from {path[0]} to {path[1]} is cut"


@_on_group
def slow_path_between_members(sim: FaultContext, group: Target) -> str:
    """Requests and replies are delayed, reordered and duplicated."""
    path = _open_path(sim, group)
    return _slow_down(sim, group, path, 0.02 * 75 ** sim.rng.fraction()) if path else ""


# ---- members ----


@_on_group
def member_stalls(sim: FaultContext, group: Target) -> str:
    member = sim.rng.one_of(group.members)
    if member.frozen:
        return ""
    member.freeze(machine=sim.rng.happens(0.3))
    group.later(0.05, 1.5 if sim.rng.happens(0.02) else 0.2, member.thaw)
    return f"{member.key} is frozen"


@_on_group
def member_restarts(sim: FaultContext, group: Target) -> str:
    member = sim.rng.one_of(group.members)
    _restart(member)
    return f"{member.key} restarts"


@_on_group
def member_reboots(sim: FaultContext, group: Target) -> str:
    member = sim.rng.one_of(group.members)
    member.crash()
    member.kernel.reboot()
    group.later(0.05, 1, member.start)
    return f"the host of {member.key} reboots"


@_on_group
def hosts_shut_down(sim: FaultContext, group: Target) -> str:
    """The members lose the nodes. Some then stop cleanly or are killed, in any order, and return
    after a reboot while the others are still cut off."""
    if not _is_undisturbed(sim, group):
        return ""
    stopping = [one for one in group.members if sim.rng.happens(0.5)] or group.members

    def shut_down(member: SimMember, repair: Callable[[], None]) -> None:
        if sim.rng.happens(0.8):
            member.leave()
        elif member.witnessed and not member.under_agent:
            member.end_processes()
        group.later(0.2, 0.8, partial(boot, member, repair))

    def boot(member: SimMember, repair: Callable[[], None]) -> None:
        sim.trace(f"the host of {member.key} reboots and reaches the nodes again")
        member.crash()
        member.kernel.reboot()
        repair()
        member.start()

    for member in group.members:
        repair = _cut_from_nodes(sim, member)
        if member in stopping:
            group.later(0.1, 2, partial(shut_down, member, repair))
        else:
            group.later(3, 5, repair)
    return f"{_names(group.members)} cannot reach the nodes, and {_names(stopping)} will shut down"


@_on_group
def agent_is_reloaded(sim: FaultContext, group: Target) -> str:
    member = sim.rng.one_of(group.members)
    if not isinstance(member, SimAgent) or member.frozen or member.tracker.session is None:
        return ""
    member.reload()
    return f"{member.key}: its agent is reloaded"


@_on_group
def member_is_downgraded(sim: FaultContext, group: Target) -> str:
    member = sim.rng.one_of(group.members)

    def install(*, knows_failsafe: bool) -> None:
        member.knows_failsafe = knows_failsafe
        _restart(member)

    install(knows_failsafe=False)
    group.later(0.5, 3, lambda: install(knows_failsafe=True))
    return f"{member.key} restarts with a release that has no failsafe mode"


@_on_group
def port_cannot_be_opened(sim: FaultContext, group: Target) -> str:
    member = sim.rng.one_of(group.members)
    member.kernel.ports_exhausted = True
    if isinstance(member, SimAgent):
        member.reload()
    else:
        _restart(member)
    group.later(0.2, 2, lambda: setattr(member.kernel, "ports_exhausted", False))
    return f"{member.key} restarts and cannot open its port"


@_on_group
def member_joins(sim: FaultContext, group: Target) -> str:
    """It later leaves, or dies and is removed by an operator."""
    name = f"{group.name}{sim.rng.one_of(NEWCOMERS)}"
    if any(member.name == name for member in sim.members):
        return ""
    member = sim.add_member(name, group.name, sim.request_id(f"{name}'s host"))
    member.start()

    def ends() -> None:
        remove_duplicate(sim, member)
        group.repeat(lambda: remove_absent_successors(sim, group.name, name))

    def leaves() -> None:
        if sim.rng.happens(0.7):
            member.leave()
        group.later(0.1, 0.2, ends)

    group.later(1, 4, leaves)
    if group.primary is None or sim.rng.happens(0.5):
        return f"{member.key} joins"
    # Long enough for promises, but usually too short for the primary's session to expire.
    group.later(0.3, 0.7, _cut_from_nodes(sim, group.primary))
    group.later(0.8, 1.2, sim.network.block_all([(group.primary.host, member.host)]))
    return f"{member.key} joins while {group.primary.key} can reach neither it nor the nodes"


@_on_group
def member_is_cloned(sim: FaultContext, group: Target) -> str:
    """The copy has its state directory, and may run in the same network namespace."""
    member = sim.rng.one_of(group.members)
    if member.host != member.name:
        return ""
    clone = sim.add_member(member.name, group.name, sim.request_id(f"{member.name}'s clone"))
    clone.kernel.files = dict(member.kernel.files)
    if same_place := sim.rng.happens(0.3):
        clone.kernel.network_namespace = member.kernel.network_namespace
    clone.start()
    group.later(1, 4, lambda: remove_duplicate(sim, clone))
    return f"a copy of {member.key} starts {'beside it' if same_place else 'on another host'}"


@_on_group
def copy_takes_the_incarnation(sim: FaultContext, group: Target) -> str:
    """The members' sessions expire while they are cut off from the nodes. A copy of one of them
    then starts in its network namespace while its agent is reloaded, and gets its incarnation. The
    copy's agent may be reloaded in turn, so that the original gets the incarnation back."""
    agents = [one for one in group.members if isinstance(one, SimAgent)]
    if not agents or not _is_undisturbed(sim, group):
        return ""
    original = sim.rng.one_of(agents)
    copy = sim.add_member(original.name, group.name, sim.request_id(f"{original.name}'s copy"))
    assert isinstance(copy, SimAgent)

    def reload_slowly(agent: SimAgent) -> None:
        if agent.alive and not agent.frozen:
            sim.trace(f"the agent on {agent.host} is reloaded")
            agent.kernel.disk_ms = RELOAD_LEASES * group.lease_ms
            agent.reload()
            group.later(0.01, 0.02, lambda: setattr(agent.kernel, "disk_ms", 0))

    def start_copy() -> None:
        reload_slowly(original)
        copy.kernel.network_namespace = original.kernel.network_namespace
        copy.start()
        if sim.rng.happens(0.7):
            group.later(0.7 * RELOAD_LEASES, RELOAD_LEASES, partial(reload_slowly, copy))

    def end_copy() -> None:
        remove_duplicate(sim, copy)
        _restart(original)  # Otherwise it would keep another incarnation.

    for member in group.members:
        group.later(2.8, 3, _cut_from_nodes(sim, member))
    group.later(1.1, 1.3, start_copy)
    group.later(2.8, 3, end_copy)
    return f"{_names(group.members)} cannot reach the nodes, and {original.key} will get a copy"


# ---- operators ----


def change_group(sim: FaultContext, name: GroupName, **changes: Any) -> bool:
    """Submits a change of the group's spec. False if there is no leader or no such group."""
    leader = sim.ready_leader
    group = leader.replica.state.groups.get(name) if leader else None
    if group is None:
        return False
    spec = replace(group.spec, **changes)
    request_id = sim.request_id("set")
    submit(sim, PutGroup(request_id=request_id, name=name, spec=spec, generation=group.generation))
    return True


def remove_absent_successors(sim: FaultContext, name: GroupName, only: str = "") -> bool:
    """Removes the successors that are gone for good. True if there are none."""
    leader = sim.ready_leader
    if leader is None:
        return False
    group = leader.replica.state.groups.get(name)
    present = {member.name for member in sim.members}
    absent = [
        entry.member
        for entry in (group.failsafe.successors if group and group.failsafe else ())
        if entry.member not in present and only in ("", entry.member)
    ]
    for member in absent:
        submit(sim, RemoveMember(request_id=sim.request_id("remove"), group=name, member=member))
    return not absent


@_on_group
def operator_turns_failsafe_off(sim: FaultContext, group: Target) -> str:
    def turn_on() -> bool:
        leader = sim.ready_leader
        current = leader.replica.state.groups.get(group.name) if leader else None
        if current is not None and current.spec.failsafe_ms:
            return True
        change_group(sim, group.name, failsafe_ms=draw_limit_ms(group.lease_ms, sim.rng))
        return False

    if not change_group(sim, group.name, failsafe_ms=0):
        return ""
    group.later(0, 2, lambda: group.repeat(turn_on))
    return f"an operator turns failsafe mode of {group.name} off, and later on"


@_on_group
def operator_changes_the_limit(sim: FaultContext, group: Target) -> str:
    lease_ms = int(group.lease_ms * sim.rng.one_of([0.75, 1, 1, LEASE_FACTOR_MAX]))
    lease_ms = min(lease_ms, sim.options.settings.lease_max_ms)
    limit_ms = draw_limit_ms(group.lease_ms, sim.rng)
    if not change_group(sim, group.name, failsafe_ms=limit_ms, lease_ms=lease_ms):
        return ""
    return f"an operator gives {group.name} a lease of {lease_ms} ms and a limit of {limit_ms} ms"


@_on_group
def operator_recreates_a_failsafe_group(sim: FaultContext, group: Target) -> str:
    def create() -> bool:
        leader = sim.ready_leader
        current = leader.replica.state.groups.get(group.name) if leader else None
        if leader is not None and current is None:
            request_id = sim.request_id("make")
            submit(sim, PutGroup(request_id=request_id, name=group.name, spec=group.plan.spec))
        return current is not None and not current.deleting

    if sim.ready_leader is None:
        return ""
    submit(sim, DeleteGroup(request_id=sim.request_id("delete"), name=group.name))
    group.repeat(create)
    return f"an operator deletes and recreates {group.name}"


@_on_group
def operator_changes_an_unreachable_group(sim: FaultContext, group: Target) -> str:
    """The members are cut off from the nodes first, so the primary keeps the old settings."""
    if sim.ready_leader is None or not _is_undisturbed(sim, group):
        return ""
    for member in group.members:
        group.later(2.5, 4, _cut_from_nodes(sim, member))
    change = sim.rng.one_of(
        [operator_turns_failsafe_off, operator_recreates_a_failsafe_group, _shorten_the_limit]
    )
    return f"{_names(group.members)} cannot reach the nodes; {change(sim) or 'nothing changes'}"


@_on_group
def _shorten_the_limit(sim: FaultContext, group: Target) -> str:
    """To little more than the lease, and later to an ordinary length again."""
    limit_ms = group.lease_ms + 1
    if not change_group(sim, group.name, lease_ms=group.lease_ms, failsafe_ms=limit_ms):
        return ""
    later_ms = draw_limit_ms(group.lease_ms, sim.rng)
    group.later(2.5, 4, lambda: change_group(sim, group.name, failsafe_ms=later_ms))
    return f"an operator gives {group.name} a limit of {limit_ms} ms"


@_on_group
def operator_fails_over_now(sim: FaultContext, group: Target) -> str:
    """The operator may be wrong, so the primaries so far may overlap with later ones."""
    leader = sim.ready_leader
    if leader is None:
        return ""
    view, to = leader.replica.leader.view(leader.replica.state), sim.rng.one_of(group.members)
    request_id = sim.request_id("failover")
    try:
        command, _ = failover(
            view, group.name, SlotIndex(0), to.name, now=True, request_id=request_id
        )
    except Rejected:
        return ""
    sim.checker.failsafe.declare_dead(group.name, view.state.groups[group.name].slots[0].term)
    submit(sim, command)
    return f"an operator fails {group.name} over to {to.name} with --now"


FAILSAFE_FAULTS: dict[Fault, float] = {
    nodes_are_down: 1.1,
    members_lose_the_nodes: 4,
    cut_path_to_a_node: 10,
    slow_path_to_a_node: 40,
    lose_message_between_members: 12,
    cut_path_between_members: 8,
    slow_path_between_members: 50,
    member_stalls: 20,
    member_restarts: 0.7,
    member_reboots: 0.3,
    hosts_shut_down: 1,
    agent_is_reloaded: 3,
    member_is_downgraded: 0.2,
    port_cannot_be_opened: 0.2,
    member_joins: 2,
    member_is_cloned: 1.5,
    copy_takes_the_incarnation: 0.5,
    operator_turns_failsafe_off: 0.5,
    operator_changes_the_limit: 1,
    operator_recreates_a_failsafe_group: 0.2,
    operator_changes_an_unreachable_group: 0.7,
    operator_fails_over_now: 0.2,
}
