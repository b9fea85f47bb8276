"""The wait for a former primary ends when its reason is gone, in every order of events. The
simulator's checkers fail a run in which it ends earlier."""

from contextlib import closing
from itertools import permutations

import pytest

from coord.core.state import GroupSpec
from tools.sim.env.clock import SECOND
from tools.sim.options import GroupOptions, Options, node_names
from tools.sim.runner import Simulation

pytestmark = pytest.mark.slow


class Run:
    """`old` is the standby, or the only member. `new` has the same id."""

    def __init__(self, members, *, same_host=True, nodes=1, limit_s=3600):
        spec = GroupSpec(lease_ms=2000, failsafe_ms=limit_s * 1000)
        options = Options(
            nodes=node_names(nodes),
            groups=(GroupOptions(name="a", spec=spec, members=members),),
            faults=("kill_node",),
            duration_s=0,
        )
        sim = self.sim = Simulation("1", options)
        self.close = sim.world.close
        self.primary, self.old = sim.members[0], sim.members[-1]
        self.new = sim.add_member(self.old.name, "a", "replacement")
        self.old.witnessed, self.old.keeps_token = not same_host, False
        if same_host:
            self.new.kernel.network_namespace = self.old.kernel.network_namespace
        for node in sim.nodes:
            node.start()
        self.primary.start()
        self.until(self.primary.primary_terms)
        self.old.start()
        self.wait(1)

    def wait(self, seconds):
        world, violations = self.sim.world, self.sim.checker.violations
        world.run_until(world.now_us + int(seconds * SECOND), violations)
        assert not violations

    def until(self, condition, seconds=15):
        for _ in range(seconds * 10):
            if condition():
                return
            self.wait(0.1)
        pytest.fail(f"still waiting: {self.record()}")

    def play(self, order, gap_s, hangs):
        """A process that does not hang is only cut off from the nodes, and goes on promising."""
        self.cut(self.old)
        if hangs:
            self.old.freeze(machine=False)
        self.wait(2.5)
        for event in order:
            getattr(self, event)()
            self.wait(gap_s)

    def record(self):
        return self.sim.leader().replica.state.groups["a"].failsafe

    def cut(self, member, change="block"):
        for node in self.sim.nodes:
            getattr(self.sim.network, change)(member.host, node.name)
            getattr(self.sim.network, change)(node.name, member.host)

    def lose_primary(self):
        self.cut(self.primary)

    def replace(self):
        self.new.start()

    def kill(self):
        self.old.crash()
        self.cut(self.old, "unblock")

    def resume(self):
        self.old.thaw()
        self.cut(self.old, "unblock")

    def restart(self):
        self.new.crash()
        self.new.start()

    def restart_late(self):
        """Otherwise the timing of their attempts decides whether `old` or `new` gets the id."""
        self.new.crash()
        self.until(lambda: self.old.tracker.session)
        self.new.start()

    def leave_and_return(self):
        self.new.leave()
        self.wait(0.2)
        self.restart()

    def elect(self):
        self.until(self.sim.leader)
        leader = self.sim.leader()
        leader.crash(power=False)
        leader.start()


def orders(*events):
    again = {"restart", "leave_and_return"}
    return [one for one in permutations(events) if again.isdisjoint(one[: one.index("replace")])]


def play(order, *, same_host, gap_s, hangs):
    with closing(Run(1 + ("lose_primary" in order), same_host=same_host)) as run:
        # If both processes live on, either may get the id, and then needs proof of a crash.
        run.new.witnessed |= not same_host and "resume" in order
        run.play(order, gap_s, hangs)
        run.until(lambda: run.new.primary_terms() or run.old.primary_terms())
        run.until(lambda: not run.record().former_term)


@pytest.mark.parametrize("same_host", [True, False], ids=["same host", "witness"])
@pytest.mark.parametrize(
    "order",
    [
        *orders("replace", "kill", "leave_and_return"),
        *orders("replace", "resume"),
        *orders("replace", "kill", "lose_primary"),
        ("lose_primary", "replace", "restart", "elect", "kill"),
    ],
    ids=" ".join,
)
def test_the_group_gets_a_primary(order, same_host):
    play(order, same_host=same_host, gap_s=0.7, hangs="resume" in order)


LONGER = [
    *orders("replace", "kill", "restart", "elect"),
    *orders("replace", "kill", "restart", "elect", "lose_primary"),
    *orders("replace", "resume", "restart", "lose_primary"),
]


@pytest.mark.parametrize(("gap_s", "hangs"), [(0.3, True), (0.7, False), (3, False)])
@pytest.mark.parametrize("same_host", [True, False], ids=["same host", "witness"])
@pytest.mark.parametrize(
    "order",
    [LONGER[0], *(pytest.param(order, marks=pytest.mark.extended) for order in LONGER[1:])],
    ids=" ".join,
)
def test_the_group_gets_a_primary_after_longer_sequences(order, same_host, gap_s, hangs):
    play(order, same_host=same_host, gap_s=gap_s, hangs=hangs)


@pytest.mark.parametrize("same_host", [True, False])
def test_the_replacement_waits_while_its_predecessor_promises(same_host):
    with closing(Run(2, same_host=same_host)) as run:
        run.cut(run.old)
        run.wait(2.5)
        run.lose_primary()
        run.replace()
        run.wait(8)
        assert run.primary.primary_terms()
        run.kill()
        run.until(run.new.primary_terms)


@pytest.mark.parametrize(
    ("order", "gap_s", "hangs"),
    [
        ("replace lose_primary resume restart_late", 3, False),
        ("lose_primary replace restart resume", 0.3, True),
    ],
)
def test_a_process_on_another_host_waits_after_a_crash_without_a_witness(order, gap_s, hangs):
    """`old` wins the id back. But `new` may be primary or promising, and only a process on its own
    host can show that it is not. That one joins once `old` is stopped."""
    with closing(Run(2, same_host=False)) as run:
        run.play(order.split(), gap_s, hangs)
        run.wait(15)
        assert run.old.tracker.session
        assert run.record().former_term
        assert not run.old.primary_terms()
        run.old.leave()
        run.until(run.new.primary_terms)


def test_an_election_does_not_start_the_wait_again():
    with closing(Run(1, nodes=3, limit_s=15)) as run:
        run.lose_primary()
        run.until(lambda: run.record().former_term)
        run.replace()
        run.wait(10)
        run.sim.leader().crash(power=True)
        run.until(run.new.primary_terms, seconds=7)
