"""Orders of events that need a particular rule of vouching, and that random faults rarely produce.

Each begins in a healthy cluster of three nodes with `Options.always_vouch`. The *asker* gets the
primary's heartbeats and is cut off from the leader. So the third node, the *voter*, is the only one
that both majorities share. `checks.vouching` finds the violations.
"""

from collections.abc import Callable
from functools import partial

from coord.core.commands import SetNodes
from coord.core.planning.ranking import NO_REPORT
from tools.sim.env.clock import MS
from tools.sim.faults.context import FaultContext
from tools.sim.faults.membership import latest_membership
from tools.sim.faults.vouching import fail_over_now

DELAY_MS = 100
"""Of the leader's messages to the voter. It causes no election."""


class _Race:
    def __init__(self, sim: FaultContext) -> None:
        leader = sim.leader()
        assert leader is not None
        self.sim, self.leader = sim, leader
        self.asker, self.voter = (node for node in sim.nodes if node is not leader)
        self.primary = next(member for member in sim.members if member.primary_terms())
        state = leader.replica.state
        self.session = state.sessions[state.groups[self.primary.group].slots[0].owner]
        self.run(self.session.ttl_ms)

    def run(self, span_ms: float) -> None:
        world = self.sim.world
        world.run_until(world.now_us + int(span_ms * MS), self.sim.checker.violations)

    def run_until(self, condition: Callable[[], object]) -> None:
        for _ in range(3 * self.session.ttl_ms):
            if condition():
                return
            self.run(1)

    def has_consent(self) -> bool:
        return self.session.handle in self.voter.replica.vouching.voter._consented

    def bypass_leader(self) -> None:
        self.sim.network.separate(self.primary.host, [self.leader.name, self.voter.name])
        self.sim.network.separate(self.asker.name, [self.leader.name])
        self.run(2 * self.session.ttl_ms)

    def kill_primary(self) -> None:
        self.primary.crash()
        self.run(DELAY_MS)
        self.sim.network.separate(self.asker.name, [self.leader.name])

    def deliver_late_heartbeats(self) -> None:
        """They stand for heartbeats that the network has delayed."""
        for sequence in range(1000, 1100):
            self.asker.heartbeat(self.session.id, sequence, NO_REPORT, ())
            self.run(10)

    def delay_leader(self) -> None:
        self.sim.network.path_delays_ms[self.leader.name, self.voter.name] = DELAY_MS


def _asker_alone(race: _Race) -> None:
    race.bypass_leader()
    race.sim.network.separate(race.asker.name, [race.voter.name])


def _voter_restarts(race: _Race) -> None:
    race.bypass_leader()
    race.voter.crash(power=False)
    race.voter.start()


def _voters_removed(race: _Race) -> None:
    race.bypass_leader()
    for node in (race.asker, race.voter):
        roster = latest_membership(race.sim).without_node(node.name)
        race.leader.submit(SetNodes(request_id=race.sim.request_id("nodes"), roster=roster))
        race.run(2 * DELAY_MS)


def _heartbeat_after_consent(race: _Race, *, restarts: bool = False) -> None:
    race.kill_primary()
    race.run_until(race.has_consent)
    race.delay_leader()
    if restarts:
        race.run(DELAY_MS / 4)
        race.voter.crash(power=False)
        race.voter.start()
    race.deliver_late_heartbeats()


def _renewal_before_expiry(race: _Race) -> None:
    """The leader logs a renewal while the consent is on its way."""
    race.kill_primary()
    race.sim.network.path_delays_ms[race.voter.name, race.leader.name] = DELAY_MS
    race.run_until(race.has_consent)
    race.run(DELAY_MS / 2)
    race.leader.heartbeat(race.session.id, 1000, NO_REPORT, ())
    race.run(race.session.ttl_ms / 2)
    if race.session.handle not in race.leader.replica.state.sessions:
        race.sim.checker.fail(f"session {race.session.handle} expired despite a later renewal")


def _heartbeat_after_failover(race: _Race) -> None:
    race.kill_primary()
    race.delay_leader()
    fail_over_now(race.sim, race.session)
    race.deliver_late_heartbeats()


def _taken_not_logged(race: _Race, *, restarts: bool = False) -> None:
    sim = race.sim
    race.primary.crash()
    race.run_until(lambda: race.session.handle not in race.leader.replica.state.sessions)
    sim.checker.vouching.taken.clear()
    for node in sim.nodes:
        node.unlogged.update(member.name for member in sim.members)
        if restarts:
            node.stalled_until_us = sim.world.now_us + 900 * MS
    race.run_until(lambda: sim.checker.vouching.taken)
    race.run(DELAY_MS)
    for node in sim.nodes:
        node.unlogged.clear()
        if restarts:
            node.crash(power=True)
            node.start()


def _check(steps: Callable[[_Race], None], sim: FaultContext) -> list[str]:
    race = _Race(sim)
    steps(race)
    race.run(2 * race.session.ttl_ms)
    return sim.checker.vouching.find_unapplied((sim.leader() or race.leader).replica.state)


_STEPS: dict[str, Callable[[_Race], None]] = {
    "asker alone": _asker_alone,
    "voter restarts": _voter_restarts,
    "voters removed": _voters_removed,
    "heartbeat after consent": _heartbeat_after_consent,
    "heartbeat after consent and restart": partial(_heartbeat_after_consent, restarts=True),
    "renewal before expiry": _renewal_before_expiry,
    "heartbeat after failover": _heartbeat_after_failover,
    "taken not logged": _taken_not_logged,
    "taken not logged, all restart": partial(_taken_not_logged, restarts=True),
}
RACES: dict[str, Callable[[FaultContext], list[str]]] = {
    name: partial(_check, steps) for name, steps in _STEPS.items()
}
