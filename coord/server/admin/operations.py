"""What operators do: each rpc becomes one command, and the state machine's answer is the answer."""

# ruff: noqa: N802 -- rpcs are named as in the .proto files

import asyncio
from collections import Counter
from typing import Any, Final

from coord.api.v1 import admin_pb2, types_pb2
from coord.core.commands import (
    DeleteGroup,
    Note,
    PutGroup,
    RemoveMember,
    SetDrain,
    SetPause,
)
from coord.core.ids import NOBODY, GroupName, LogIndex, MemberId, NodeName, SlotIndex, WallMs
from coord.core.planning.explain import explain
from coord.core.spec import SLOTS_MAX
from coord.core.state import Transition
from coord.errors import Conflict, InvalidArgument, NotFound
from coord.node.port import Coordinator
from coord.ports import Clock
from coord.server.admin.drills import Drills
from coord.server.admin.queries import Overview, group_named
from coord.server.admin.submit import Wishes
from coord.server.admin.switchover import run_failover, run_switchover
from coord.server.rpc.dispatch import Call
from coord.server.rpc.headers import Headers
from coord.wire.api import (
    check_name,
    check_text,
    duration_from_proto,
    spec_from_proto,
    transition_to_proto,
)

ACKNOWLEDGED_WITHIN_MS: Final = 2_000
"""A hand-over's answer waits so long for the new owner's word, to tell the whole delay."""
MOVING_TOLD: Final = 200
CLUSTER_SLOTS_MAX: Final = 200_000
"""Of all groups together: every node keeps them in memory and writes them to each snapshot."""
DRAINED_PLACES_MAX: Final = 1_000
"""Zones and regions. A drain stays after the last member has left its place."""


class Operations:
    def __init__(
        self,
        coordinator: Coordinator,
        headers: Headers,
        overview: Overview,
        wishes: Wishes,
        drills: Drills,
        *,
        clock: Clock,
    ) -> None:
        self._coordinator = coordinator
        self._headers = headers
        self._overview = overview
        self._clock = clock
        self._wishes = wishes
        self._drills = drills
        self._slots_pending = 0
        """Slots that this node's requests in progress will add."""

    # ---- groups ----

    async def CreateGroup(
        self, request: admin_pb2.CreateGroupRequest, call: Call
    ) -> admin_pb2.CreateGroupResponse:
        check_name("group", request.name)
        group = await self._put(request, 0, "create", call)
        return admin_pb2.CreateGroupResponse(header=self._headers.now(), group=group)

    async def UpdateGroup(
        self, request: admin_pb2.UpdateGroupRequest, call: Call
    ) -> admin_pb2.UpdateGroupResponse:
        if not request.generation:
            raise InvalidArgument(
                "an update names the generation that it read (GetGroup tells it), so that two "
                "operators do not undo each other's changes",
                field="generation",
            )
        group = await self._put(request, request.generation, "update", call)
        return admin_pb2.UpdateGroupResponse(header=self._headers.now(), group=group)

    async def _put(self, request: Any, generation: int, what: str, call: Call) -> types_pb2.Group:
        command = PutGroup(
            name=GroupName(request.name),
            spec=spec_from_proto(request.spec),
            generation=generation,
            **self._wishes.stamp(what, request, call),
        )
        added = self._check_growth(command)
        self._slots_pending += added
        try:
            state = await self._wishes.do(command, call, dry_run=request.dry_run)
        finally:
            self._slots_pending -= added
        return self._overview.group(group_named(state, request.name))

    def _check_growth(self, command: PutGroup) -> int:
        """How many slots the command adds. Raises Conflict if the cluster has no room for them."""
        groups = self._coordinator.state.groups
        known = groups.get(command.name)
        added = command.spec.slots - (len(known.slots) if known else 0)
        if added <= 0 or command.spec.slots > SLOTS_MAX:  # The state machine refuses the latter.
            return 0
        total = sum(len(group.slots) for group in groups.values()) + self._slots_pending
        if total + added > CLUSTER_SLOTS_MAX:
            raise Conflict(
                f"the cluster has {total} slots and holds at most {CLUSTER_SLOTS_MAX}; ask for "
                f"fewer, or shrink or delete another group"
            )
        return added

    async def DeleteGroup(
        self, request: admin_pb2.DeleteGroupRequest, call: Call
    ) -> admin_pb2.DeleteGroupResponse:
        command = DeleteGroup(
            name=GroupName(request.name), **self._wishes.stamp("delete", request, call)
        )
        await self._wishes.do(command, call, dry_run=request.dry_run)
        return admin_pb2.DeleteGroupResponse(header=self._headers.now())

    async def Pause(self, request: admin_pb2.PauseRequest, call: Call) -> admin_pb2.PauseResponse:
        check_text("reason", request.reason)
        until_ms = 0
        if request.HasField("duration"):
            until_ms = self._clock.wall_ms() + duration_from_proto(request.duration)
        command = SetPause(
            group=GroupName(request.group),
            paused=True,
            reason=request.reason,
            until_ms=WallMs(until_ms),
            **self._wishes.stamp("pause", request, call),
        )
        await self._wishes.do(command, call, dry_run=request.dry_run)
        return admin_pb2.PauseResponse(header=self._headers.now())

    async def Resume(
        self, request: admin_pb2.ResumeRequest, call: Call
    ) -> admin_pb2.ResumeResponse:
        command = SetPause(
            group=GroupName(request.group),
            paused=False,
            **self._wishes.stamp("resume", request, call),
        )
        await self._wishes.do(command, call, dry_run=request.dry_run)
        return admin_pb2.ResumeResponse(header=self._headers.now())

    # ---- members ----

    async def Drain(self, request: admin_pb2.DrainRequest, call: Call) -> admin_pb2.DrainResponse:
        check_text("reason", request.reason)
        command = self._drained(request, call, drained=True, reason=request.reason)
        leaving = self._leaving(request)
        await self._wishes.do(command, call, dry_run=request.dry_run)
        moving = [
            f"{one.group}: {one.member} -> {one.to or 'nobody is fit: it stays until somebody is'}"
            for one in leaving[:MOVING_TOLD]
        ]
        if len(leaving) > MOVING_TOLD:
            moving.append(f"and {len(leaving) - MOVING_TOLD} more")
        return admin_pb2.DrainResponse(header=self._headers.now(), moving=moving, leaving=leaving)

    async def Undrain(
        self, request: admin_pb2.UndrainRequest, call: Call
    ) -> admin_pb2.UndrainResponse:
        command = self._drained(request, call, drained=False)
        await self._wishes.do(command, call, dry_run=request.dry_run)
        return admin_pb2.UndrainResponse(header=self._headers.now())

    def _drained(self, request: Any, call: Call, *, drained: bool, reason: str = "") -> SetDrain:
        """Exactly one of: group and member, a zone, a region. Raises InvalidArgument, NotFound."""
        asked = [bool(request.group or request.member), bool(request.zone), bool(request.region)]
        if sum(asked) != 1 or bool(request.group) != bool(request.member):
            raise InvalidArgument("name either a group and a member, or a zone, or a region")
        stamp = self._wishes.stamp("drain" if drained else "undrain", request, call)
        if request.group:
            return SetDrain(
                group=GroupName(request.group),
                member=MemberId(request.member),
                drained=drained,
                reason=reason,
                **stamp,
            )
        kind, name = ("zone", request.zone) if request.zone else ("region", request.region)
        check_name(kind, name)
        state = self._coordinator.state
        places = {getattr(session, kind) for session in state.sessions.values()} - {""}
        repeated = stamp["request_id"] in state.requests
        if drained and name not in places and not repeated:
            known = ", ".join(sorted(places)[:8]) or "none"
            raise NotFound(f"no live member is in {kind} '{name}' (there are: {known})")
        place = f"{kind}:{name}"
        full = len(state.closed_places) >= DRAINED_PLACES_MAX
        if drained and full and place not in state.closed_places and not repeated:
            raise Conflict(
                f"{DRAINED_PLACES_MAX} zones and regions are drained, the limit; undrain those "
                f"that are no longer in use"
            )
        return SetDrain(place=place, drained=drained, reason=reason, **stamp)

    def _leaving(self, request: admin_pb2.DrainRequest) -> list[admin_pb2.Departure]:
        """Which owners have to hand over, and to whom as things are."""
        state = self._coordinator.state
        if request.group:
            groups = [group_named(state, request.group)]
        else:
            groups = [state.groups[name] for name in sorted(state.groups)]
        lost = request.member or (
            f"zone {request.zone}" if request.zone else f"region {request.region}"
        )
        leaving: list[admin_pb2.Departure] = []
        for group in groups:
            owners = Counter(slot.owner for slot in group.slots if slot.owner != NOBODY)
            hit = {
                owner.member: slots
                for owner, slots in ((state.sessions[handle], n) for handle, n in owners.items())
                if request.member == owner.member
                or (request.zone and request.zone == owner.zone)
                or (request.region and request.region == owner.region)
            }
            if hit:
                # Not its successor after a crash: an operator's word moves manual groups, too.
                verdicts = explain(
                    self._coordinator.leader_view(), group.name, f"lose {lost}"
                ).verdicts
                to = next((verdict.member for verdict in verdicts if verdict.accepted), "")
                leaving += [
                    admin_pb2.Departure(group=group.name, member=member, slots=hit[member], to=to)
                    for member in sorted(hit)
                ]
        return leaving

    async def RemoveMember(
        self, request: admin_pb2.RemoveMemberRequest, call: Call
    ) -> admin_pb2.RemoveMemberResponse:
        command = RemoveMember(
            group=GroupName(request.group),
            member=MemberId(request.member),
            **self._wishes.stamp("remove", request, call),
        )
        await self._wishes.do(command, call, dry_run=request.dry_run)
        return admin_pb2.RemoveMemberResponse(header=self._headers.now())

    # ---- primaries ----

    async def Switchover(
        self, request: admin_pb2.SwitchoverRequest, call: Call
    ) -> admin_pb2.SwitchoverResponse:
        check_text("reason", request.reason)
        stamp = self._wishes.stamp("switchover", request, call)
        index = await run_switchover(
            self._coordinator,
            GroupName(request.group),
            SlotIndex(request.slot),
            request.to,
            reason=request.reason,
            actor=call.actor,
            request_id=stamp["request_id"],
            timeout_ms=call.timeout_ms,
            dry_run=request.dry_run,
        )
        response = admin_pb2.SwitchoverResponse(header=self._headers.now())
        transition = await self._acknowledged(GroupName(request.group), index)
        if transition is not None:
            response.transition.CopyFrom(transition_to_proto(transition))
        return response

    async def Failover(
        self, request: admin_pb2.FailoverRequest, call: Call
    ) -> admin_pb2.FailoverResponse:
        check_text("reason", request.reason)
        if not request.to:
            raise InvalidArgument(
                "a failover by hand names its member; to let coord choose, use a switchover",
                field="to",
            )
        stamp = self._wishes.stamp("failover", request, call)
        index, losses = await run_failover(
            self._coordinator,
            GroupName(request.group),
            SlotIndex(request.slot),
            request.to,
            now=request.now,
            reason=request.reason,
            actor=call.actor,
            request_id=stamp["request_id"],
            timeout_ms=call.timeout_ms,
            dry_run=request.dry_run,
        )
        response = admin_pb2.FailoverResponse(header=self._headers.now(), losses=losses)
        transition = await self._acknowledged(GroupName(request.group), index)
        if transition is not None:
            response.transition.CopyFrom(transition_to_proto(transition))
        return response

    async def _acknowledged(self, group: GroupName, index: LogIndex) -> Transition | None:
        """The transition at `index`, with the new owner's word if that comes soon."""
        news = asyncio.Event()
        stop = self._coordinator.subscribe(lambda events: news.set())
        try:
            async with asyncio.timeout(ACKNOWLEDGED_WITHIN_MS / 1000):
                while True:
                    found = self._transition(group, index)
                    if index == 0 or (found is not None and found.acknowledged_ms):
                        return found
                    news.clear()
                    await news.wait()
        except TimeoutError:
            return self._transition(group, index)
        finally:
            stop()

    def _transition(self, group: GroupName, index: LogIndex) -> Transition | None:
        history = self._coordinator.state.history.get(group, ())
        return next((known for known in reversed(history) if known.index == index), None)

    async def RunDrill(
        self, request: admin_pb2.RunDrillRequest, call: Call
    ) -> admin_pb2.RunDrillResponse:
        request_id = self._wishes.stamp("drill", request, call)["request_id"]
        group = group_named(self._coordinator.state, request.group)
        kind = request.kind or "switchover"
        if request.dry_run:
            primary = self._drills.check(group, kind)
            drill = admin_pb2.Drill(
                group=group.name, kind=kind, detail=f"would hit {primary.member}"
            )
        else:
            drill = await self._drills.run_once(group, kind, call.actor, request_id)
        return admin_pb2.RunDrillResponse(header=self._headers.now(), drill=drill)

    # ---- nodes ----

    async def TransferLeadership(
        self, request: admin_pb2.TransferLeadershipRequest, call: Call
    ) -> admin_pb2.TransferLeadershipResponse:
        nodes = self._coordinator.nodes_silent_ms()
        if request.to and request.to not in nodes:
            raise NotFound(
                f"there is no node '{request.to[:100]}' (nodes: {', '.join(sorted(nodes))})"
            )
        command = Note(
            action="transfer leadership",
            target=request.to or "any node",
            outcome="asked",
            # Not one of the call's commands: an audit entry alone changes nothing.
            **self._wishes.stamp("transfer", request, Call(actor=call.actor)),
        )
        repeated = command.request_id in self._coordinator.state.requests
        await self._wishes.do(command, call, dry_run=request.dry_run)
        if request.dry_run or (repeated and request.to == self._coordinator.name):
            return admin_pb2.TransferLeadershipResponse(header=self._headers.now())
        if not self._coordinator.transfer_leadership(NodeName(request.to) if request.to else None):
            raise Conflict(
                f"{request.to or 'no other node'} cannot take over: it must be connected and "
                f"caught up; see: coordctl node list"
            )
        return admin_pb2.TransferLeadershipResponse(header=self._headers.now())
