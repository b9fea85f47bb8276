"""Checks that "ok" is true: a group that `status` calls ok for a while has served its callers."""

import asyncio
from collections import Counter
from itertools import cycle

from coord.wire.conditions import Condition
from tools.chaos import agents
from tools.chaos.testbed import GROUP, Testbed

INTERVAL_S = 1.0
UNSERVED_MAX = 12
"""How many answers of "ok" a group may get without serving. A fault that coord cannot notice lasts
up to 4 s. Answers are counted, not seconds, so that a busy machine or a cluster that is down does
not add to them."""


class ServedCheck:
    def __init__(self) -> None:
        self.checked: Counter[str] = Counter()
        """How often each group was called ok."""
        self.failures: list[str] = []
        self._unserved: Counter[str] = Counter()
        """The same, since the group last served or had another condition."""

    def observe(self, group: str, condition: str, *, served: bool) -> None:
        """`served`: since the last call for this group."""
        self.checked[group] += condition == Condition.OK
        if served or condition not in (Condition.OK, Condition.UNKNOWN):
            self._unserved[group] = 0
        elif condition == Condition.OK:
            self._unserved[group] += 1
            if self._unserved[group] == UNSERVED_MAX + 1:
                self.failures.append(
                    f"status called {group} ok {UNSERVED_MAX + 1} times, but it served no caller"
                )

    async def run(self, testbed: Testbed) -> None:
        """Asks the nodes in turn until it is cancelled. A node that hangs delays no other call."""
        paid = 0

        async def ask(node: str) -> None:
            nonlocal paid
            status = await testbed.cluster.status(node)
            answers = [await agents.is_answering(host.service) for host in testbed.agents.values()]
            served = {GROUP: len(testbed.acknowledged) > paid, agents.GROUP: any(answers)}
            paid = len(testbed.acknowledged)
            conditions = {one.name: one.condition for one in status.groups} if status else {}
            for group in served:
                self.observe(group, conditions.get(group, Condition.UNKNOWN), served=served[group])

        async with asyncio.TaskGroup() as tasks:
            for node in cycle(testbed.nodes):
                tasks.create_task(ask(node))
                await asyncio.sleep(INTERVAL_S)
