"""The read-only rpcs for operators: status, groups, members, history and audit log."""

# ruff: noqa: N802 -- rpcs are named as in the .proto files

import asyncio
import heapq
from collections import defaultdict
from collections.abc import Callable, Collection, Sequence
from itertools import islice
from typing import Final

from coord.api.v1 import admin_pb2, discovery_pb2, types_pb2
from coord.core.availability import count_without_primary
from coord.core.ids import NO_SESSION, GroupName, Handle, MemberId
from coord.core.invariants import check
from coord.core.locks import is_dormant, without_dormant
from coord.core.planning.explain import explain, explain_member
from coord.core.planning.failsafe_status import list_restore_waits
from coord.core.planning.preference import preferences
from coord.core.planning.ranking import NO_REPORT, Candidate, why_ineligible, why_unfit
from coord.core.planning.router_reports import PRIMARY
from coord.core.schedule import Appointment
from coord.core.serving import owner_serves, slot_state
from coord.core.state import Group, State
from coord.core.warnings import ClusterCode, StatusWarning
from coord.errors import NotFound, Unavailable
from coord.interfaces import Clock
from coord.node.client_certificates import client_certificates
from coord.node.interface import Coordinator, SessionFacts
from coord.node.receipts import receipt_warnings
from coord.server.admin.configuration import config_warnings
from coord.server.admin.diagnostics import add_diagnostics
from coord.server.admin.drills import recorded_drills
from coord.server.admin.failsafe import failsafe_to_proto
from coord.server.admin.node_status import SILENT_MS, find_divergences, nodes_to_proto
from coord.server.admin.warnings import (
    Warnings,
    certificate_warnings,
    cluster_warnings,
    describe_rollback,
    group_warnings,
    router_warnings,
)
from coord.server.member.shared_ids import shared_id_warnings
from coord.server.monitoring.timing import TimingMonitor
from coord.server.node_list import recent_reports
from coord.server.notifications.warnings import notification_warnings
from coord.server.rpc.cache import GroupCache
from coord.server.rpc.dispatch import AdminCall
from coord.server.rpc.headers import Headers
from coord.server.rpc.steps import ITEMS_PER_STEP, in_steps
from coord.system.timeouts import scaled
from coord.wire.api import (
    audit_to_proto,
    delays_to_proto,
    departed_member_to_proto,
    duration_to_proto,
    member_to_proto,
    transition_to_proto,
    verdict_to_proto,
)
from coord.wire.conditions import Condition, assess_cluster, assess_group, describe_not_serving
from coord.wire.replication import encode_replication
from coord.wire.restarts import restart_to_proto
from coord.wire.schedule import appointments_by_group, appointments_to_proto
from coord.wire.warnings import add_warnings, warnings_of

DEFAULT_LIMIT: Final = 100
"""Entries returned if the request sets no limit."""
OMITTED_ITEMS: Final = 0.2
"""What a lock that is left out counts towards ITEMS_PER_STEP."""
NOT_SERVING_MAX: Final = 4
"""Owners that do not serve, with a warning each. `coordctl member list` shows all."""
CHECK_INTERVAL_S: Final = 5.0
"""The invariant check reads the whole state, which is too slow for each dashboard refresh."""


class Queries:
    def __init__(
        self,
        coordinator: Coordinator,
        headers: Headers,
        clock: Clock,
        groups: GroupCache,
        timing_monitor: TimingMonitor | None = None,
    ) -> None:
        """`timing_monitor`: supplies the measured timing in GetStatus."""
        self._coordinator = coordinator
        self._headers = headers
        self._clock = clock
        self._group_cache = groups
        self._timing_monitor = timing_monitor
        self._checked_s = -CHECK_INTERVAL_S
        self._violations: list[str] = []

    # ---- groups ----

    async def GetStatus(
        self, request: admin_pb2.GetStatusRequest, call: AdminCall
    ) -> admin_pb2.GetStatusResponse:
        coordinator = self._coordinator
        if request.compare_state:
            coordinator.compare_state()
        groups, unlisted = await self._describe(
            without_dormant(coordinator.state), call.staleness, request.omit_healthy_locks
        )
        nodes = nodes_to_proto(coordinator)
        quorum = coordinator.status().hears_majority
        timing, too_slow = self._timing_monitor.evaluate() if self._timing_monitor else (None, [])
        any_failsafe = any(group.HasField("failsafe") for group in groups)
        reports = (*coordinator.nodes(), *coordinator.waiting_nodes())
        warnings = list(cluster_warnings(nodes, reports, quorum=quorum, any_failsafe=any_failsafe))
        warnings += receipt_warnings(reports)
        clients = client_certificates(coordinator)
        warnings += certificate_warnings(
            nodes, reports, clients, coordinator.cluster_clock.now_ms()
        )
        # It explains many other warnings, and may be why there is no leader.
        overload = [one for one in too_slow if one.code == ClusterCode.NODES_OVERLOADED.name]
        warnings = overload + warnings
        if call.staleness is None:
            warnings += (one for one in too_slow if one not in overload)
            async for one in in_steps(one for group in groups for one in warnings_of(group)):
                warnings.append(one._replace(message=f"{one.group}: {one.message}"))
            warnings += list_restore_waits(coordinator.state)
            warnings += config_warnings(coordinator)
            warnings += notification_warnings(coordinator)
        else:
            warnings.insert(0, _stale_warning(call.staleness))
        response = admin_pb2.GetStatusResponse(
            header=self._headers.now(),
            cluster_name=coordinator.state.settings.cluster_name,
            nodes=nodes,
            unlisted_locks=unlisted,
            quorum=quorum,
            epoch=coordinator.state.roster.epoch,
            timing=timing,
            client_certificates=clients,
            violations=[*await self._check_invariants(), *find_divergences(coordinator)],
        )
        async for group in in_steps(groups):
            response.groups.append(group)
        if rollback := describe_rollback(coordinator.state, coordinator.cluster_clock.age_ms):
            response.rollback = rollback
            if coordinator.state.quiet_ms:
                response.violations.insert(bool(call.staleness), rollback)
            else:
                warning = ClusterCode.ROLLED_BACK("all nodes were rolled back", message=rollback)
                warnings.insert(bool(call.staleness), warning)
        async for warning in in_steps(warnings):
            add_warnings(response, [warning])
        response.condition = Condition.UNKNOWN if call.staleness else assess_cluster(response)
        return response

    async def GetGroup(
        self, request: admin_pb2.GetGroupRequest, call: AdminCall
    ) -> admin_pb2.GetGroupResponse:
        group = find_group(self._coordinator.state, request.name)
        message = self.group_to_proto(group, call.staleness)
        for index, slot in enumerate(group.slots):
            if slot.min_hold_ms:
                age_ms = self._coordinator.cluster_clock.age_ms(slot.granted_at_ms)
                left_ms = max(0, slot.min_hold_ms - age_ms)
                message.slots[index].min_hold_left.CopyFrom(duration_to_proto(left_ms))
        return admin_pb2.GetGroupResponse(header=self._headers.now(), group=message)

    async def ListGroups(
        self, request: admin_pb2.ListGroupsRequest, call: AdminCall
    ) -> admin_pb2.ListGroupsResponse:
        state = self._coordinator.state
        names = without_dormant(state) if request.omit_min_holds else state.groups
        groups, unlisted = await self._describe(names, call.staleness, request.omit_healthy_locks)
        response = admin_pb2.ListGroupsResponse(header=self._headers.now(), unlisted_locks=unlisted)
        async for group in in_steps(groups):
            response.groups.append(group)
        return response

    async def ListMembers(
        self, request: discovery_pb2.ListMembersRequest, call: AdminCall
    ) -> discovery_pb2.ListMembersResponse:
        state = self._coordinator.state
        members = members_to_proto(state, find_group(state, request.group), self._coordinator.facts)
        for member in members if request.logins else ():
            session = state.session_of(GroupName(request.group), MemberId(member.id))
            facts = self._coordinator.facts(session.handle) if session else None
            if facts and facts.diagnostics and facts.diagnostics.HasField("logins"):
                member.logins.CopyFrom(facts.diagnostics.logins)
        return discovery_pb2.ListMembersResponse(header=self._headers.now(), members=members)

    def group_to_proto(
        self,
        group: Group,
        staleness: types_pb2.Staleness | None = None,
        appointments: Sequence[Appointment] | None = None,
    ) -> types_pb2.Group:
        """A group with its members, scheduled operations, failover times and warnings. A caller
        that describes many passes the `appointments` of each, to save a search of all."""
        state = self._coordinator.state
        if appointments is None:
            appointments = [one for one in state.appointments.values() if one.group == group.name]
        message = self._group_cache.to_proto(state, group)
        if state.members.get(group.name):
            message.members.extend(members_to_proto(state, group, self._coordinator.facts))
        now_ms = self._coordinator.cluster_clock.now_ms()
        if appointments:
            message.appointments.extend(appointments_to_proto(state, now_ms, appointments))
        message.delays.CopyFrom(delays_to_proto(state, group))
        if status := failsafe_to_proto(self._coordinator, group, now_ms, stale=bool(staleness)):
            message.failsafe.CopyFrom(status)
        if staleness is None:
            add_warnings(message, self._group_warnings(group, message, now_ms), group=group.name)
            self._add_router_reports(group, message)
        else:
            # The other warnings may no longer be true, and their remedies need a majority.
            add_warnings(message, [_stale_warning(staleness)], group=group.name)
        handover = not count_without_primary(state, group, self._coordinator.cluster_clock.age_ms)
        owners = filter(None, map(state.sessions.get, dict.fromkeys(s.owner for s in group.slots)))
        unheard = next((one.member for one in owners if self._coordinator.is_unheard(one)), "")
        message.condition, message.summary = assess_group(
            message, staleness, handover=handover, unheard=unheard
        )
        return message

    def _add_router_reports(self, group: Group, message: types_pb2.Group) -> None:
        coordinator = self._coordinator
        is_current = coordinator.state.groups.get(group.name) is group
        if group.routers and coordinator.leading and is_current:
            reports = coordinator.router_reports.of(group, coordinator.leader_view().leases.now_ms)
            for router in message.routers:
                if (to := reports[router.id].to) is not None:
                    router.to = to or PRIMARY
            add_warnings(message, router_warnings(reports), group=group.name)

    def _group_warnings(self, group: Group, message: types_pb2.Group, now_ms: int) -> Warnings:
        state, proposal = self._coordinator.state, ""
        if is_dormant(state, group) and not state.quiet_ms:
            return
        vacant = any(slot.owner == NO_SESSION for slot in group.slots)
        # A dry run's group is not in the state, so the planner cannot explain it.
        is_current = self._coordinator.leading and state.groups.get(group.name) is group
        if vacant and is_current and not group.temporary:
            proposal = explain(self._coordinator.leader_view(), group.name).proposal
        timeline = self._coordinator.cluster_clock.timeline
        if not group.deleting:
            yield from describe_not_serving(message.slots)[:NOT_SERVING_MAX]
        yield from group_warnings(
            state, group, message.members, now_ms, proposal, message.failsafe, timeline
        )
        if not group.lock and any(report.shared_ids for report in self._coordinator.nodes()):
            reports = recent_reports(self._coordinator, scaled(SILENT_MS))
            yield from shared_id_warnings(state, group.name, reports.values())

    async def _describe(
        self,
        names: Collection[GroupName],
        staleness: types_pb2.Staleness | None,
        omit_healthy_locks: bool,
    ) -> tuple[list[types_pb2.Group], int]:
        """The groups of these names, and the number of the state's groups that are left out."""
        groups, items = [], 0.0
        unlisted = len(self._coordinator.state.groups) - len(names)
        scheduled = appointments_by_group(self._coordinator.state)
        for name in sorted(names):
            if items >= ITEMS_PER_STEP:
                items = 0
                await asyncio.sleep(0)
            if (group := self._coordinator.state.groups.get(name)) is None:
                continue
            if (
                omit_healthy_locks
                and group.temporary
                and (staleness or self._is_healthy_lock(group))
            ):
                unlisted += 1
                items += OMITTED_ITEMS
            else:
                groups.append(self.group_to_proto(group, staleness, scheduled.get(name, ())))
                items += len(group.slots) + len(groups[-1].members) + len(groups[-1].appointments)
        return groups, unlisted

    def _is_healthy_lock(self, group: Group) -> bool:
        """Whether a temporary group is in ordinary use. That is cheaper than describing it."""
        state = self._coordinator.state
        if state.quiet_ms or group.pause or group.deleting or group.routers or group.failsafe:
            return False
        holders = (self._coordinator.facts(slot.owner) for slot in group.slots if slot.owner)
        is_moving = any(slot.release for slot in group.slots)
        return not is_moving and not any(facts and facts.report.detail for facts in holders)

    async def _check_invariants(self) -> list[str]:
        now_s = self._clock.engine_s()
        if now_s - self._checked_s >= CHECK_INTERVAL_S:
            self._checked_s = now_s
            self._violations = await asyncio.to_thread(check, self._coordinator.state.copy())
        return self._violations

    async def Explain(
        self, request: admin_pb2.ExplainRequest, call: AdminCall
    ) -> admin_pb2.ExplainResponse:
        if call.staleness is not None:
            raise Unavailable(call.staleness.message)
        group = find_group(self._coordinator.state, request.group)
        view = self._coordinator.leader_view()
        if request.member:
            explanation = explain_member(view, group.name, request.member)
        else:
            explanation = explain(view, group.name, request.what_if)
        return admin_pb2.ExplainResponse(
            header=self._headers.now(),
            summary=explanation.summary,
            verdicts=map(verdict_to_proto, explanation.verdicts),
            successor=explanation.successor,
            worst_delay=duration_to_proto(explanation.worst_delay_ms),
        )

    # ---- history ----

    async def ListTransitions(
        self, request: admin_pb2.ListTransitionsRequest, call: AdminCall
    ) -> admin_pb2.ListTransitionsResponse:
        state = self._coordinator.state
        if request.group:
            groups = [find_group(state, request.group)]
        else:
            groups = [g for g in state.groups.values() if g.restarts or g.name in state.history]
        histories = [state.history.get(group.name, ()) for group in groups]
        restarts = heapq.nlargest(
            request.limit or DEFAULT_LIMIT,
            ((one.at_ms, group.name, one) for group in groups for one in group.restarts),
            key=lambda entry: entry[0],
        )
        newest = heapq.merge(
            *map(reversed, histories), key=lambda transition: transition.index, reverse=True
        )
        return admin_pb2.ListTransitionsResponse(
            header=self._headers.now(),
            transitions=[
                transition_to_proto(t) for t in islice(newest, request.limit or DEFAULT_LIMIT)
            ],
            restarts=[restart_to_proto(name, restart) for _, name, restart in restarts],
        )

    async def ListAudit(
        self, request: admin_pb2.ListAuditRequest, call: AdminCall
    ) -> admin_pb2.ListAuditResponse:
        entries = islice(reversed(self._coordinator.state.audit), request.limit or DEFAULT_LIMIT)
        return admin_pb2.ListAuditResponse(
            header=self._headers.now(), entries=[audit_to_proto(entry) for entry in entries]
        )

    async def ListDrills(
        self, request: admin_pb2.ListDrillsRequest, call: AdminCall
    ) -> admin_pb2.ListDrillsResponse:
        state = self._coordinator.state
        if request.group:
            find_group(state, request.group)
        response = admin_pb2.ListDrillsResponse(header=self._headers.now())
        async for drill in in_steps(recorded_drills(state, request.group)):
            response.drills.append(drill)
        return response


def _stale_warning(staleness: types_pb2.Staleness) -> StatusWarning:
    return ClusterCode.STALE("this answer may be out of date", message=staleness.message)


def find_group(state: State, name: str) -> Group:
    """Raises NotFound, with a list of existing groups."""
    group = state.groups.get(GroupName(name))
    if group is None:
        names = ", ".join(sorted(state.permanent_names())[:8]) or "none yet"
        raise NotFound(f"there is no group '{name[:100]}' (groups: {names})", group=name[:100])
    return group


HEALTH: Final = (
    types_pb2.HEALTH_HEALTHY,
    types_pb2.HEALTH_DEGRADED,
    types_pb2.HEALTH_FAILED,
)
FactsLookup = Callable[[Handle], SessionFacts | None]
"""Returns what the leader knows about a live session beyond the replicated state."""


def members_to_proto(state: State, group: Group, facts: FactsLookup) -> list[types_pb2.Member]:
    """All members of the group: owners first, then other live members, then departed ones."""
    owned: dict[Handle, list[int]] = defaultdict(list)
    for number, slot in enumerate(group.slots):
        owned[slot.owner].append(number)
    members = state.members.get(group.name, {}).values()
    facts_of = {member.session: facts(member.session) for member in members if member.session}
    furthest = max([group.progress or -1, *(f.report.progress for f in facts_of.values() if f)])
    preference = preferences(
        state,
        group,
        (
            Candidate(session=state.sessions[handle], report=f.report if f else NO_REPORT)
            for handle, f in facts_of.items()
            if handle in state.sessions and not (f and f.unusable)
        ),
        furthest,
    )
    moving_to = group.slots[0].release.to if group.slots and group.slots[0].release else ""
    messages = []
    for member in members:
        session = state.sessions.get(member.session)
        if session is None:
            messages.append(departed_member_to_proto(member))
            continue
        live = member_to_proto(member, session, owned.get(session.handle, []))
        member_facts = facts_of[session.handle]
        if member_facts is not None:
            _add_leader_facts(live, member_facts)
            if member_facts.diagnostics is not None:
                add_diagnostics(live, member_facts.diagnostics)
        report = member_facts.report if member_facts else NO_REPORT
        candidate = Candidate(session=session, report=report, load=len(live.slots))
        live.ineligible = why_ineligible(state, group.spec, candidate, furthest)
        if live.slots:
            slots = (group.slots[number] for number in live.slots)
            live.slot_state = slot_state(
                next(filter(owner_serves, slots), group.slots[live.slots[0]])
            ).value
        else:
            live.unfit = why_unfit(group, report) or (member_facts.unusable if member_facts else "")
            live.preference = preference.get(member.id, 0)
            awaited = member_facts is not None and member_facts.switchover_target
            live.switchover_target = awaited or member.id == moving_to
        messages.append(live)
    messages.sort(key=lambda member: (not member.slots, not member.role, member.id))
    return messages


def _add_leader_facts(message: types_pb2.Member, member_facts: SessionFacts) -> None:
    message.health = HEALTH[member_facts.report.health]
    message.detail = member_facts.report.detail
    if member_facts.report.progress >= 0:
        message.progress = member_facts.report.progress
    if replication := encode_replication(member_facts.report.replication):
        message.replication.CopyFrom(types_pb2.Replication(**replication))
    message.probe = member_facts.probe
    message.silent_for.CopyFrom(duration_to_proto(member_facts.silent_ms))
    message.lease_left.CopyFrom(duration_to_proto(member_facts.lease_left_ms))
