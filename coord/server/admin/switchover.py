"""Switchover and manual failover: plan the command, submit it, and wait until the owner serves.

Both run on the leader, because planning needs its leases and member reports. They raise NotLeader
on other nodes. A retry with a known request id submits nothing and only waits for the result.
"""

import asyncio
from functools import partial
from typing import Final

from coord.core.commands import Command, Transfer
from coord.core.ids import NO_SESSION, GroupName, LogIndex, MemberId, SlotIndex
from coord.core.planning import requests
from coord.core.planning.catch_up import lacking
from coord.core.planning.routers import move_allowance_ms
from coord.core.state import Session, State
from coord.errors import Conflict, CoordError, OutcomeUnknown, rejected_at
from coord.node.interface import Coordinator
from coord.system.timeouts import scaled

CATCH_UP_POLL_S: Final = 0.1
COMPARISON_MS: Final = 15_000
"""How long a database that was just granted its slot may take to find that it must not open."""
SWITCHOVER_MS: Final = 30_000
"""The default timeout in a group without routers."""


async def run_switchover(
    coordinator: Coordinator,
    group: GroupName,
    slot: SlotIndex,
    to: str,
    *,
    reason: str,
    actor: str,
    request_id: str,
    timeout_ms: int | None = None,
    dry_run: bool = False,
    force: bool = False,
) -> LogIndex:
    """Asks the owner to release the slot, once the successor has caught up and is promotable. That
    may take half of the timeout, not counting the time for routers. Returns the transition's log
    index (0 for a dry run, which does not wait)."""
    view = coordinator.leader_view()
    allowance_ms = move_allowance_ms(view.state.groups.get(group))
    default_ms = round(SWITCHOVER_MS * coordinator.timeout_factor)
    timeout_ms = timeout_ms or default_ms + allowance_ms
    catch_up_ms = max(min(timeout_ms, default_ms), timeout_ms - allowance_ms) // 2
    plan = partial(
        requests.switchover, reason=reason, actor=actor, request_id=request_id, force=force
    )
    if dry_run:
        if request_id not in view.state.requests:
            plan(view, group, slot, to)
        return LogIndex(0)
    command: Command | None = None
    since_ms, term = view.leases.now_ms, None
    while command is None and request_id not in view.state.requests:
        current = requests.get_slot(requests.get_group(view, group), slot).term
        if term not in (None, current):
            raise Conflict(
                f"the primary of '{group}' changed while the switchover waited for a standby to "
                f"catch up; see: coordctl history {group}",
                group=group,
            )
        term = current
        try:
            command = plan(view, group, slot, to, since_ms=since_ms)
        except Conflict as error:
            if "behind" not in error.facts or view.leases.now_ms - since_ms >= catch_up_ms:
                raise
            if target := view.state.session_of(group, MemberId(error.facts.get("unlisted", ""))):
                coordinator.await_promotable(target.handle)
            await asyncio.sleep(CATCH_UP_POLL_S)
            view = coordinator.leader_view()
    timeout_ms = max(1, timeout_ms - (view.leases.now_ms - since_ms))
    return await _submit_and_wait(coordinator, group, slot, command, request_id, timeout_ms)


def forced_losses(coordinator: Coordinator, name: GroupName, slot: SlotIndex) -> dict[str, str]:
    """What a forced switchover would lose now, by successor."""
    view = coordinator.leader_view()
    requests.get_slot(group := requests.get_group(view, name), slot)
    found = {one.member: lacking(view, group, slot, one) for one in view.state.sessions_in(name)}
    return {member: f"{member} lacks {missing}" for member, missing in found.items() if missing}


async def run_failover(
    coordinator: Coordinator,
    group: GroupName,
    slot: SlotIndex,
    to: str,
    *,
    now: bool,
    reason: str,
    actor: str,
    request_id: str,
    timeout_ms: int = 60_000,
    dry_run: bool = False,
) -> tuple[LogIndex, list[str]]:
    """Makes `to` the owner. Returns the transition's log index and what may be lost."""
    view = coordinator.leader_view()
    until_ms = view.leases.now_ms + min(scaled(COMPARISON_MS), timeout_ms // 2)
    while requests.may_yet_object(view, group, to) and view.leases.now_ms < until_ms:
        await asyncio.sleep(CATCH_UP_POLL_S)
        view = coordinator.leader_view()
    command: Command | None = None
    losses: list[str] = []
    if request_id not in view.state.requests:
        command, losses = requests.failover(
            view, group, slot, to, now=now, reason=reason, actor=actor, request_id=request_id
        )
    if dry_run:
        return LogIndex(0), losses
    return await _submit_and_wait(coordinator, group, slot, command, request_id, timeout_ms), losses


async def _submit_and_wait(
    coordinator: Coordinator,
    group: GroupName,
    slot: SlotIndex,
    command: Command | None,
    request_id: str,
    timeout_ms: int,
) -> LogIndex:
    """Submits `command` (None: already applied) and waits until a new owner serves.

    Raises a plain CoordError if the command was applied, but did not move the slot or the new owner
    does not serve. That is not a rejection, because the old owner may have been demoted.
    """
    deadline = asyncio.get_running_loop().time() + timeout_ms / 1000
    if command is None:
        outcome = coordinator.state.requests[request_id]
    else:
        outcome = await coordinator.submit(command, timeout_ms=timeout_ms)
    if outcome.error:
        raise rejected_at(outcome.index, outcome.error, outcome.message)
    if isinstance(command, Transfer) and not outcome.term:
        raise _not_moved(group, slot, "the slot or the successor changed before the grant")
    changed, index, owner = asyncio.Event(), None, None
    unsubscribe = coordinator.subscribe(lambda _: changed.set())
    try:
        async with asyncio.timeout_at(deadline):
            while (index := _find_grant(coordinator.state, group, slot, outcome.index)) is None:
                changed.clear()
                await changed.wait()
            while (starting := _starting_owner(coordinator.state, group, slot, index)) is not None:
                owner = starting
                changed.clear()
                await changed.wait()
        _check_served(coordinator.state, group, slot, index, owner)
        return index
    except TimeoutError:
        if owner is not None:
            raise CoordError(
                f"'{owner.member}' has slot {slot} of '{group}', but does not serve after "
                f"{timeout_ms} ms{_detail(owner)}; it is still starting: follow it with "
                f"coordctl status",
                group=group,
                member=owner.member,
            ) from None
        raise OutcomeUnknown(
            f"slot {slot} of '{group}' has no new owner after {timeout_ms} ms; the request is "
            f"still in effect: follow it with coordctl status",
            group=group,
        ) from None
    finally:
        unsubscribe()


def _find_grant(
    state: State, group: GroupName, slot: SlotIndex, since: LogIndex
) -> LogIndex | None:
    """The first transition from `since` on that gave the slot a new owner. None: in progress."""
    transitions = [entry for entry in state.history.get(group, ()) if entry.index >= since]
    for transition in transitions:
        if any(move.slot == slot and move.new for move in transition.moves):
            return transition.index
    if group not in state.groups or slot >= len(state.groups[group].slots):
        raise _not_moved(group, slot, "the slot was deleted")
    current = state.groups[group].slots[slot]
    if current.owner == NO_SESSION or current.release or state.sessions[current.owner].refused:
        return None
    for transition in transitions:
        # A large transition lists only its first moves.
        if (
            transition.move_count > len(transition.moves)
            and transition.at_ms == current.granted_at_ms
        ):
            return transition.index
    raise _not_moved(group, slot, f"'{current.last_member}' owns it under term {current.term}")


def _starting_owner(
    state: State, group: GroupName, slot: SlotIndex, granted: LogIndex
) -> Session | None:
    """The slot's owner, while the grant at this log index is starting."""
    owner = state.owner_of(group, slot)
    return owner if owner and state.groups[group].slots[slot].starting == granted else None


def _check_served(
    state: State, group: GroupName, slot: SlotIndex, granted: LogIndex, owner: Session | None
) -> None:
    """Raises CoordError if the grant at this log index ended while it was starting. `owner` is the
    new owner as it was last seen."""
    if group not in state.groups:
        raise _not_moved(group, slot, "the slot was deleted")
    grant, *later = [one for one in state.history[group] if one.index >= granted]
    ends = [one for one in later if any(move.slot == slot and move.old for move in one.moves)]
    if not grant.unserved_ms or not ends:
        return
    member = next(move.old for move in ends[0].moves if move.slot == slot)
    current = state.owner_of(group, slot)
    now = f"'{current.member}' has it now" if current else "it has no owner now"
    raise CoordError(
        f"'{member}' was granted slot {slot} of '{group}', but lost it before it served"
        f"{_detail(owner)}: {ends[0].evidence or ends[0].cause.name.lower()}; {now}; "
        f"see: coordctl history {group}",
        group=group,
        member=member,
    )


def _detail(owner: Session | None) -> str:
    return f" ({owner.not_serving})" if owner is not None and owner.not_serving else ""


def _not_moved(group: GroupName, slot: SlotIndex, reason: str) -> CoordError:
    return CoordError(
        f"the transfer of slot {slot} of '{group}' ended without a recorded new owner: {reason}; "
        f"see: coordctl explain {group}",
        group=group,
    )
