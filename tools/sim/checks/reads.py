"""A linearizable read reflects every decision that anybody had seen before it began.

A stale result needs a rare order of events, so the checker also demands what rules one out. Either
the read's barrier is committed, or a leader confirms the read. That leader has heard from a
majority of its voters since the read began, and names an index that includes those decisions.
"""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from itertools import count

from tools.sim.env.clock import World


@dataclass(slots=True)
class _Read:
    node: str
    began_us: int
    newest: int
    """The highest index that any node had applied by then."""
    confirmed: bool = False


class ReadChecker:
    def __init__(self, world: World, fail: Callable[[str], None]) -> None:
        self.numbers = count(1)
        """For the tokens of reads."""
        self.pending: dict[int, _Read] = {}
        """By token."""
        self._world = world
        self._fail = fail

    def began(self, token: int, node: str, newest: int) -> None:
        self.pending[token] = _Read(node, self._world.now_us, newest)

    def forget(self, node: str) -> None:
        """Its process has ended."""
        self.pending = {token: read for token, read in self.pending.items() if read.node != node}

    def _find(self, tokens: Iterable[int]) -> list[_Read]:
        return [self.pending[token] for token in tokens if token in self.pending]

    def committed(self, tokens: Iterable[int]) -> None:
        for read in self._find(tokens):
            read.confirmed = True

    def confirmed(
        self, leader: str, tokens: Iterable[int], index: int, heard_us: Sequence[float]
    ) -> None:
        """`heard_us`: when each voter sent the newest message that has reached the leader."""
        for read in self._find(tokens):
            read.confirmed = True
            heard = sum(sent_us >= read.began_us for sent_us in heard_us)
            if 2 * heard <= len(heard_us):
                self._fail(
                    f"{leader} confirmed a read at {read.node}, although it had heard from only "
                    f"{heard} of {len(heard_us)} voters since the read began"
                )
            if index < read.newest:
                self._fail(
                    f"{leader} confirmed a read at {read.node} for index {index}, although "
                    f"{read.newest} was applied before the read began"
                )

    def passed(self, node: str, tokens: Iterable[int], applied: int) -> None:
        for token in tokens:
            read = self.pending.get(token)
            if read is None or read.node != node:  # Every node applies the entry of a barrier.
                continue
            del self.pending[token]
            if applied < read.newest:
                self._fail(
                    f"a read at {node} was served from index {applied}, although {read.newest} "
                    "was applied before the read began"
                )
            elif not read.confirmed:
                self._fail(f"a read at {node} was served although no leader had confirmed it")
