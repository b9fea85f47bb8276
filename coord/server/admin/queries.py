"""What operators look at: the cluster, its groups, their history."""

# ruff: noqa: N802 -- rpcs are named as in the .proto files

import asyncio
import hashlib
import heapq
from collections import defaultdict
from collections.abc import Callable, Coroutine
from itertools import islice
from typing import Any, Final

from coord.api.v1 import admin_pb2, discovery_pb2, types_pb2
from coord.core.ids import NOBODY, GroupName, Handle
from coord.core.invariants import check
from coord.core.planning.explain import explain, explain_member
from coord.core.planning.ranking import NO_REPORT, Candidate, why_ineligible, why_unfit
from coord.core.state import Group, State
from coord.errors import NotFound
from coord.node.port import Coordinator, MemberFacts
from coord.ports import Clock
from coord.server.admin.drills import drills_noted
from coord.server.admin.node_status import nodes_told, violations_between
from coord.server.admin.warnings import cluster_warnings, group_warnings
from coord.server.monitoring.timing import Recheck
from coord.server.rpc.cache import GroupCache
from coord.server.rpc.dispatch import Call
from coord.server.rpc.headers import Headers
from coord.wire.api import (
    audit_to_proto,
    delays_to_proto,
    departed_member_to_proto,
    duration_to_proto,
    member_to_proto,
    transition_to_proto,
)
from coord.wire.replication import encode_replication
from coord.wire.schedule import appointments_to_proto
from coord.wire.states import encode_state

TOLD: Final = 100
"""Entries of a list when the caller names no limit."""
ITEMS_PER_STEP: Final = 100
"""Slots and members that are converted before the event loop runs other work: a few ms."""
CHECK_EVERY_S: Final = 5.0
"""Invariants are checked over the whole state; a page that reloads each second must not."""


class Overview:
    def __init__(
        self,
        coordinator: Coordinator,
        headers: Headers,
        clock: Clock,
        groups: GroupCache,
        recheck: Recheck | None = None,
    ) -> None:
        """`recheck`: whether the timing certificate still holds."""
        self._coordinator = coordinator
        self._headers = headers
        self._clock = clock
        self._group_cache = groups
        self._recheck = recheck
        self._backup_lock = asyncio.Lock()
        self._checked_s = -CHECK_EVERY_S
        self._violations: list[str] = []

    # ---- groups ----

    async def GetStatus(
        self, request: admin_pb2.GetStatusRequest, call: Call
    ) -> admin_pb2.GetStatusResponse:
        coordinator = self._coordinator
        if request.compare_state:
            coordinator.compare_state()
        groups = await self._groups()
        nodes = nodes_told(coordinator)
        quorum = coordinator.status().quorum
        timing = self._recheck.told() if self._recheck else None
        warnings = cluster_warnings(nodes, quorum=quorum) + list(timing.broken if timing else [])
        warnings += [f"{group.name}: {warning}" for group in groups for warning in group.warnings]
        return admin_pb2.GetStatusResponse(
            header=self._headers.now(),
            cluster_name=coordinator.state.settings.cluster_name,
            nodes=nodes,
            groups=groups,
            warnings=[call.warning, *warnings] if call.warning else warnings,
            quorum=quorum,
            epoch=coordinator.state.roster.epoch,
            timing=timing,
            violations=[*await self._broken(), *violations_between(coordinator)],
        )

    async def GetGroup(
        self, request: admin_pb2.GetGroupRequest, call: Call
    ) -> admin_pb2.GetGroupResponse:
        told = self.group(group_named(self._coordinator.state, request.name))
        if call.warning:
            told.warnings.insert(0, call.warning)
        return admin_pb2.GetGroupResponse(header=self._headers.now(), group=told)

    async def ListGroups(
        self, request: admin_pb2.ListGroupsRequest, call: Call
    ) -> admin_pb2.ListGroupsResponse:
        groups = await self._groups()
        if call.warning:
            for group in groups:
                group.warnings.insert(0, call.warning)
        return admin_pb2.ListGroupsResponse(header=self._headers.now(), groups=groups)

    async def ListMembers(
        self, request: discovery_pb2.ListMembersRequest, call: Call
    ) -> discovery_pb2.ListMembersResponse:
        state = self._coordinator.state
        members = members_told(state, group_named(state, request.group), self._coordinator.facts)
        return discovery_pb2.ListMembersResponse(header=self._headers.now(), members=members)

    def group(self, group: Group) -> types_pb2.Group:
        """One group with everything there is to say about it."""
        state = self._coordinator.state
        told = self._group_cache.to_proto(state, group)
        told.members.extend(members_told(state, group, self._coordinator.facts))
        now_ms = self._clock.wall_ms()
        if state.appointments:
            told.appointments.extend(appointments_to_proto(state, now_ms, group.name))
        told.delays.CopyFrom(delays_to_proto(state, group))
        proposal = ""
        vacant = any(slot.owner == NOBODY for slot in group.slots)
        # A dry run shows a group as it would be; nobody can explain that one.
        if vacant and self._coordinator.leading and state.groups.get(group.name) is group:
            proposal = explain(self._coordinator.leader_view(), group.name).proposal
        told.warnings.extend(group_warnings(state, group, told.members, now_ms, proposal))
        return told

    async def _groups(self) -> list[types_pb2.Group]:
        told, items = [], 0
        for name in sorted(self._coordinator.state.groups):
            if items >= ITEMS_PER_STEP:
                items = 0
                await asyncio.sleep(0)
            group = self._coordinator.state.groups.get(name)
            if group is not None:
                told.append(self.group(group))
                items += len(group.slots) + len(told[-1].members)
        return told

    async def _broken(self) -> list[str]:
        now_s = self._clock.engine_s()
        if now_s - self._checked_s >= CHECK_EVERY_S:
            self._checked_s = now_s
            self._violations = await asyncio.to_thread(check, self._coordinator.state.copy())
        return self._violations

    async def Explain(
        self, request: admin_pb2.ExplainRequest, call: Call
    ) -> admin_pb2.ExplainResponse:
        group = group_named(self._coordinator.state, request.group)
        view = self._coordinator.leader_view()
        if request.member:
            account = explain_member(view, group.name, request.member)
        else:
            account = explain(view, group.name, request.what_if)
        return admin_pb2.ExplainResponse(
            header=self._headers.now(),
            summary=account.summary,
            verdicts=[
                types_pb2.Verdict(member=v.member, accepted=v.accepted, reason=v.reason)
                for v in account.verdicts
            ],
            successor=account.successor,
            worst_delay=duration_to_proto(account.worst_delay_ms),
        )

    # ---- what happened ----

    async def ListTransitions(
        self, request: admin_pb2.ListTransitionsRequest, call: Call
    ) -> admin_pb2.ListTransitionsResponse:
        state = self._coordinator.state
        if request.group:
            histories = [state.history.get(group_named(state, request.group).name, ())]
        else:
            histories = list(state.history.values())
        newest = heapq.merge(
            *map(reversed, histories), key=lambda transition: transition.index, reverse=True
        )
        return admin_pb2.ListTransitionsResponse(
            header=self._headers.now(),
            transitions=[transition_to_proto(t) for t in islice(newest, request.limit or TOLD)],
        )

    async def ListAudit(
        self, request: admin_pb2.ListAuditRequest, call: Call
    ) -> admin_pb2.ListAuditResponse:
        entries = islice(reversed(self._coordinator.state.audit), request.limit or TOLD)
        return admin_pb2.ListAuditResponse(
            header=self._headers.now(), entries=[audit_to_proto(entry) for entry in entries]
        )

    async def ListDrills(
        self, request: admin_pb2.ListDrillsRequest, call: Call
    ) -> admin_pb2.ListDrillsResponse:
        state = self._coordinator.state
        if request.group:
            group_named(state, request.group)
        drills = drills_noted(state, request.group)
        return admin_pb2.ListDrillsResponse(header=self._headers.now(), drills=drills)

    async def Backup(
        self, request: admin_pb2.BackupRequest, call: Call
    ) -> admin_pb2.BackupResponse:
        await self._coordinator.read_barrier()
        # In a thread, because a large state takes longer to encode than a heartbeat may wait. One
        # at a time, because each holds a copy of the state and competes for the GIL.
        async with self._backup_lock:
            encoding = asyncio.to_thread(encode_state, self._coordinator.state.copy())
            state = await _to_completion(encoding)
        return admin_pb2.BackupResponse(
            header=self._headers.now(), state=state, sha256=hashlib.sha256(state).hexdigest()
        )


async def _to_completion(work: Coroutine[Any, Any, bytes]) -> bytes:
    """Delays a cancellation until `work` has ended, since its thread cannot be stopped."""
    task = asyncio.create_task(work)
    try:
        return await asyncio.shield(task)
    finally:
        if not task.done():
            await asyncio.wait([task])


def group_named(state: State, name: str) -> Group:
    """Raises NotFound with what there is."""
    group = state.groups.get(GroupName(name))
    if group is None:
        known = ", ".join(sorted(state.groups)[:8]) or "none yet"
        raise NotFound(f"there is no group '{name[:100]}' (groups: {known})", group=name[:100])
    return group


HEALTH: Final = (
    types_pb2.HEALTH_HEALTHY,
    types_pb2.HEALTH_DEGRADED,
    types_pb2.HEALTH_FAILED,
)
Facts = Callable[[Handle], MemberFacts | None]
"""What the leader knows of a live session beyond the replicated state."""


def members_told(state: State, group: Group, facts: Facts) -> list[types_pb2.Member]:
    """Everyone the group remembers: owners first, then who lives, then who has gone."""
    owned: dict[Handle, list[int]] = defaultdict(list)
    for place, slot in enumerate(group.slots):
        owned[slot.owner].append(place)
    members = state.members.get(group.name, {}).values()
    facts_of = {member.session: facts(member.session) for member in members if member.session}
    furthest = max([group.progress or -1, *(f.report.progress for f in facts_of.values() if f)])
    told = []
    for member in members:
        session = state.sessions.get(member.session)
        if session is None:
            told.append(departed_member_to_proto(member))
            continue
        live = member_to_proto(member, session, owned.get(session.handle, []))
        known = facts_of[session.handle]
        if known is not None:
            _add(live, known)
        report = known.report if known else NO_REPORT
        candidate = Candidate(session=session, report=report, load=len(live.slots))
        live.ineligible = why_ineligible(state, group.spec, candidate, furthest)
        if not live.slots:
            live.unfit = why_unfit(group, report)
        told.append(live)
    told.sort(key=lambda member: (not member.slots, not member.role, member.id))
    return told


def _add(told: types_pb2.Member, known: MemberFacts) -> None:
    told.health = HEALTH[known.report.health]
    told.detail = known.report.detail
    if known.report.progress >= 0:
        told.progress = known.report.progress
    if replication := encode_replication(known.report.replication):
        told.replication.CopyFrom(types_pb2.Replication(**replication))
    told.probe = known.probe
    told.silent_for.CopyFrom(duration_to_proto(known.silent_ms))
    told.lease_left.CopyFrom(duration_to_proto(known.lease_left_ms))
