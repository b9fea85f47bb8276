"""Decides whether the last known primary has lost its role, while no node can say so.

1. Its agent is asked only while the nodes are not heard, or while it counts as a former primary.
2. It counts as one from the answer STANDBY until the answer PRIMARY. The nodes' return alone does
   not end that, because their news of a successor may arrive later than their first answer.
3. An agent that has been silent for SILENCE_S cannot be asked, so its member gets callers again.
"""

import asyncio
from math import inf
from typing import Final

from coord.router.role_query import ServerRole, ask_role
from coord.router.view import Target
from coord.system import monotonic_s
from coord.system.events import wait_at_most
from coord.system.timeouts import scaled

HEARD_S: Final = 2.5
"""How long the nodes count as heard. A little longer than the pause between a router's reports."""
INTERVAL_S: Final = 0.25
ANSWER_TIMEOUT_S: Final = 0.5
"""The longest round trip to a member that a router supports."""
SILENCE_S: Final = 10.0
"""Longer than a reload of an agent."""


class RoleCheck:
    def __init__(self, group: str) -> None:
        self._group = group
        self._heard_until_s = -inf
        self._ever_heard = asyncio.Event()
        self._former_until_s: dict[Target, float] = {}
        """The former primaries, and when each stops counting as one if its agent is silent."""

    def hear_nodes(self) -> None:
        """Call it for an answer that shows a working majority."""
        self._heard_until_s = monotonic_s() + scaled(HEARD_S)
        self._ever_heard.set()

    async def until_due(self) -> None:
        """Waits until `is_former` should be called again."""
        heard_s = 0 if self._former() else self._heard_until_s - monotonic_s()
        await asyncio.sleep(max(heard_s, INTERVAL_S))

    async def is_former(self, target: Target, address: str) -> bool:
        """`address` is the target's IP:port."""
        await wait_at_most(self._ever_heard, INTERVAL_S)  # At the router's start.
        if monotonic_s() < self._heard_until_s and target not in self._former():
            return False
        role = await ask_role(f"{self._group}/{target.member}", address, scaled(ANSWER_TIMEOUT_S))
        former = self._former_until_s = self._former()
        if role == ServerRole.PRIMARY:
            former.pop(target, None)
        elif role == ServerRole.STANDBY or (role == ServerRole.OTHER and target in former):
            former[target] = monotonic_s() + scaled(SILENCE_S)
        return target in former

    def _former(self) -> dict[Target, float]:
        now_s = monotonic_s()
        return {one: until_s for one, until_s in self._former_until_s.items() if now_s < until_s}
