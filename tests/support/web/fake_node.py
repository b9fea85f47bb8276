"""A fake coordinator and a fake AdminService whose state the tests control."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from copy import deepcopy
from dataclasses import dataclass, field, replace
from typing import Any

from google.protobuf.message import Message

from coord.api.v1 import admin_pb2, types_pb2
from coord.core.events import Event
from coord.core.ids import GroupName, Handle, LogIndex, MemberId, NodeName, SessionId, Term
from coord.core.nodes import Roster
from coord.core.state import Group, GroupSpec, Member, Session, Slot, State
from coord.engine.interface import EngineStatus, RaftRole
from coord.errors import NotFound, Unavailable
from coord.node.cluster_clock import ClusterClock
from coord.node.interface import Header, SessionFacts
from coord.store.v1 import peer_pb2
from coord.system import SystemClock
from tests.support.statuses import complete

NODES = (NodeName("n1"), NodeName("n2"), NodeName("n3"))


@dataclass
class FakeNode:
    """The part of `Coordinator` that the HTTP and DNS servers use."""

    name: NodeName = NodeName("n1")
    state: State = field(default_factory=State)
    roster: Roster = field(default_factory=Roster)
    leading: bool = True
    draining: bool = False
    at_rest: bool = False
    waiting_for: tuple[NodeName, ...] = ()
    silent_ms: dict[NodeName, int] = field(default_factory=lambda: dict.fromkeys(NODES, 0))
    reports: list[peer_pb2.NodeReport] = field(default_factory=list)
    leases_ms: dict[Handle, int] = field(default_factory=dict)
    unheard: set[str] = field(default_factory=set)
    engine: EngineStatus = field(
        default_factory=lambda: EngineStatus(
            role=RaftRole.LEADER,
            leader=NodeName("n1"),
            raft_term=4,
            last_index=LogIndex(10),
            commit_index=LogIndex(10),
            first_index=LogIndex(1),
            quorum=True,
        )
    )
    cluster_clock: ClusterClock = field(
        default_factory=lambda: ClusterClock(NODES[0], SystemClock())
    )
    listeners: list[Callable[[Sequence[Event]], None]] = field(default_factory=list)

    def header(self) -> Header:
        return Header(
            cluster_id="c1",
            node=self.name,
            applied_index=self.state.applied,
            raft_term=self.engine.raft_term,
            leader=self.engine.leader,
        )

    def status(self) -> EngineStatus:
        return self.engine

    def nodes(self) -> Sequence[peer_pb2.NodeReport]:
        return self.reports

    def waiting_nodes(self) -> Sequence[peer_pb2.NodeReport]:
        return []

    def nodes_silent_ms(self) -> dict[NodeName, int]:
        return self.silent_ms

    def is_at_rest(self) -> bool:
        return self.at_rest

    def since_quorum_ms(self) -> int:
        return self.silent_ms[NODES[1]]

    def is_unfit(self, session: Handle) -> bool:
        return False

    def is_unheard(self, session: Session) -> bool:
        return session.member in self.unheard

    def facts(self, session: Handle) -> SessionFacts | None:
        left_ms = self.leases_ms.get(session)
        return None if left_ms is None else SessionFacts(lease_left_ms=left_ms)

    async def read_barrier(self, *, timeout_ms: int = 5000, commits: bool = False) -> None:
        if not self.engine.quorum:
            raise Unavailable("no majority")

    def subscribe(self, listener: Callable[[Sequence[Event]], None]) -> Callable[[], None]:
        self.listeners.append(listener)

        def stop() -> None:
            with suppress(ValueError):
                self.listeners.remove(listener)

        return stop

    def emit(self, *events: Event) -> None:
        for listener in self.listeners:
            listener(events)

    def cut_off(self, for_ms: int) -> None:
        self.engine = replace(self.engine, quorum=False, role=RaftRole.CANDIDATE, leader=None)
        self.silent_ms = {name: 0 if name == self.name else for_ms for name in self.silent_ms}

    def rejoin(self) -> None:
        self.engine = replace(self.engine, quorum=True)
        self.silent_ms = dict.fromkeys(self.silent_ms, 0)

    def add_group(self, name: str, *members: str, owner: str = "", slots: int = 1) -> None:
        """A group with these live members; `owner` owns all its slots."""
        group = GroupName(name)
        self.state.members[group] = {}
        owning = Handle(0)
        for member in members:
            handle = Handle(len(self.state.sessions) + 1)
            self.state.sessions[handle] = Session(
                handle=handle,
                id=SessionId(bytes(16)),
                group=group,
                member=MemberId(member),
                address=f"{member}.example:9001",
                ttl_ms=3000,
            )
            record = Member(id=MemberId(member), session=handle)
            self.state.members[group][record.id] = record
            owning = handle if member == owner else owning
        self.state.groups[group] = Group(
            name=group,
            spec=GroupSpec(slots=slots),
            slots=(Slot(owner=owning, term=Term(7)),) * slots,
        )
        self.state.count_group(self.state.groups[group], 1)

    def change_slot(self, name: str, **fields: Any) -> None:
        """Changes slot 0 of the group."""
        group = self.state.groups[GroupName(name)]
        slots = (replace(group.slots[0], **fields), *group.slots[1:])
        self.state.groups[group.name] = replace(group, slots=slots)


class FakeApi:
    """Records requests and returns `responses[method]`; raises NotFound if there is none."""

    def __init__(self) -> None:
        self.requests: list[tuple[str, bytes]] = []
        self.actors: list[str] = []
        self.responses: dict[str, Message | Exception] = {
            "GetStatus": admin_pb2.GetStatusResponse(cluster_name="test", quorum=True),
            "ListTransitions": admin_pb2.ListTransitionsResponse(),
        }

    async def __call__(self, method: str, request: bytes, actor: str = "") -> bytes:
        self.requests.append((method, request))
        self.actors.append(actor)
        response = self.responses.get(method, NotFound("there is no such group"))
        if isinstance(response, Exception):
            raise response
        if method == "GetStatus":
            response = complete(deepcopy(response))
        return response.SerializeToString()

    def set_status(self, *groups: types_pb2.Group, **status: Any) -> None:
        """Set the response of GetStatus."""
        nodes = [types_pb2.Node(name=name, role="follower", http=f"{name}:7201") for name in NODES]
        self.responses["GetStatus"] = admin_pb2.GetStatusResponse(
            **{"cluster_name": "test", "quorum": True, "nodes": nodes, "groups": groups, **status}
        )
