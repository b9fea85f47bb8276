"""Raft membership changes: the AddNode and RemoveNode rpcs, and the promotion of learners.

Adding a node takes two log entries. The first makes it a learner, and the second makes it a voter
once it has caught up. AddNode waits only for the first. The current leader writes the second, so
the node that received the call need not stay up.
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
from coord.core.levels import MEMBERSHIP_LEVEL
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
from coord.net.addresses import WILDCARD_REMEDY, is_wildcard, split_host_port, validate_address
from coord.node.interface import Coordinator
from coord.server.admin.node_status import SILENT_MS
from coord.server.admin.submit import CommandSubmitter
from coord.server.node_list import recent_reports
from coord.server.rpc.dispatch import AdminCall
from coord.server.rpc.headers import Headers
from coord.system.polling import pause
from coord.system.timeouts import scaled
from coord.wire.api import check_name

log = logging.getLogger("coord.server.membership")

T = TypeVar("T")

PROMOTE_INTERVAL_S: Final = 0.5
"""How often the leader checks whether a learner has caught up."""
RETRY_INTERVAL_S: Final = 0.05
"""The pause before retrying a change that has to wait for the previous one."""
LAG_MAX: Final = 500
"""A learner this many entries behind counts as caught up, since on a busy cluster it always lags a
little. The engine checks again."""
_ADDRESS_FIELDS: Final = ("peer", "api", "http")


class MembershipHandlers:
    def __init__(
        self, coordinator: Coordinator, headers: Headers, submitter: CommandSubmitter
    ) -> None:
        self._coordinator = coordinator
        self._headers = headers
        self._submitter = submitter

    # ---- rpcs ----

    async def AddNode(
        self, request: admin_pb2.AddNodeRequest, call: AdminCall
    ) -> admin_pb2.AddNodeResponse:
        check_name("node", request.name)
        name = NodeName(request.name)

        def updated(roster: Roster) -> Roster:
            existing = roster.node(name)
            if existing is not None and not request.replace:
                error = AlreadyExists(
                    f"there is a node '{name}' already; if it lost its disk: coordctl node replace "
                    f"{name}",
                    epoch=roster.epoch,
                )
                if _describes(request, existing):
                    error.facts["unchanged"] = "true"
                raise error
            if existing is None and request.replace:
                raise _unknown_node_error(name, roster)
            return roster.with_node(_node_from_request(request, existing or Node(name=name)))

        action = "node replace" if request.replace else "node add"
        await self._change(action, name, updated, request, call)
        return admin_pb2.AddNodeResponse(header=self._headers.now(), epoch=self._epoch)

    async def RemoveNode(
        self, request: admin_pb2.RemoveNodeRequest, call: AdminCall
    ) -> admin_pb2.RemoveNodeResponse | bytes:
        name = NodeName(request.name)

        def updated(roster: Roster) -> Roster:
            if roster.node(name) is None:
                raise _unknown_node_error(name, roster)
            return roster.without_node(name)

        if name == self._coordinator.name and not request.dry_run:
            return await self._remove_self(request, call)
        await self._change("node remove", name, updated, request, call)
        return admin_pb2.RemoveNodeResponse(header=self._headers.now(), epoch=self._epoch)

    @property
    def _epoch(self) -> int:
        return self._coordinator.state.roster.epoch

    async def _change(
        self,
        action: str,
        name: NodeName,
        updated: Callable[[Roster], Roster],
        request: Any,
        call: AdminCall,
    ) -> None:
        """Submits a membership change, retrying while the previous one is still in progress."""
        common = self._submitter.common_fields(action, request, call)

        async def attempt(timeout_ms: int) -> None:
            existing = self._coordinator.state.requests.get(common["request_id"])
            if existing is not None:
                if existing.error:
                    raise rejected_at(existing.index, existing.error, existing.message)
                return
            roster = updated(self._current_roster())
            if why := why_invalid_change(self._coordinator.roster, roster):
                raise Conflict(why)
            command = SetNodes(roster=roster, action=action, target=name, **common)
            limited = replace(call, timeout_ms=timeout_ms)
            await self._submitter.submit(command, limited, dry_run=request.dry_run)

        await _retry(f"{action} {name}", attempt, call.timeout_ms)

    def _current_roster(self) -> Roster:
        """The current configuration, with the incarnations that nodes report."""
        roster, reports = (
            self._coordinator.roster,
            recent_reports(self._coordinator, scaled(SILENT_MS)),
        )
        nodes = tuple(
            replace(node, incarnation=node.incarnation or reports[node.name].incarnation)
            if node.name in reports
            else node
            for node in roster.nodes
        )
        return replace(roster, nodes=nodes, level=max(MEMBERSHIP_LEVEL, roster.level))

    async def _remove_self(self, request: admin_pb2.RemoveNodeRequest, call: AdminCall) -> bytes:
        """Transfers leadership, then asks the new leader to remove this node."""
        coordinator = self._coordinator
        if len(coordinator.roster.voters) < 2:
            raise Conflict(f"'{coordinator.name}' is the last voting node and cannot be removed")

        async def attempt(timeout_ms: int) -> bytes:
            coordinator.transfer_leadership(None)
            if coordinator.header().leader in (None, coordinator.name):
                raise Unavailable("it is the leader, and no other node has taken over")
            try:
                async with asyncio.timeout(timeout_ms / 1000):
                    return await coordinator.call_leader(
                        "RemoveNode", request.SerializeToString(), actor=call.actor
                    )
            except TimeoutError:
                raise OutcomeUnknown("the new leader did not answer in time") from None

        return await _retry(f"node remove {coordinator.name}", attempt, call.timeout_ms)

    # ---- promotion of learners ----

    async def run(self) -> None:
        """Promotes learners that have caught up, while this node leads. Runs until cancelled."""
        while True:
            await pause(scaled(PROMOTE_INTERVAL_S))
            if not self._coordinator.leading:
                continue
            for node in self._coordinator.state.roster.nodes:
                if node.role is NodeRole.LEARNER:
                    await self._promote(node)

    async def _promote(self, node: Node) -> None:
        report = recent_reports(self._coordinator, scaled(SILENT_MS)).get(node.name)
        status = self._coordinator.status()
        match = next((p.match_index for p in status.peers if p.name == node.name), 0)
        if report is None or match + LAG_MAX < status.commit_index:
            return
        roster = self._coordinator.roster
        request = admin_pb2.AddNodeRequest(request_id=f"{node.name}/{roster.epoch}")
        command = SetNodes(
            **self._submitter.common_fields("promote", request, AdminCall()),
            roster=roster.with_voter(node.name, report.incarnation),
            action="node votes",
            target=node.name,
        )
        try:
            await self._coordinator.submit(command)
        except CoordError as error:
            log.info(
                "could not promote a learner yet", extra={"node": node.name, "why": error.message}
            )


async def _retry(action: str, attempt: Callable[[int], Awaitable[T]], timeout_ms: int) -> T:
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
        log.info("retrying a membership change", extra={"why": why})
        await asyncio.sleep(min(RETRY_INTERVAL_S, deadline - loop.time()))
    if in_doubt:
        raise OutcomeUnknown(f"{action} may have happened: {why}; see: coordctl node list")
    raise Unavailable(f"{action}: {why}; nothing was changed; see: coordctl node list")


def _unknown_node_error(name: str, roster: Roster) -> NotFound:
    names = ", ".join(sorted(node.name for node in roster.nodes))
    return NotFound(f"there is no node '{name[:100]}' (nodes: {names})", epoch=roster.epoch)


def _describes(request: admin_pb2.AddNodeRequest, node: Node) -> bool:
    fields = (*_ADDRESS_FIELDS, "zone")
    same = all(getattr(request, field) in ("", getattr(node, field)) for field in fields)
    return same and request.observer == (node.role == NodeRole.OBSERVER)


def _node_from_request(request: admin_pb2.AddNodeRequest, existing: Node) -> Node:
    """The request's fields, with the existing node's for empty ones. Raises InvalidArgument."""
    fields = {
        field: getattr(request, field) or getattr(existing, field) for field in _ADDRESS_FIELDS
    }
    for field, address in fields.items():
        # Only what the request gives: a stored roster may have a wildcard.
        host, _ = split_host_port(getattr(request, field), keep_brackets=True)
        if is_wildcard(host):
            raise InvalidArgument(
                f"{field}: other hosts cannot connect to {host}; {WILDCARD_REMEDY} to its [[node]] "
                "section",
                field=field,
            )
        try:
            validate_address(address)
        except ValueError:
            raise InvalidArgument(
                f"{field} must be host:port, not '{address[:100]}'", field=field
            ) from None
    role = NodeRole.OBSERVER if request.observer else NodeRole.LEARNER
    return Node(
        name=existing.name,
        role=role,
        zone=request.zone or existing.zone,
        peer=fields["peer"],
        api=fields["api"],
        http=fields["http"],
    )
