"""The rpcs with which operators change groups, members and primaries.

Each becomes one command, and the state machine's result is the response.
"""

# ruff: noqa: N802 -- rpcs are named as in the .proto files

import asyncio
from typing import Any, Final

from coord.api.v1 import admin_pb2
from coord.core.capacity import CLUSTER_SLOTS_MAX
from coord.core.commands import (
    AddAuditEntry,
    DeleteGroup,
    EndWait,
    PutGroup,
    RemoveMember,
    SetDrain,
    SetPause,
)
from coord.core.ids import GroupName, LogIndex, MemberId, NodeName, SlotIndex, WallMs
from coord.core.planning import requests
from coord.core.spec import SLOTS_MAX
from coord.core.state import State, Transition
from coord.errors import AlreadyExists, Conflict, InvalidArgument, NotFound
from coord.node.interface import Coordinator
from coord.server.admin.departures import predict_departures
from coord.server.admin.drills import Drills
from coord.server.admin.places import for_each_spelling, warn_if_empty
from coord.server.admin.queries import Queries, find_group
from coord.server.admin.submit import CommandSubmitter
from coord.server.admin.successors import SuccessorCheck
from coord.server.admin.switchover import forced_losses, run_failover, run_switchover
from coord.server.rpc.dispatch import AdminCall
from coord.server.rpc.headers import Headers
from coord.wire.api import (
    check_name,
    duration_from_proto,
    spec_from_proto,
    transition_to_proto,
)

CONFIRMATION_TIMEOUT_MS: Final = 2_000
"""How long a switchover or failover waits for the new owner to confirm, so that its response can
report the total delay."""
MOVES_LISTED_MAX: Final = 200
NO_SUCCESSOR: Final = "no eligible member: it stays until there is one"
DRAINED_PLACES_MAX: Final = 1_000
"""Drained zones and regions. A drain remains after the last member there has left."""


class Operations:
    def __init__(
        self,
        coordinator: Coordinator,
        headers: Headers,
        queries: Queries,
        submitter: CommandSubmitter,
        drills: Drills,
    ) -> None:
        self._coordinator = coordinator
        self._headers = headers
        self._queries = queries
        self._submitter = submitter
        self._drills = drills
        self._slots_pending = 0
        """Slots that this node's requests in progress will add."""

    # ---- groups ----

    async def CreateGroup(
        self, request: admin_pb2.CreateGroupRequest, call: AdminCall
    ) -> admin_pb2.CreateGroupResponse:
        check_name("group", request.name)
        state = await self._put_group(request, 0, "create", call)
        group = self._queries.group_to_proto(find_group(state, request.name))
        return admin_pb2.CreateGroupResponse(header=self._headers.now(), group=group)

    async def UpdateGroup(
        self, request: admin_pb2.UpdateGroupRequest, call: AdminCall
    ) -> admin_pb2.UpdateGroupResponse:
        if not request.generation:
            raise InvalidArgument(
                "generation is required: send the one from GetGroup, so that concurrent updates do "
                "not overwrite each other",
                field="generation",
            )
        state = await self._put_group(request, request.generation, "update", call)
        group = self._queries.group_to_proto(find_group(state, request.name))
        header = self._headers.now()
        warnings = await SuccessorCheck(self._coordinator, call).after_settings(
            state, [GroupName(request.name)], dry_run=request.dry_run
        )
        return admin_pb2.UpdateGroupResponse(
            header=header, group=group, successor_warnings=warnings
        )

    async def _put_group(
        self, request: Any, generation: int, action: str, call: AdminCall
    ) -> State:
        command = PutGroup(
            name=GroupName(request.name),
            spec=spec_from_proto(request.spec, by_progress=not generation),
            generation=generation,
            **self._submitter.common_fields(action, request, call),
        )
        added = self._check_growth(command)
        self._slots_pending += added
        try:
            return await self._submitter.submit(command, call, dry_run=request.dry_run)
        except AlreadyExists as error:
            group = self._coordinator.state.groups.get(command.name)
            if group and not group.deleting:
                wanted = spec_from_proto(request.spec, by_progress=group.spec.by_progress)
                if wanted == group.spec:
                    error.facts["unchanged"] = "true"
            raise
        finally:
            self._slots_pending -= added

    def _check_growth(self, command: PutGroup) -> int:
        """How many slots the command adds. Raises Conflict above the cluster's limit."""
        groups = self._coordinator.state.groups
        existing = groups.get(command.name)
        added = command.spec.slots - (len(existing.slots) if existing else 0)
        if added <= 0 or command.spec.slots > SLOTS_MAX:  # The state machine refuses the latter.
            return 0
        total = sum(len(group.slots) for group in groups.values()) + self._slots_pending
        if total + added > CLUSTER_SLOTS_MAX:
            raise Conflict(
                f"the cluster has {total} slots and holds at most {CLUSTER_SLOTS_MAX}; request "
                f"fewer, or shrink or delete another group"
            )
        return added

    async def DeleteGroup(
        self, request: admin_pb2.DeleteGroupRequest, call: AdminCall
    ) -> admin_pb2.DeleteGroupResponse:
        command = DeleteGroup(
            name=GroupName(request.name), **self._submitter.common_fields("delete", request, call)
        )
        await self._submitter.submit(command, call, dry_run=request.dry_run)
        return admin_pb2.DeleteGroupResponse(header=self._headers.now())

    async def EndWait(
        self, request: admin_pb2.EndWaitRequest, call: AdminCall
    ) -> admin_pb2.EndWaitResponse:
        if bool(request.group) == request.restore:
            raise InvalidArgument("set either group or restore", field="group")
        common = self._submitter.common_fields("end-wait", request, call)
        command = EndWait(group=GroupName(request.group), reason=request.reason, **common)
        await self._submitter.submit(command, call, dry_run=request.dry_run)
        return admin_pb2.EndWaitResponse(header=self._headers.now())

    async def Pause(
        self, request: admin_pb2.PauseRequest, call: AdminCall
    ) -> admin_pb2.PauseResponse:
        common = self._submitter.common_fields("pause", request, call)
        until_ms = 0
        if request.HasField("duration"):
            until_ms = common["at_ms"] + duration_from_proto(request.duration)
        command = SetPause(
            group=GroupName(request.group),
            paused=True,
            reason=request.reason,
            until_ms=WallMs(until_ms),
            **common,
        )
        await self._submitter.submit(command, call, dry_run=request.dry_run)
        return admin_pb2.PauseResponse(header=self._headers.now())

    async def Resume(
        self, request: admin_pb2.ResumeRequest, call: AdminCall
    ) -> admin_pb2.ResumeResponse:
        command = SetPause(
            group=GroupName(request.group),
            paused=False,
            **self._submitter.common_fields("resume", request, call),
        )
        await self._submitter.submit(command, call, dry_run=request.dry_run)
        return admin_pb2.ResumeResponse(header=self._headers.now())

    # ---- members ----

    async def Drain(
        self, request: admin_pb2.DrainRequest, call: AdminCall
    ) -> admin_pb2.DrainResponse:
        warnings = warn_if_empty(self._coordinator.state, request)
        commands = [
            self._drain_command(one, call, drained=True, reason=request.reason)
            for one in for_each_spelling(self._coordinator.state, request)
        ]
        leaving = await predict_departures(self._coordinator, *commands)
        # Between two of them, the planner would move primaries to the place's other spelling.
        state = await self._submitter.submit_together(commands, call, dry_run=request.dry_run)
        names = {commands[0].group}
        if not request.group:
            places = {command.place for command in commands}
            names = {
                one.group
                for one in state.sessions.values()
                if f"zone:{one.zone}" in places or f"region:{one.region}" in places
            }
        warnings |= await SuccessorCheck(self._coordinator, call).after_change(state, sorted(names))
        moving = [
            f"{departure.group}: {departure.member} keeps the lock until it releases it"
            if departure.lock
            else f"{departure.group}: {departure.member} -> {departure.to or NO_SUCCESSOR}"
            for departure in leaving[:MOVES_LISTED_MAX]
        ]
        if len(leaving) > MOVES_LISTED_MAX:
            moving.append(f"and {len(leaving) - MOVES_LISTED_MAX} more")
        return admin_pb2.DrainResponse(
            header=self._headers.now(), moving=moving, leaving=leaving, successor_warnings=warnings
        )

    async def Undrain(
        self, request: admin_pb2.UndrainRequest, call: AdminCall
    ) -> admin_pb2.UndrainResponse:
        for one in for_each_spelling(self._coordinator.state, request):
            command = self._drain_command(one, call, drained=False)
            await self._submitter.submit(command, call, dry_run=request.dry_run)
        return admin_pb2.UndrainResponse(header=self._headers.now())

    def _drain_command(
        self, request: Any, call: AdminCall, *, drained: bool, reason: str = ""
    ) -> SetDrain:
        """The request must name exactly one of: a group and a member, a zone, a region. Raises
        InvalidArgument, Conflict."""
        targets = [bool(request.group or request.member), bool(request.zone), bool(request.region)]
        if sum(targets) != 1 or bool(request.group) != bool(request.member):
            raise InvalidArgument("name either a group and a member, or a zone, or a region")
        common = self._submitter.common_fields("drain" if drained else "undrain", request, call)
        if request.group:
            return SetDrain(
                group=GroupName(request.group),
                member=MemberId(request.member),
                drained=drained,
                reason=reason,
                **common,
            )
        kind, name = ("zone", request.zone) if request.zone else ("region", request.region)
        state = self._coordinator.state
        repeated = common["request_id"] in state.requests
        place = f"{kind}:{name}"
        full = len(state.drained_places) >= DRAINED_PLACES_MAX
        if drained and full and place not in state.drained_places and not repeated:
            raise Conflict(
                f"{DRAINED_PLACES_MAX} zones and regions are drained, the limit; undrain those "
                f"that are no longer in use"
            )
        return SetDrain(place=place, drained=drained, reason=reason, **common)

    async def RemoveMember(
        self, request: admin_pb2.RemoveMemberRequest, call: AdminCall
    ) -> admin_pb2.RemoveMemberResponse:
        command = RemoveMember(
            group=GroupName(request.group),
            member=MemberId(request.member),
            **self._submitter.common_fields("remove", request, call),
        )
        was_live = self._coordinator.state.session_of(command.group, command.member) is not None
        state = await self._submitter.submit(command, call, dry_run=request.dry_run)
        warnings = await SuccessorCheck(self._coordinator, call).after_change(
            state, [command.group], removed=command.member if was_live else ""
        )
        return admin_pb2.RemoveMemberResponse(
            header=self._headers.now(), successor_warnings=warnings
        )

    # ---- primaries ----

    async def Switchover(
        self, request: admin_pb2.SwitchoverRequest, call: AdminCall
    ) -> admin_pb2.SwitchoverResponse:
        common = self._submitter.common_fields("switchover", request, call)
        group, slot = GroupName(request.group), SlotIndex(request.slot)
        losses = forced_losses(self._coordinator, group, slot) if request.force else {}
        index = await run_switchover(
            self._coordinator,
            group,
            slot,
            request.to,
            reason=request.reason,
            actor=call.actor,
            request_id=common["request_id"],
            timeout_ms=call.timeout_ms,
            dry_run=request.dry_run,
            force=request.force,
        )
        response = admin_pb2.SwitchoverResponse(header=self._headers.now())
        if request.dry_run and common["request_id"] not in self._coordinator.state.requests:
            view = self._coordinator.leader_view()
            (move,) = requests.switchover(view, group, slot, request.to, force=request.force).asked
            old = view.state.groups[group].slots[move.slot].last_member
            response.transition.moves.add(slot=move.slot, old_owner=old, new_owner=move.to)
        elif (transition := await self._wait_for_confirmation(group, index)) is not None:
            response.transition.CopyFrom(transition_to_proto(transition))
        successors = (move.new_owner for move in response.transition.moves)
        response.losses.extend(losses[one] for one in successors if one in losses)
        for moved in response.transition.moves[:1]:
            check = SuccessorCheck(self._coordinator, call)
            response.successor_warnings.update(check.after_move(group, moved.new_owner))
        return response

    async def Failover(
        self, request: admin_pb2.FailoverRequest, call: AdminCall
    ) -> admin_pb2.FailoverResponse:
        if not request.to:
            raise InvalidArgument(
                "a manual failover needs a target member; to let coord choose, use a switchover",
                field="to",
            )
        common = self._submitter.common_fields("failover", request, call)
        index, losses = await run_failover(
            self._coordinator,
            GroupName(request.group),
            SlotIndex(request.slot),
            request.to,
            now=request.now,
            reason=request.reason,
            actor=call.actor,
            request_id=common["request_id"],
            timeout_ms=call.timeout_ms,
            dry_run=request.dry_run,
        )
        response = admin_pb2.FailoverResponse(header=self._headers.now(), losses=losses)
        transition = await self._wait_for_confirmation(GroupName(request.group), index)
        if transition is not None:
            response.transition.CopyFrom(transition_to_proto(transition))
        check = SuccessorCheck(self._coordinator, call)
        response.successor_warnings.update(check.after_move(GroupName(request.group), request.to))
        return response

    async def _wait_for_confirmation(self, group: GroupName, index: LogIndex) -> Transition | None:
        """The transition at `index`, after a short wait for the new owner's confirmation."""
        changed = asyncio.Event()
        unsubscribe = self._coordinator.subscribe(lambda events: changed.set())
        try:
            async with asyncio.timeout(CONFIRMATION_TIMEOUT_MS / 1000):
                while True:
                    found = self._find_transition(group, index)
                    if index == 0 or (found is not None and found.acknowledged_ms):
                        return found
                    changed.clear()
                    await changed.wait()
        except TimeoutError:
            return self._find_transition(group, index)
        finally:
            unsubscribe()

    def _find_transition(self, group: GroupName, index: LogIndex) -> Transition | None:
        history = self._coordinator.state.history.get(group, ())
        return next((entry for entry in reversed(history) if entry.index == index), None)

    async def RunDrill(
        self, request: admin_pb2.RunDrillRequest, call: AdminCall
    ) -> admin_pb2.RunDrillResponse:
        request_id = self._submitter.common_fields("drill", request, call)["request_id"]
        group = find_group(self._coordinator.state, request.group)
        kind = request.kind or "switchover"
        if request.dry_run:
            primary = self._drills.check(group, kind)
            drill = admin_pb2.Drill(
                group=group.name, kind=kind, detail=f"would fail over from {primary.member}"
            )
        else:
            drill = await self._drills.run_once(group, kind, call.actor, request_id)
        return admin_pb2.RunDrillResponse(header=self._headers.now(), drill=drill)

    # ---- nodes ----

    async def TransferLeadership(
        self, request: admin_pb2.TransferLeadershipRequest, call: AdminCall
    ) -> admin_pb2.TransferLeadershipResponse:
        nodes = self._coordinator.nodes_silent_ms()
        if request.to and request.to not in nodes:
            raise NotFound(
                f"there is no node '{request.to[:100]}' (nodes: {', '.join(sorted(nodes))})"
            )
        command = AddAuditEntry(
            action="transfer leadership",
            target=request.to or "any node",
            outcome="asked",
            # Not one of the call's commands: an audit entry alone changes nothing.
            **self._submitter.common_fields("transfer", request, AdminCall(actor=call.actor)),
        )
        await self._submitter.submit(command, call, dry_run=request.dry_run)
        if request.dry_run or request.to == self._coordinator.name:
            return admin_pb2.TransferLeadershipResponse(header=self._headers.now())
        if not self._coordinator.transfer_leadership(NodeName(request.to) if request.to else None):
            raise Conflict(
                f"{request.to or 'no other node'} cannot take over: it must be connected and "
                f"caught up; see: coordctl node list"
            )
        return admin_pb2.TransferLeadershipResponse(header=self._headers.now())
