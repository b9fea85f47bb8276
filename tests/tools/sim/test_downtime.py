"""The history's causes and durations, compared with the simulator's true time without a primary."""

from itertools import permutations

import pytest

from coord.core.planning.assignment import recent_failovers
from coord.core.state import Cause
from tools.sim.faults.wall_clocks import _report
from tools.sim.scenario import GROUP, Scenario

pytestmark = pytest.mark.slow

LEASE_MS, STEP_MS = 2000, 50
DOWN, UP = "cut the power of all nodes", "start n1, start n2, start n3"
FAILSAFE = "set the failsafe limit to 15 s, 2"
NODES = "the nodes were down"


def run(script, members=2, snapshots=False, clocks_agree=True):
    """A number waits that many seconds. Returns the transitions that the script caused, the true
    time without a primary, and how many failovers count towards `max_failovers`."""
    scenario = Scenario()
    scenario.do(f"a cluster of 3 nodes and {members} members, lease 2 s")
    sim, true_ms = scenario.sim, 0
    if clocks_agree:
        wall_ms = sim.nodes[0].clock.wall_ms()
        for node in sim.nodes:
            sim.machines[node.name].wall_offset_ms += wall_ms - node.clock.wall_ms()
    scenario.do("wait 3 s")
    for node in sim.nodes:
        node.replica.snapshots.every = 1 if snapshots else 10_000
    names = {"primary": scenario.process("primary").name}
    names["other"] = "a1" if names["primary"] == "a2" else "a2"
    for command in f"2, {script}, 8".format(**names).split(", "):
        if command == "restore":
            command = "lose all nodes, and restore the backup"
        if command == "lose the acknowledgements":
            for node in sim.nodes:
                sim.network.block(node.name, scenario.process("primary").host)
            continue
        if not command.isdigit():
            scenario.do(command)
            continue
        for step in range(int(command) * 1000 // STEP_MS):
            # Real nodes report their clocks when they connect, and then every second.
            for node, peer in permutations(sim.nodes, 2) if step < 10 or step % 20 == 0 else ():
                if node.alive and not node.frozen:
                    sim.network.send(node.name, peer.name, _report(node))
            assert "VIOLATION" not in str(scenario.do(f"wait {STEP_MS / 1000} s"))
            true_ms += STEP_MS * (not any(member.primary_terms() for member in sim.members))
    state = sim.ready_leader.replica.state
    sim.world.close()
    counted = recent_failovers(state, state.groups[GROUP], lambda _: 0)
    return state.history[GROUP][1:], true_ms, counted


@pytest.mark.parametrize("members", [1, 2])
@pytest.mark.parametrize(
    "script",
    [
        f"{DOWN}, 12, {UP}",
        f"{DOWN}, 90, {UP}",
        "kill n1, kill n2, 12, start n1",
        "kill n1, kill n3, 12, start n3",
        "freeze n1, freeze n2, freeze n3, 12, thaw n1, thaw n2, thaw n3",
    ],
)
def test_an_outage_of_the_nodes_is_recorded_whole(script, members):
    history, true_ms, _ = run(script, members)
    last = history[-1]
    assert (last.cause, last.partial) == (Cause.EXPIRED, False)
    assert true_ms <= last.delay_ms <= true_ms + LEASE_MS + 500
    assert NODES in history[0].evidence
    assert "released" not in history[0].evidence


def test_a_lease_whose_acknowledgements_were_lost_has_expired():
    (last,), true_ms, counted = run("lose the acknowledgements")
    assert (last.cause, last.partial, counted) == (Cause.EXPIRED, False, 0)
    assert last.delay_ms == pytest.approx(true_ms + LEASE_MS, abs=2 * STEP_MS)
    assert last.evidence == "the lease was not renewed in time"


def test_a_release_after_an_outage_does_not_use_up_max_failovers():
    history, _, counted = run(f"{DOWN}, 5, {UP}")
    (move,) = history[-1].moves
    assert move.old != move.new
    assert counted == 0


@pytest.mark.parametrize(
    ("script", "cause", "blames_nodes"),
    [
        ("kill the primary", Cause.EXPIRED, False),
        ("kill the primary, switch over", Cause.EXPIRED, False),
        ("kill the primary, 1, fail over to {other} now", Cause.ASSERTED, False),
        (f"{DOWN}, kill the primary, 12, {UP}", Cause.EXPIRED, True),
        ("kill a1, kill a2, 9, start {primary}", Cause.EXPIRED, False),
        ("kill a1, kill a2, 9, kill the leader, 3, start {other}", Cause.EXPIRED, False),
        (f"kill a1, kill a2, 4, {DOWN}, 9, {UP}, start a1", Cause.EXPIRED, False),
        (f"{FAILSAFE}, {DOWN}, 8, {UP}, 3, kill the primary", Cause.EXPIRED, False),
        (f"{FAILSAFE}, {DOWN}, 8, {UP}, 3, switch over", Cause.SWITCHOVER, False),
        ("kill the leader, 2, switch over", Cause.SWITCHOVER, False),
        ("kill the primary, remove member {primary}", Cause.REMOVED, False),
    ],
)
def test_cause_and_duration_are_the_real_ones(script, cause, blames_nodes):
    history, true_ms, _ = run(script)
    last = history[-1]
    assert (last.cause, last.partial) == (cause, False)
    assert true_ms - 2 * STEP_MS <= last.delay_ms <= true_ms + LEASE_MS // 2
    assert (NODES in history[0].evidence) == blames_nodes


@pytest.mark.parametrize("clocks_agree", [True, False])
def test_a_long_outage_between_a_grant_and_its_start_is_counted(clocks_agree):
    grant = "kill the primary, freeze {other}, fail over to {other} now, wait 0.1 s"
    script = f"{grant}, {DOWN}, 70, {UP}, 1, thaw {{other}}"
    (last,), true_ms, _ = run(script, clocks_agree=clocks_agree)
    assert last.partial != clocks_agree
    assert true_ms * clocks_agree <= last.delay_ms <= true_ms + LEASE_MS


def test_a_later_move_does_not_include_the_outage():
    history, _, _ = run(f"{DOWN}, 5, {UP}, 3, switch over, 1, switch over")
    assert [(one.cause, one.delay_ms < 500) for one in history[-2:]] == [
        (Cause.SWITCHOVER, True)
    ] * 2


SET_BACK = ", ".join(f"step the clock of n{number} by -3600 s" for number in (1, 2, 3))


@pytest.mark.parametrize(
    ("script", "options"),
    [
        (f"{DOWN}, 12, {UP}", {"snapshots": True}),
        (f"{DOWN}, 12, {UP}", {"clocks_agree": False}),
        (f"{DOWN}, 12, {SET_BACK}, {UP}", {}),
        (f"{FAILSAFE}, {DOWN}, 25, {UP}", {}),
        (f"{FAILSAFE}, {DOWN}, 10, kill the primary, {UP}", {}),
    ],
)
def test_what_the_nodes_cannot_know_is_marked_and_not_overstated(script, options):
    history, true_ms, _ = run(script, **options)
    assert history[-1].partial
    assert history[-1].delay_ms <= true_ms + LEASE_MS + 500


def test_the_time_before_a_restore_is_unknown():
    history, true_ms, _ = run("back up the cluster, restore, 10")
    assert [(one.cause, one.partial) for one in history] == [(Cause.RESTORED, True)] * 2
    assert 10_000 <= history[-1].delay_ms <= true_ms + LEASE_MS
