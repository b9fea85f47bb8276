"""Injects random faults into a cluster of engines."""

from collections.abc import Callable

from coord.core.ids import NodeName
from tests.support.engine.cluster import Cluster
from tools.sim.env.disk import PowerLoss


def power_until(count: int) -> Callable[[str, str], None]:
    """A disk hook that cuts the power after `count` operations."""
    left = iter(range(count))

    def before(operation: str, file: str) -> None:
        if next(left, None) is None:
            raise PowerLoss

    return before


class FaultInjector:
    """Injects faults into a cluster. The seed decides which and when."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.rng = cluster.rng.child("trouble")
        self.proposed = 0
        self.kinds = [
            *[self.propose] * 3,
            *[self.wait] * 2,
            *[self.links, self.split, self.flap, cluster.heal],
            *[self.kill, self.cut_power, self.cut_power_while_writing, self.cut_power_once_written],
            *[self.revive] * 4,
            *[self.snapshot, self.hand_over],
        ]

    def run(self, rounds: int) -> None:
        for _ in range(rounds):
            self.rng.one_of(self.kinds)()
            self.cluster.run(self.rng.one_of([0.001, 0.01, 0.05, 0.2]))

    def end(self) -> None:
        """Repairs all faults; then all nodes must agree and hold every acknowledged command."""
        self.cluster.heal()
        for name, member in self.cluster.members.items():
            member.disk.before, member.loses_power = None, False
            if member.engine is None:
                self.cluster.start(name)
        self.cluster.reconnect()
        self.cluster.commit(b"the end")
        members = self.cluster.members.values()
        self.cluster.until(lambda: len({member.applied for member in members}) == 1)
        lost = set(self.cluster.acknowledged) - self.cluster.applied_anywhere
        assert not lost

    def some(self, alive: bool = True) -> list[NodeName]:
        names = [n for n, m in self.cluster.members.items() if (m.engine is not None) == alive]
        return [self.rng.one_of(names)] if names else []

    def wait(self) -> None:
        self.cluster.run(self.rng.between(0.1, 1.0))

    def propose(self) -> None:
        leader = self.cluster.leader()
        for name in [leader] if leader else self.some():
            for _ in range(self.rng.one_of([1, 3, 30])):
                self.proposed += 1
                self.cluster.propose(name, b"%d " % self.proposed * self.rng.one_of([1, 100]))

    def links(self) -> None:
        for link in self.cluster.links.values():
            link.delay_s = self.rng.one_of([0.0001, 0.001, 0.02])
            link.jitter_s = self.rng.one_of([0, 0, 0.001, 0.1])
            link.lost = self.rng.one_of([0, 0, 0.1])
            link.doubled = self.rng.one_of([0, 0, 0.2])

    def split(self) -> None:
        for name in self.some():
            self.cluster.cut(name, both=self.rng.happens(0.5))

    def flap(self) -> None:
        a, b = self.rng.one_of(sorted(self.cluster.links))
        self.cluster.notify(a, "disconnected", b)
        self.cluster.connect(a, b)

    def kill(self) -> None:
        for name in self.some():
            self.cluster.stop(name)

    def cut_power(self) -> None:
        for name in self.some():
            self.cluster.stop(name, power=True)

    def cut_power_while_writing(self) -> None:
        for name in self.some():
            self.cluster.members[name].disk.before = power_until(self.rng.integer(0, 5))

    def cut_power_once_written(self) -> None:
        for name in self.some():
            self.cluster.members[name].loses_power = True

    def revive(self) -> None:
        for name in self.some(alive=False):
            self.cluster.start(name)

    def snapshot(self) -> None:
        for name in self.some():
            if self.cluster.members[name].applied > 1:
                self.cluster.snapshot(name)

    def hand_over(self) -> None:
        for name in self.some():
            self.cluster.members[name].engine.transfer_leadership()
