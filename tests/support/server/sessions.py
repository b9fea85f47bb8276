"""A node with members' sessions, called without gRPC."""

from contextlib import contextmanager

from coord.api.v1 import member_pb2 as pb
from coord.config.access import Role
from coord.core.commands import Ending, Transfer
from coord.core.state import Cause
from coord.server.member import sessions
from coord.server.rpc.auth import CALLER, ApiCaller
from tests.support.server.one_node import OneNode, RandomSource

UNKNOWN = b"?" * 16


@contextmanager
def called_by(identity, *groups, role=Role.MEMBER):
    token = CALLER.set(ApiCaller(identity, role, frozenset(groups)))
    try:
        yield
    finally:
        CALLER.reset(token)


class Node(OneNode):
    """Records what it is asked, and can lag until a read barrier."""

    def __init__(self):
        super().__init__()
        self.create("g")
        self.rng = RandomSource()
        self.commands = sessions.SessionCommands(self, self.rng)
        self.submitted, self.timeouts_ms, self._current = [], [], None

    async def submit(self, command, *, timeout_ms=None):
        self.submitted.append(command)
        self.timeouts_ms.append(timeout_ms)
        return await super().submit(command)

    @contextmanager
    def lagging(self):
        """The node sees the changes of the block only after a read barrier."""
        old = self.state.copy()
        yield
        self.state, self._current = old, self.state

    async def read_barrier(self, *, timeout_ms=5000):
        self.timeouts_ms.append(timeout_ms)
        self.state, self._current = self._current or self.state, None
        await super().read_barrier()

    async def open(self, member="a", group="g", **fields):
        return await self.commands.open(pb.Open(group=group, member=member, **fields), 700)

    def end(self, session):
        self.apply(Transfer(endings=(Ending(handle=session.handle, cause=Cause.CLOSED),)))

    async def release(self, session, *pairs):
        slot_terms = [pb.SlotTerm(slot=slot, term=term) for slot, term in pairs]
        await self.commands.release(pb.Released(session_id=session.id, slot_terms=slot_terms))

    async def heirs(self, term=1, slot=0, group="g", **fields):
        request = pb.HeirsRequest(group=group, slot_term={"slot": slot, "term": term}, **fields)
        return await self.commands.exchange_heirs(request)


REGISTRATION = {"incarnation": "boot", "address": "host:1", "certificate": b"der"}
