"""In the recovery phase, an operator fails over the groups whose settings require one."""

from contextlib import suppress

from coord.core.ids import SlotIndex
from coord.core.planning.requests import failover
from coord.core.state import FailoverMode, Group
from coord.errors import Rejected
from coord.sim.faults.context import Trouble


def fill_vacant_slots(sim: Trouble) -> None:
    """Any other group must recover by itself."""
    leader = sim.judge
    if leader is None:
        return
    view = leader.replica.judge.view(leader.replica.state)
    for group in view.state.groups.values():
        eligible = [m.name for m in sim.members if m.group == group.name and not m.nofailover]
        if not _needs_operator(group, eligible):
            continue
        for index in [SlotIndex(n) for n, slot in enumerate(group.slots) if not slot.owner]:
            with suppress(Rejected):
                request_id = sim.request("failover")
                command, _ = failover(
                    view, group.name, index, eligible[0], now=False, request_id=request_id
                )
                leader.ask(request_id, command, lambda _: None)


def _needs_operator(group: Group, eligible: list[str]) -> bool:
    no_heir = bool(group.heirs) and set(group.heirs).isdisjoint(eligible)
    return no_heir or group.spec.failover == FailoverMode.MANUAL or group.spec.max_failovers > 0
