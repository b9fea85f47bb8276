"""Faults of members: crashes, freezes, bad health, hung demotions, duplicates and clock steps."""

from dataclasses import replace

from coord.api.v1.types_pb2 import Diagnostics
from coord.core.planning.ranking import DEGRADED, Report
from coord.core.warnings import ReplicationCode
from tools.sim.env.kernel import TOKEN
from tools.sim.faults.context import FaultContext, pick_member
from tools.sim.faults.node import kill_leader
from tools.sim.recovery import STOP_MS, remove_duplicate

FOREVER_MS = 1e12
OBSTACLE = Diagnostics(
    warnings=["no login"], warning_details=[{"code": ReplicationCode.AGENT_LOGIN_FAILS.name}]
).SerializeToString()


def kill_member(sim: FaultContext) -> str:
    member = pick_member(sim)
    if not member.alive:
        return ""
    member.crash()
    sim.later(0.01, 8, member.start)
    return f"{member.key} is killed"


def kill_primary_and_leader(sim: FaultContext) -> str:
    primaries = [member for member in sim.members if member.primary_terms()]
    if primaries:
        member = sim.rng.one_of(primaries)
        member.crash()
        sim.later(0.5, 8, member.start)
        return f"{member.key}, a primary, is killed; {kill_leader(sim)}"
    return kill_leader(sim)


def freeze_member(sim: FaultContext) -> str:
    member, machine = pick_member(sim), sim.rng.happens(0.5)
    if not member.alive:
        return ""
    member.freeze(machine=machine)
    sim.later(0.1, 12, member.thaw)
    return f"{member.key} is frozen"


def member_leaves(sim: FaultContext) -> str:
    member = pick_member(sim)
    if not member.alive:
        return ""
    member.leave()

    def rejoin() -> None:
        if member.left:
            member.crash()
            member.start()

    sim.later(0.5, 8, rejoin)
    return f"{member.key} leaves"


def member_reports_unhealthy(sim: FaultContext) -> str:
    member = pick_member(sim)
    member.report = replace(member.report, health=sim.rng.integer(1, 2), detail="ill")

    def recover() -> None:
        """A degraded member is healthy again at first, but reports an obstacle."""
        diagnostics = None
        if member.report.health == DEGRADED:
            diagnostics = OBSTACLE
            sim.later(0.5, 8, recover)
        member.report = Report(progress=member.report.progress, diagnostics=diagnostics)

    sim.later(0.5, 8, recover)
    return f"{member.key} reports bad health"


def demotion_hangs(sim: FaultContext) -> str:
    """The member's on_demote never returns, until the member is restarted."""
    member = pick_member(sim)
    member.stop_ms = FOREVER_MS

    def restart() -> None:
        member.stop_ms = STOP_MS
        member.crash()
        member.start()

    sim.later(2, 12, restart)
    return f"{member.key} hangs on demotion"


def start_duplicate_member(sim: FaultContext) -> str:
    """A machine was cloned, or wrongly presumed dead. The original still runs or is frozen."""
    living = [member for member in sim.members if member.alive and member.host == member.name]
    if not living:
        return ""
    member = sim.rng.one_of(living)
    # The host name selects random streams, so changing it changes the run of a seed.
    duplicate = sim.add_member(member.name, member.group, sim.request_id(f"{member.name}'s twin"))
    duplicate.kernel.files[TOKEN] = member.kernel.files.get(TOKEN)
    duplicate.start()
    sim.later(0.5, 10, lambda: remove_duplicate(sim, duplicate))
    return f"a duplicate of {member.key} starts on another host"


def step_wall_clock(sim: FaultContext) -> str:
    name = sim.rng.one_of(sorted(sim.machines))
    clock = sim.machines[name]
    clock.wall_offset_ms += sim.rng.integer(-3_600_000, 3_600_000)
    return f"the wall clock of {name} is stepped"
