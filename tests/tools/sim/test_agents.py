"""Programs under the real agent, in virtual time."""

import pytest

from coord.agent.member.session import GroupSession
from coord.core.planning.requests import switchover
from tools.sim.cluster.agent import SETUPS
from tools.sim.env.clock import MS
from tools.sim.options import Options
from tools.sim.runner import Simulation

pytestmark = pytest.mark.slow


@pytest.fixture(params=SETUPS, ids=["plain", "hooks", "always", "always-hooks"])
def sim(request):
    simulation = Simulation("1", Options(agents=1), only=())
    for member in simulation.members:
        member.setups = (request.param,)
    simulation.start()
    wait(simulation, 5000)
    yield simulation
    simulation.world.close()


def wait(sim, ms):
    sim.world.run_until(sim.world.now_us + int(ms * MS))
    assert sim.checker.violations == []


def primary(sim):
    (member,) = [member for member in sim.members if member.primary_terms()]
    return member


def test_the_program_and_its_term_survive_a_killed_agent(sim):
    member = primary(sim)
    before = member.primary_terms(), list(member.programs.children)
    member.kill_agent()
    wait(sim, 5000)
    assert (member.primary_terms(), list(member.programs.children)) == before


def test_the_guardian_kills_the_program_of_an_isolated_frozen_agent(sim):
    member = primary(sim)
    member.programs.ignores_sigterm = True
    member.freeze(machine=False)
    for node in sim.nodes:
        sim.network.block(member.host, node.name)
    wait(sim, 5000)
    assert primary(sim) is not member


def test_the_kernel_kills_the_program_if_all_processes_of_the_agent_are_frozen(sim):
    member = primary(sim)
    member.freeze(machine=False)
    member.guardian.process.freeze()
    member._parent.freeze()
    wait(sim, 5000)
    assert primary(sim) is not member


def test_an_agent_killed_while_starting_the_program_does_not_cause_a_second_copy(sim):
    member = primary(sim)
    member.kernel.link_delay_ms = 50
    member.programs.crash()
    wait(sim, 25)
    assert not member.programs.children
    member.kill_agent()
    wait(sim, 5000)
    assert primary(sim) is member


def test_a_reload_between_a_grant_and_its_callback_costs_no_lease(sim, monkeypatch):
    old, leader = primary(sim), sim.ready_leader
    new = next(m for m in sim.members if m is not old)
    session, granted = new.tracker.session, []

    def reload_first(_, grant):
        monkeypatch.undo()
        granted.append(grant.term)
        sim.world.after(0, new.reload)

    monkeypatch.setattr(GroupSession, "_on_promote", reload_first)
    new.reload()  # The running agent has the original callback.
    wait(sim, 1000)
    view = leader.replica.leader.view(leader.replica.state)
    leader.submit(switchover(view, "a", 0, new.name, request_id=sim.request_id("switch")))
    wait(sim, 5000)
    assert (new.tracker.session, list(new.primary_terms().values())) == (session, granted)
    assert granted


def test_a_demotion_right_after_the_promotion_cancels_the_start(sim):
    """Both messages are read in one turn of the agent's event loop."""
    old = primary(sim)
    new = next(m for m in sim.members if m is not old)
    new.freeze(machine=False)
    for target in (new, old):
        leader, request_id = sim.ready_leader, sim.request_id("switch")
        view = leader.replica.leader.view(leader.replica.state)
        command = switchover(view, "a", 0, target.name, request_id=request_id)
        leader.submit(command)
        wait(sim, 300)
    new.thaw()
    wait(sim, 1000)
    assert primary(sim) is old


def test_a_late_acknowledgement_does_not_restart_the_program_under_a_lost_term(sim, monkeypatch):
    """The agent stops the program, freezes, and reads an acknowledgement after its lease ends."""
    member = primary(sim)
    term, lease_ms = member.primary_terms()[0], member.tracker.lease_ms
    usual_us = sim.network._draw_delay_us
    with monkeypatch.context() as slow:
        slow.setattr(
            sim.network,
            "_draw_delay_us",
            lambda path: 0.62 * lease_ms * MS if path[1] == member.host else usual_us(path),
        )
        wait(sim, 0.1 * lease_ms)
        wait(sim, (member.lease_end_us() - sim.world.now_us) / MS - 0.07 * lease_ms)
    assert not member.primary_terms()
    member.freeze(machine=False)
    wait(sim, 0.08 * lease_ms)
    member.thaw()
    wait(sim, 5000)
    assert primary(sim).primary_terms()[0] > term


@pytest.mark.parametrize("sim", SETUPS[-1:], indirect=True, ids=["always-hooks"])
@pytest.mark.parametrize("event", ["timeout", "switchover", "reloads", "partition"])
def test_a_promotion_that_outlasts_its_hook_makes_no_second_primary(sim, event):
    def move_to(target):
        leader = sim.ready_leader
        view = leader.replica.leader.view(leader.replica.state)
        leader.submit(switchover(view, "a", 0, target.name, request_id=sim.request_id("switch")))

    old = primary(sim)
    new = next(m for m in sim.members if m is not old)
    new.programs.next_promotion_hangs = True
    move_to(new)
    for _ in range(200):
        if new.programs.next_promotion_hangs:
            wait(sim, 10)
    assert not new.programs.next_promotion_hangs
    if event == "reloads":
        for _ in range(2):
            new.reload()
            wait(sim, 300)
    if event == "partition":
        for node in sim.nodes:
            sim.network.block(new.host, node.name)
    elif event != "timeout":
        move_to(old)
    wait(sim, 15_000)
    assert primary(sim) is not new
