"""Ends the registrations of silent routers, and bounds how long a planned move waits for routers.

Routers renew their registration with the leader alone, which writes nothing to the log. No safety
rule depends on these times.
"""

from coord.core.commands import EndPreparation, EndRouterWait, ReportRouter
from coord.core.fsm.routers import has_lost_successor
from coord.core.ids import GroupName, MonoMs
from coord.core.planning.moves import Proposal
from coord.core.planning.ranking import FAILED, NO_REPORT
from coord.core.planning.view import View
from coord.core.serving import owner_serves
from coord.core.state import ROUTED_SLOT, Group

LEASE_MS = 6_000
"""A registration ends after this long without a report. A new leader starts it again."""
DRAIN_TIMEOUT_MS = 5_000
"""The longest wait for routers. Those that have drained hold their callers for this long."""
PREPARE_TIMEOUT_MS = 15_000
"""The longest wait for the owner to prepare, before routers drain. No caller is held meanwhile."""

Plan = tuple[list[Proposal], MonoMs | None]
"""What to propose now, and when to check the group again."""


class RouterLeases:
    """When this leader last heard from each registered router."""

    def __init__(self) -> None:
        self._heard_ms: dict[GroupName, dict[str, MonoMs]] = {}

    def renew(self, group: GroupName, router: str, now_ms: MonoMs) -> None:
        if router in self._heard_ms.get(group, ()):
            self._heard_ms[group][router] = now_ms

    def forget(self, group: GroupName) -> None:
        self._heard_ms.pop(group, None)

    def plan(self, group: Group, now_ms: MonoMs) -> Plan:
        before = self._heard_ms.pop(group.name, {})
        if not group.routers:
            return [], None
        heard = {router.id: before.get(router.id, now_ms) for router in group.routers}
        self._heard_ms[group.name] = heard
        expiries: list[Proposal] = [
            (
                ReportRouter(group=group.name, router=router, leave=True),
                f"{group.name}: router {router.id} sent no report for {LEASE_MS} ms",
            )
            for router in group.routers
            if now_ms >= heard[router.id] + LEASE_MS
        ]
        return expiries, None if expiries else MonoMs(min(heard.values()) + LEASE_MS)


def plan_wait(view: View, group: Group, since_ms: MonoMs) -> Plan:
    """For a release request that waits for routers, and that this leader saw at `since_ms`."""
    slot, now_ms = group.slots[ROUTED_SLOT], view.leases.now_ms
    assert slot.release is not None
    # The cluster's time covers the part of the wait under an earlier leader.
    limit_ms = PREPARE_TIMEOUT_MS if slot.release.preparing else DRAIN_TIMEOUT_MS
    left_ms = limit_ms - max(now_ms - since_ms, view.age_ms(slot.release.asked_at_ms))
    waited_ms, abandon = 0, False
    target = view.state.session_of(group.name, slot.release.to)
    target_failed = (
        target is not None and view.reports.get(target.handle, NO_REPORT).health == FAILED
    )
    if not owner_serves(slot) or view.reports.get(slot.owner, NO_REPORT).health == FAILED:
        why = "the owner does not serve"
    elif has_lost_successor(view.state, group):
        why = "the successor is gone"
    elif target_failed and not slot.release.forced:
        why, abandon = "the successor has failed", True
    elif left_ms <= 0 and slot.release.preparing:
        end = EndPreparation(
            group=group.name, asked_index=slot.release.asked_index, at_ms=view.wall_ms
        )
        return [(end, f"{group.name}: the owner did not prepare within {limit_ms} ms")], None
    elif left_ms <= 0:
        why, waited_ms = f"{DRAIN_TIMEOUT_MS} ms have passed", DRAIN_TIMEOUT_MS
    else:
        return [], MonoMs(now_ms + left_ms)
    command = EndRouterWait(
        group=group.name, asked_index=slot.release.asked_index, waited_ms=waited_ms, abandon=abandon
    )
    names = ", ".join(slot.release.routers)
    return [(command, f"{group.name}: no longer waiting for the routers {names}: {why}")], None
