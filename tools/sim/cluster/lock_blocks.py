"""A use of a lock whose block runs for several leases, and ignores every request to end."""

import asyncio
from collections.abc import Callable, Sequence

from coord.client.aio import Member
from coord.client.locks.holding import Holding
from coord.client.locks.opening import note_acquired
from coord.client.records import Grant
from coord.core.ids import GroupName
from coord.core.state import Cause, State
from tools.sim.cluster.node import SimNode

STEPS_PER_LEASE = 10


class LongBlock:
    def __init__(self, new_member: Callable[[], Member], nodes: Sequence[SimNode]) -> None:
        self._new_member, self._nodes = new_member, nodes
        self._holding: Holding | None = None
        self._slot = 0
        self._followed_by: int | None = None
        """The first term under which another member has had the slot since the block began."""

    def note_other_holder(self, terms: dict[int, int]) -> None:
        if self._holding and terms.get(self._slot, 0) > self._holding.grant.term:
            self._followed_by = self._followed_by or terms[self._slot]

    def continues_after_another(self) -> bool:
        holding, other = self._holding, self._followed_by
        return holding is not None and other is not None and holding.grant.term > other

    def kept_terms(self, now_ms: int) -> dict[int, int]:
        """The block's slot, while the SDK lets it run as if no other member could have that."""
        if self._holding is None or now_ms >= self._holding.tracker.stop_counts_from():
            return {}
        return {self._slot: self._holding.grant.term}

    async def run(self, member: Member, leases: float, must_end: Callable[[], bool]) -> None:
        """Ends early where the SDK would end the process."""

        async def check_unused(grant: Grant) -> int:
            states = [node.replica.state for node in self._nodes if node.running]
            state = max(states, key=lambda one: one.applied, default=State())
            group = state.groups.get(GroupName(grant.group))
            for one in group.slots[grant.slot : grant.slot + 1] if group else ():
                if one.term == grant.term and one.vacant_cause == Cause.EXPIRED:
                    return state.last_term
            return 0

        changes, request = member._require_runner().changes, member._open_request
        await changes.until(lambda: bool(member.terms()), member.lease_ms)
        for slot, term in member.terms().items():
            self._slot = slot
            holding = self._holding = Holding(
                member=member,
                grant=Grant(member.group, self._slot, term),
                create=request.create,
                min_hold_ms=request.min_hold.ToMilliseconds(),
                new_member=self._new_member,
                check_unused=check_unused,
                on_demote=lambda _: None,
            )
            note_acquired(member)
            for _ in range(int(leases * STEPS_PER_LEASE)):
                if must_end() or holding.is_overdue():
                    break
                await asyncio.sleep(member.lease_ms / STEPS_PER_LEASE / 1000)
            self._holding = None
            await holding.close()
