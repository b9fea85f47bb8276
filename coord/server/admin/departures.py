"""Predicts which owners a drain moves, and to which members."""

import asyncio
from collections import Counter
from collections.abc import Collection

from coord.api.v1 import admin_pb2
from coord.core.commands import SetDrain
from coord.core.ids import SlotIndex
from coord.core.planning.assignment import rank_for
from coord.core.planning.ranking import why_unfit
from coord.core.planning.view import LeaderView
from coord.core.state import Group, Session
from coord.node.interface import Coordinator
from coord.server.admin.queries import find_group
from coord.server.rpc.steps import ITEMS_PER_STEP


async def predict_departures(
    coordinator: Coordinator, *drains: SetDrain
) -> list[admin_pb2.Departure]:
    """Sorted by group and member. Each group is read at one moment, and the node does other work in
    between. The drains are for one member, or all for places. Raises NotFound, NotLeader."""
    state, only = coordinator.state, drains[0].group
    names = [find_group(state, only).name] if only else sorted(state.groups)
    leaving: list[admin_pb2.Departure] = []
    view, items = coordinator.leader_view(), 0
    for name in names:
        if items >= ITEMS_PER_STEP:
            await asyncio.sleep(0)
            view, items = coordinator.leader_view(), 0
        if (group := view.state.groups.get(name)) is not None:
            leaving += _departures(view, group, drains)
            items += len(group.slots) + len(view.state.members.get(name, ()))
    return leaving


def _is_drained(session: Session, drain: SetDrain) -> bool:
    if drain.place:
        return drain.place in (f"zone:{session.zone}", f"region:{session.region}")
    return session.member == drain.member


def _departures(
    view: LeaderView, group: Group, drains: Collection[SetDrain]
) -> list[admin_pb2.Departure]:
    sessions = view.state.sessions_in(group.name)
    drained = {s.handle: s for s in sessions for drain in drains if _is_drained(s, drain)}
    slots = [SlotIndex(index) for index, slot in enumerate(group.slots) if slot.owner in drained]
    if not slots:
        return []
    # Ranked, not chosen as for a crash: a drain also moves manual groups.
    eligible = rank_for(view, group, slots, frozenset(drained)).eligible
    owners = Counter(slot.owner for slot in group.slots)
    successors = (
        one.session.member
        for one in eligible
        if not view.succession(one.session.handle).obstacle
        and (one.session.handle in owners or not (why_unfit(group, one.report) or one.unusable))
    )
    to = next(successors, "")
    return [
        admin_pb2.Departure(
            group=group.name,
            member=one.member,
            slots=owners[one.handle],
            to="" if one.lock else to,
            lock=one.lock,
        )
        for one in sorted(drained.values(), key=lambda one: one.member)
        if one.handle in owners
    ]
