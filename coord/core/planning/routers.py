"""Ends the registrations of silent routers, and bounds how long a planned move waits for routers.

Routers renew their registration with the leader alone, which writes nothing to the log. No safety
rule depends on these times.
"""

from coord.core.commands import EndPreparation, EndRouterWait, ReportRouter
from coord.core.drain_times import (
    DRAIN_TIMEOUT_MS,
    drain_timeout_ms,
    move_timeout_ms,
    prepare_timeout_ms,
)
from coord.core.fsm.routers import has_lost_successor
from coord.core.ids import MonoMs
from coord.core.planning.moves import Proposal
from coord.core.planning.ranking import FAILED, NO_REPORT
from coord.core.planning.router_reports import RouterReport
from coord.core.planning.view import LeaderView
from coord.core.serving import owner_serves
from coord.core.state import ROUTED_SLOT, Group

LEASE_MS = 6_000
"""A registration ends after this long without a report. A new leader starts it again."""
RECHECK_MS = 100
"""During a drain, because a router's report can shorten the wait and causes no event."""

Plan = tuple[list[Proposal], MonoMs | None]
"""What to propose now, and when to check the group again."""


def move_allowance_ms(group: Group | None) -> int:
    """What to add to the timeout of anything that waits for a planned move."""
    return move_timeout_ms(group.spec.release_timeout_ms) if group and group.routers else 0


def plan_expiries(group: Group, reports: dict[str, RouterReport], now_ms: MonoMs) -> Plan:
    ends_ms = {
        id_: report.heard_ms + round(LEASE_MS * report.timeout_factor)
        for id_, report in reports.items()
    }
    expiries: list[Proposal] = [
        (
            ReportRouter(group=group.name, router=router, leave=True),
            f"{group.name}: router {router.id} sent no report for "
            f"{ends_ms[router.id] - reports[router.id].heard_ms} ms",
        )
        for router in group.routers
        if now_ms >= ends_ms[router.id]
    ]
    if expiries or not reports:
        return expiries, None
    return [], MonoMs(min(ends_ms.values()))


def _drain_limit_ms(group: Group, report: RouterReport | None, began_ms: int) -> int:
    """How long a drain that began at `began_ms` waits for one router."""
    if report is None or report.to == "":
        return DRAIN_TIMEOUT_MS
    limit_ms = drain_timeout_ms(group.spec.release_timeout_ms)
    return max(1, min(limit_ms, report.silent_at_ms - began_ms))


def plan_wait(
    view: LeaderView, group: Group, reports: dict[str, RouterReport], since_ms: MonoMs
) -> Plan:
    """For a release request that waits for routers, and that this leader saw at `since_ms`."""
    slot, now_ms = group.slots[ROUTED_SLOT], view.leases.now_ms
    assert slot.release is not None
    # The cluster's time covers the part of the wait under an earlier leader.
    began_ms = min(since_ms, now_ms - view.age_ms(slot.release.asked_at_ms))
    limits = (_drain_limit_ms(group, reports.get(id), began_ms) for id in slot.release.routers)
    prepare_ms = prepare_timeout_ms(group.spec.release_timeout_ms)
    limit_ms = prepare_ms if slot.release.preparing else max(limits)
    left_ms = began_ms + limit_ms - now_ms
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
        why, waited_ms = f"{limit_ms} ms have passed", limit_ms
    else:
        return [], MonoMs(now_ms + min(left_ms, RECHECK_MS))
    command = EndRouterWait(
        group=group.name, asked_index=slot.release.asked_index, waited_ms=waited_ms, abandon=abandon
    )
    names = ", ".join(slot.release.routers)
    return [(command, f"{group.name}: no longer waiting for the routers {names}: {why}")], None
