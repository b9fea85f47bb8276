"""Tells an operator that a change leaves a group with no member that could take over.

The change is made all the same, since it may be one step of several. A group that merely has
a single member gets no warning here; status output has that one.
"""

import asyncio
import re
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Final

from coord.api.v1 import discovery_pb2
from coord.core import failsafe
from coord.core.fsm.transfers import at_capacity, count_slots, drained_place
from coord.core.ids import GroupName
from coord.core.planning.failsafe_status import list_unregistered
from coord.core.planning.ranking import NO_REPORT, Candidate, Report, why_ineligible
from coord.core.serving import owner_serves
from coord.core.state import Group, Session, State
from coord.errors import CoordError
from coord.node.interface import Coordinator
from coord.server.admin.warnings import NAMED_MAX
from coord.server.rpc.dispatch import AdminCall

SDK_WAIT_MS: Final = 5_000
"""How long the Python SDK or the agent may take to register for failsafe mode."""
OTHER_WAIT_MS: Final = 500
"""How long another client may take to show whether it supports a setting."""
POLL_S: Final = 0.02
GROUPS_MAX: Final = 200
"""Warnings in one response."""
UNREGISTERED: Final = "it has not registered for failsafe mode"


class SuccessorCheck:
    """For one call. Each method returns the response's `successor_warnings`."""

    def __init__(self, coordinator: Coordinator, call: AdminCall) -> None:
        self._coordinator = coordinator
        self._call = call
        self._has_waited = False
        """Whether the members have had time to react to the change."""

    async def after_settings(
        self, state: State, names: list[GroupName], *, dry_run: bool
    ) -> dict[str, str]:
        """Members do not declare what they support, so this waits briefly for their reaction."""
        if not dry_run:
            now_s = asyncio.get_running_loop().time
            start_s, limit_ms = now_s(), self._call.timeout_ms // 2
            for name in names:
                while True:
                    wait_ms = min(limit_ms, _reaction_ms(self._coordinator.state, name))
                    if now_s() - start_s >= wait_ms / 1000:
                        break
                    await asyncio.sleep(POLL_S)
            state, self._has_waited = self._coordinator.state, True
        return await self.after_change(state, names)

    async def after_change(
        self, state: State, names: Iterable[GroupName], *, removed: str = ""
    ) -> dict[str, str]:
        """`state` includes the change. The session of the member `removed` may have ended."""
        deadline_s = asyncio.get_running_loop().time() + self._call.timeout_ms / 1000 / 6
        found: dict[str, str] = {}
        for name in names:
            reports = await self._reports(name, deadline_s)
            found |= self._judge(state, name, reports, removed=removed)
            if len(found) == GROUPS_MAX:
                break
            await asyncio.sleep(0)  # Heartbeats must not wait for thousands of groups.
        return found

    def after_move(self, name: GroupName, to: str) -> dict[str, str]:
        """Ignores health and lag, because a former primary often has to restart first."""
        return self._judge(self._coordinator.state, name, {}, to=to)

    async def _reports(self, name: GroupName, deadline_s: float) -> dict[str, Report]:
        """Only the leader has them. The change has succeeded, so no error is raised."""
        coordinator = self._coordinator
        sessions = list(coordinator.state.sessions_in(name))
        if coordinator.leading:
            return {s.member: f.report for s in sessions if (f := coordinator.facts(s.handle))}
        request, reply = discovery_pb2.ListMembersRequest(group=name).SerializeToString(), b""
        if sessions and asyncio.get_running_loop().time() < deadline_s:
            with suppress(TimeoutError, CoordError):
                async with asyncio.timeout_at(deadline_s):
                    reply = await coordinator.call_leader(
                        "ListMembers", request, actor=self._call.actor
                    )
        return {
            one.id: Report(
                health=max(0, one.health - 1),  # Public enums start with UNSPECIFIED.
                detail=one.detail,
                progress=one.progress if one.HasField("progress") else -1,
            )
            for one in discovery_pb2.ListMembersResponse.FromString(reply).members
        }

    def _judge(
        self,
        state: State,
        name: GroupName,
        reports: Mapping[str, Report],
        *,
        removed: str = "",
        to: str = "",
    ) -> dict[str, str]:
        group = state.groups.get(name)
        if group is None or group.deleting or group.lock:
            return {}
        barred = self._ineligible(state, group, reports)
        if removed:
            barred[removed] = "it is being removed"
        if not barred or _has_successor(state, group, barred, to):
            return {}
        causes = [f"{member}: {why}" for member, why in sorted(barred.items())[:NAMED_MAX]]
        remedy = f"Start another member, or see: coordctl explain {name}"
        if UNREGISTERED in barred.values():
            remedy = (
                "Failsafe mode needs the Python SDK or coord-agent, and a port that it can open; "
                f"to turn it off: coordctl group set {name} --failsafe off"
            )
        return {
            name: f"this leaves {name} with no possible successor: if the primary fails, no member "
            f"takes over ({'; '.join(causes)}). {remedy}"
        }

    def _ineligible(
        self, state: State, group: Group, reports: Mapping[str, Report]
    ) -> dict[str, str]:
        """The members that can get no slot, and why. Leaves out what ends by itself: the waits of
        failsafe mode, and that for a database's primary to make a standby promotable."""
        plain = replace(state, groups={group.name: replace(group, failsafe=None)})
        furthest = max((report.progress for report in reports.values()), default=-1)
        owners = {slot.owner for slot in group.slots}
        barred: dict[str, str] = {}
        for session in _services(state, group):
            candidate = Candidate(
                session=session,
                report=reports.get(session.member, NO_REPORT),
                last_owner=session.handle in owners,
                as_promotable=True,
            )
            if why := why_ineligible(plain, group.spec, candidate, furthest):
                barred[session.member] = why
        overdue = list_unregistered(state, group, self._coordinator.cluster_clock.now_ms())
        for session in _unregistered(state, group):
            if self._has_waited or not _is_sdk(session) or session in overdue:
                barred.setdefault(session.member, UNREGISTERED)
        return barred


def _has_successor(state: State, group: Group, barred: Mapping[str, str], to: str) -> bool:
    """Whether each owner has one, once the moves that are due have been made."""
    sessions, members = _services(state, group), state.members[group.name]
    eligible: set[str] = {one.member for one in sessions if one.member not in barred}
    if to and len(group.slots) == 1:
        return bool(eligible - {to})
    load = count_slots(state, group)
    owners = [
        one.member
        for one in sessions
        if load[one.handle]
        and not (members[one.member].drained or members[one.member].removing)
        and not drained_place(state, one)
    ]
    if not owners:  # One of them becomes the owner.
        return len(eligible) > 1
    eligible -= {one.member for one in sessions if at_capacity(one, load[one.handle])}
    return len(eligible) > 1 or bool(eligible.difference(owners))


def _reaction_ms(state: State, name: GroupName) -> int:
    """How long after a change of settings the group's members are worth waiting for."""
    if (group := state.groups.get(name)) is None:
        return 0
    if awaited := _unregistered(state, group):
        return SDK_WAIT_MS if any(map(_is_sdk, awaited)) else OTHER_WAIT_MS
    # A client that supports only one slot reports itself failed when it is granted another.
    has_new_slots = len(group.slots) > 1 and not all(map(owner_serves, group.slots))
    return OTHER_WAIT_MS if has_new_slots and not all(map(_is_sdk, _services(state, group))) else 0


def _services(state: State, group: Group) -> list[Session]:
    return [session for session in state.sessions_in(group.name) if not session.lock]


def _unregistered(state: State, group: Group) -> list[Session]:
    if group.failsafe is None or not group.spec.failsafe_ms:
        return []
    return [s for s in _services(state, group) if not failsafe.is_registered(group.failsafe, s)]


def _is_sdk(session: Session) -> bool:
    """The protocol reserves this form for the Python SDK, which the agent uses too."""
    return re.search(r" pid \d+$", session.incarnation) is not None
