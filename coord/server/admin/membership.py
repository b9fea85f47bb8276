"""Nodes come and go: what operators ask for, and what the leader then does by itself.

Adding one takes two entries. The first makes the node a learner, the second a voter, as soon as it
has caught up. Nobody waits for the second: whoever leads looks after it, so it makes no difference
if the node that was asked is gone by then.
"""

# ruff: noqa: N802 -- rpcs are named as in the .proto files

import asyncio
import logging
from collections.abc import Awaitable, Callable
from dataclasses import replace
from math import ceil
from typing import Any, Final, TypeVar

from coord.api.v1 import admin_pb2
from coord.core.commands import SetNodes
from coord.core.ids import NodeName
from coord.core.nodes import Node, NodeRole, Roster, why_invalid_change
from coord.errors import (
    AlreadyExists,
    Conflict,
    CoordError,
    InvalidArgument,
    NotFound,
    OutcomeUnknown,
    Rejected,
    Unavailable,
    cause_text,
    rejected_at,
    settles_request,
)
from coord.node.port import Coordinator
from coord.server.admin.node_status import SILENT_MS
from coord.server.admin.submit import Wishes
from coord.server.rpc.dispatch import Call
from coord.server.rpc.headers import Headers
from coord.store.v1 import peer_pb2
from coord.wire.addresses import split_address
from coord.wire.api import check_name, check_text

log = logging.getLogger("coord.server.membership")

T = TypeVar("T")

LOOK_S: Final = 0.25
"""A learner that has caught up votes so soon."""
AGAIN_S: Final = 0.05
"""Until a change that must wait for another one is tried again."""
BEHIND_MAX: Final = 500
"""Entries. A busy cluster is always a few ahead of each node; the engine judges anew."""
LEVELS_NEEDED: Final = 2
"""Older nodes know no lists of nodes."""


class Membership:
    def __init__(self, coordinator: Coordinator, headers: Headers, wishes: Wishes) -> None:
        self._coordinator = coordinator
        self._headers = headers
        self._wishes = wishes

    # ---- what operators ask for ----

    async def AddNode(
        self, request: admin_pb2.AddNodeRequest, call: Call
    ) -> admin_pb2.AddNodeResponse:
        check_name("node", request.name)
        name = NodeName(request.name)

        def new(roster: Roster) -> Roster:
            known = roster.node(name)
            if known is not None and not request.replace:
                raise AlreadyExists(
                    f"there is a node '{name}' already; if it lost its disk: coordctl node replace "
                    f"{name}"
                )
            if known is None and request.replace:
                raise _unknown(name, roster)
            return roster.with_node(_described(request, known or Node(name=name)))

        what = "node replace" if request.replace else "node add"
        await self._change(what, name, new, request, call)
        return admin_pb2.AddNodeResponse(header=self._headers.now(), epoch=self._epoch)

    async def RemoveNode(
        self, request: admin_pb2.RemoveNodeRequest, call: Call
    ) -> admin_pb2.RemoveNodeResponse | bytes:
        name = NodeName(request.name)

        def new(roster: Roster) -> Roster:
            if roster.node(name) is None:
                raise _unknown(name, roster)
            return roster.without_node(name)

        if name == self._coordinator.name and not request.dry_run:
            return await self._hand_over(request, call)
        await self._change("node remove", name, new, request, call)
        return admin_pb2.RemoveNodeResponse(header=self._headers.now(), epoch=self._epoch)

    @property
    def _epoch(self) -> int:
        return self._coordinator.state.roster.epoch

    async def _change(
        self,
        what: str,
        name: NodeName,
        new: Callable[[Roster], Roster],
        request: Any,
        call: Call,
    ) -> None:
        """Again and again, until the change before it is everywhere."""
        stamp = self._wishes.stamp(what, request, call)

        async def attempt(timeout_ms: int) -> None:
            known = self._coordinator.state.requests.get(stamp["request_id"])
            if known is not None:
                if known.error:
                    raise rejected_at(known.index, known.error, known.message)
                return
            roster = new(self._known())
            if why := why_invalid_change(self._coordinator.roster, roster):
                raise Conflict(why)
            command = SetNodes(roster=roster, action=what, target=name, **stamp)
            limited = replace(call, timeout_ms=timeout_ms)
            await self._wishes.do(command, limited, dry_run=request.dry_run)

        await _retry(f"{what} {name}", attempt, call.timeout_ms)

    def _known(self) -> Roster:
        """The present list, with what nodes have said about themselves. Raises Conflict."""
        roster, reports = self._coordinator.roster, self._reports()
        old = [name for name, told in reports.items() if told.feature_level < LEVELS_NEEDED]
        if old:
            raise Conflict(
                f"{', '.join(sorted(old))} cannot follow such a change: upgrade every node first"
            )
        nodes = tuple(
            replace(node, incarnation=node.incarnation or reports[node.name].incarnation)
            if node.name in reports
            else node
            for node in roster.nodes
        )
        return replace(roster, nodes=nodes, level=max(LEVELS_NEEDED, roster.level))

    def _reports(self) -> dict[NodeName, peer_pb2.NodeReport]:
        """Of those that are there. An older one may be of a node that had the same name before."""
        silent_ms = self._coordinator.nodes_silent_ms()
        return {
            NodeName(report.node): report
            for report in self._coordinator.nodes()
            if 0 <= silent_ms.get(NodeName(report.node), -1) <= SILENT_MS
        }

    async def _hand_over(self, request: admin_pb2.RemoveNodeRequest, call: Call) -> bytes:
        """Has another node lead, and remove this one."""
        coordinator = self._coordinator
        if len(coordinator.roster.voters) < 2:
            raise Conflict(f"'{coordinator.name}' is the last voting node and cannot go")

        async def attempt(timeout_ms: int) -> bytes:
            coordinator.transfer_leadership(None)
            if coordinator.header().leader in (None, coordinator.name):
                raise Unavailable("it leads the cluster, and no other node has taken over")
            try:
                async with asyncio.timeout(timeout_ms / 1000):
                    return await coordinator.call_leader(
                        "RemoveNode", request.SerializeToString(), actor=call.actor
                    )
            except TimeoutError:
                raise OutcomeUnknown("the new leader did not answer in time") from None

        return await _retry(f"node remove {coordinator.name}", attempt, call.timeout_ms)

    # ---- what the leader does by itself ----

    async def run(self) -> None:
        """Lets learners vote that have caught up. Until cancelled."""
        while True:
            await asyncio.sleep(LOOK_S)
            if not self._coordinator.leading:
                continue
            for node in self._coordinator.state.roster.nodes:
                if node.role is NodeRole.LEARNER:
                    await self._promote(node)

    async def _promote(self, node: Node) -> None:
        report = self._reports().get(node.name)
        status = self._coordinator.status()
        match = next((p.match_index for p in status.peers if p.name == node.name), 0)
        if report is None or match + BEHIND_MAX < status.commit_index:
            return
        roster = self._coordinator.roster
        once = admin_pb2.AddNodeRequest(request_id=f"{node.name}/{roster.epoch}")
        command = SetNodes(
            **self._wishes.stamp("promote", once, Call()),
            roster=roster.with_voter(node.name, report.incarnation),
            action="node votes",
            target=node.name,
        )
        try:
            await self._coordinator.submit(command)
        except CoordError as error:
            log.info("a learner cannot vote yet", extra={"node": node.name, "why": error.message})


async def _retry(what: str, attempt: Callable[[int], Awaitable[T]], timeout_ms: int) -> T:
    """Repeats `attempt`, which gets the time left in ms, while the cluster is unavailable."""
    loop = asyncio.get_running_loop()
    deadline = loop.time() + timeout_ms / 1000
    in_doubt, why = False, "timed out"
    while (left_s := deadline - loop.time()) > 0:
        try:
            return await attempt(ceil(left_s * 1000))
        except Rejected as error:
            if not in_doubt or settles_request(error):
                raise
            why = cause_text(error)
            break
        except (Unavailable, OutcomeUnknown) as error:
            in_doubt |= isinstance(error, OutcomeUnknown)
            why = cause_text(error)
        log.info("a change of nodes waits", extra={"why": why})
        await asyncio.sleep(min(AGAIN_S, deadline - loop.time()))
    if in_doubt:
        raise OutcomeUnknown(f"{what} may have happened: {why}; see: coordctl node list")
    raise Unavailable(f"{what}: {why}; nothing was changed; see: coordctl node list")


def _unknown(name: str, roster: Roster) -> NotFound:
    known = ", ".join(sorted(node.name for node in roster.nodes))
    return NotFound(f"there is no node '{name[:100]}' (nodes: {known})")


def _described(request: admin_pb2.AddNodeRequest, known: Node) -> Node:
    """What was asked for; for the rest, what was known. Raises InvalidArgument."""
    fields = {field: getattr(request, field) or getattr(known, field) for field in _PLACES}
    for field, address in fields.items():
        check_text(field, address)
        try:
            split_address(address)
        except ValueError:
            raise InvalidArgument(
                f"{field} must be host:port, not '{address[:100]}'", field=field
            ) from None
    check_text("zone", request.zone)
    role = NodeRole.OBSERVER if request.observer else NodeRole.LEARNER
    return Node(
        name=known.name,
        role=role,
        zone=request.zone or known.zone,
        peer=fields["peer"],
        api=fields["api"],
        http=fields["http"],
    )


_PLACES: Final = ("peer", "api", "http")
