"""A cluster without members rests, and still reacts in the documented time.

Members' heartbeats cause steps, and each step also runs the timers that are due. So only a cluster
without them shows whether a node wakes when it must, and only then.
"""

from coord.core.lease_budget import BACKOFF_TIMEOUTS
from coord.node.replica import IDLE_STEP_MS
from tools.sim.checks.script import NodeScript, run_node_script
from tools.sim.cluster.node import SimNode
from tools.sim.env.clock import MS
from tools.sim.faults.context import FaultContext

REST_PERIODS = 12
"""How long the wake-ups are counted, in append periods."""
ELECTION_TRIPS = 4
"""The last append, the pre-vote, a second one after a rejection, and the vote."""
SPLIT_VOTES_MAX = 8
DRIFT = 1.05
"""No simulated clock is slower than this."""


def check_quiet_cluster(sim: FaultContext) -> list[str]:
    """Returns the liveness failures."""
    return run_node_script(_run_all, sim)


def _run_all(script: NodeScript) -> None:
    _pause(script)
    _check_rest(script, healthy_disks=True)
    for node in script.nodes:
        node.read()
        script.wait_for_reads(2 * script.trip_ms)
    if len(script.nodes) > 2:
        _check_election(script, silent=True)
        _check_election(script, silent=False)
    if len(script.nodes) > 1:
        _check_step_down(script)
    script.sim.rng.one_of([_leave_little_space, _sync_slowly_once])(script)
    _pause(script)
    _check_rest(script, healthy_disks=False)


def _pause(script: NodeScript) -> None:
    """Until the steps after the last change are over. What follows begins at a random phase."""
    script.settle()
    script.run(script.timing.election_min_ms * script.sim.rng.between(1, 2))
    script.settle()


def _check_rest(script: NodeScript, *, healthy_disks: bool) -> None:
    """A node wakes for its appends and to notice stalls. If its disk is healthy, most of these
    wake-ups are ticks. Otherwise they are steps, and it also tells the others about its disk."""
    span_ms = REST_PERIODS * script.timing.append_period_ms
    steps_max = 2 * (1 + span_ms / IDLE_STEP_MS)
    wakeups_max = (2 if healthy_disks else 4) * REST_PERIODS + steps_max
    before = [(node, node.steps, node.wakeups) for node in script.nodes]
    raft_term = script.leader.engine.leadership().raft_term
    script.run(span_ms)
    for node, steps_before, wakeups_before in before:
        steps, wakeups = node.steps - steps_before, node.wakeups - wakeups_before
        script.require(
            f"{node.name} to rest, but it woke {wakeups} times in {span_ms} ms, for {steps} steps",
            wakeups <= wakeups_max and (steps <= steps_max or not healthy_disks),
        )
        script.require("no election at rest", node.engine.leadership().raft_term == raft_term)


def _check_election(script: NodeScript, *, silent: bool) -> None:
    """The followers wait for their election timeout if the leader is silent, and not at all if its
    process has ended. A split vote costs another timeout, so the check is then repeated."""
    sim = script.sim
    limit_ms = silent * DRIFT * script.timing.election_max_ms + ELECTION_TRIPS * script.trip_ms
    for _ in range(SPLIT_VOTES_MAX):
        old = script.leader
        campaigns = _count_campaigns(script)
        sim.trace(f"{old.name}, the leader, {'freezes' if silent else 'crashes'}")
        if silent:
            old.freeze(machine=False)
        else:
            old.crash(power=False)
        script.run(limit_ms)
        in_time = sim.leader() not in (None, old)
        is_split = _count_campaigns(script) > campaigns + 1
        script.require(f"a new leader within {limit_ms:.0f} ms", in_time or is_split)
        _restart(script, old)
        if in_time:
            return
    script.require(f"an election without a split vote in {SPLIT_VOTES_MAX} attempts", False)


def _count_campaigns(script: NodeScript) -> int:
    return sum(node.engine.status().elections for node in script.others)


def _restart(script: NodeScript, node: SimNode) -> None:
    """Its peers forget its silence when the connections close, so they do not back off."""
    if node.alive:
        node.crash(power=False)
    script.run(script.trip_ms)
    script.sim.network.heal()
    node.start()
    _pause(script)


def _check_step_down(script: NodeScript) -> None:
    """The leader notices at its next append. If it has no follower to spare, it waits longer."""
    leader, timing = script.leader, script.timing
    timeouts = 1 + BACKOFF_TIMEOUTS * (len(script.nodes) == 2)
    limit_ms = (
        DRIFT * (timeouts * timing.election_min_ms + timing.append_period_ms) + script.trip_ms
    )
    script.sim.trace(f"{leader.name}, the leader, is cut off")
    script.separate([leader])
    script.wait_for(
        "the leader to step down", lambda: not leader.engine.leadership().is_leader, limit_ms
    )
    _restart(script, leader)


def _leave_little_space(script: NodeScript) -> None:
    script.sim.trace("all disks are low on space")
    for node in script.nodes:
        node.disk.capacity_bytes -= node.disk.free_bytes() - script.timing.free_bytes_min // 2
        node.engine.expire_space_check()


def _sync_slowly_once(script: NodeScript) -> None:
    script.sim.trace("all disks stall for a moment")
    for node in script.nodes:
        node.stalled_until_us = script.sim.world.now_us + 2 * script.timing.election_min_ms * MS
    script.decide(script.leader)
