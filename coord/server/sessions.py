"""What a member asks for, as commands: sessions begun, slots given up, sessions ended."""

import hashlib
from dataclasses import replace
from typing import Final

from coord.api.v1 import member_pb2
from coord.core.commands import Ending, Open, Release, SetHeirs, Transfer
from coord.core.ids import (
    NOBODY,
    GroupName,
    Handle,
    MemberId,
    SessionId,
    SlotIndex,
    Term,
    WallMs,
)
from coord.core.state import LINEAGE_LEVEL, Cause, Group, Lineage, Opening, Session
from coord.errors import InvalidArgument, NotFound, SessionLost
from coord.node.port import Coordinator
from coord.ports import Chance, Clock
from coord.server.access import calling
from coord.wire.api import SESSION_ID_BYTES, opening_from

RELEASE_PATIENCE_MS: Final = 30_000
"""A release waits out an election: the slot moves as soon as somebody leads again."""

HEIRS_PATIENCE_MS: Final = 5_000
"""Longer, and the owner's lease is over."""
HEIRS_MAX: Final = 100
LINEAGE_MAX_BYTES: Final = 256 << 10
"""Nobody waits for the disks of a hundred others."""


class Sessions:
    """Turns members' messages into commands and sees them through."""

    def __init__(self, coordinator: Coordinator, clock: Clock, chance: Chance) -> None:
        self._coordinator = coordinator
        self._clock = clock
        self._chance = chance

    def _now_ms(self) -> WallMs:
        return WallMs(self._clock.wall_ms())

    async def open(self, wish: member_pb2.Open, timeout_ms: int) -> Session | SessionId:
        """The session, or the id of the one that will begin when the member's last one has ended.

        A retry with the same request id gets the session of the first try. Raises Rejected,
        Unavailable, OutcomeUnknown.
        """
        calling().may_join(wish.group)
        opening = replace(
            opening_from(wish, SessionId(self._chance.token(SESSION_ID_BYTES))),
            identity=calling().identity,
        )
        # The request id is the member's own: another member's equal one must not get its session.
        wish_id = wish.request_id or self._chance.token(16).hex()
        command = Open(
            request_id=f"open/{opening.group}/{opening.member}/{wish_id}",
            opening=opening,
            at_ms=self._now_ms(),
        )
        outcome = await self._coordinator.submit(command, timeout_ms=timeout_ms)
        state = self._coordinator.state
        if outcome.handle != NOBODY:
            begun = state.sessions.get(outcome.handle)
        else:
            known = state.members.get(opening.group, {}).get(opening.member)
            if known and known.queued and _same_process(known.queued, opening):
                return known.queued.id
            begun = state.session_of(opening.group, opening.member)
            if begun and not _same_process(begun, opening):
                begun = None
        if begun is not None:
            calling().may_speak_for(begun.identity)
        else:
            raise SessionLost(
                f"the session that was opened for member '{opening.member}' of group "
                f"'{opening.group}' under this request id has ended; open with a new request id"
            )
        return begun

    async def release(self, told: member_pb2.Released) -> None:
        """The member has stopped work under these terms. Raises SessionLost, Unavailable, ..."""
        handle = await self._handle(SessionId(told.session_id))
        releases = [
            Release(handle=handle, slot=SlotIndex(given.slot), term=Term(given.term))
            for given in told.slot_terms
        ]
        await self._submit(Transfer(releases=tuple(releases)))

    async def close(self, session: SessionId) -> None:
        """The member has stopped work and leaves. Raises as `release`."""
        handle = await self._handle(session)
        await self._submit(Transfer(endings=(Ending(handle=handle, cause=Cause.CLOSED),)))

    async def witnessed(self, told: member_pb2.WitnessRequest) -> bool:
        """Ends the session whose member named this witness; False if there is none.

        The state holds only a digest of the secret, so nobody who can read it can play the witness.
        Raises Unavailable, OutcomeUnknown.
        """
        calling().may_join(told.group)
        group, member = GroupName(told.group), MemberId(told.member)
        witness = hashlib.sha256(told.secret).hexdigest()
        session = self._coordinator.state.session_of(group, member)
        if session is None or session.witness != witness:
            await self._coordinator.confirm()  # This node may lag.
            session = self._coordinator.state.session_of(group, member)
        if session is None or session.witness != witness:
            return False
        # Witnesses tell several nodes at once: one request id makes that one command.
        ending = Ending(handle=session.handle, cause=Cause.WITNESSED)
        command = Transfer(
            request_id=f"witness/{session.handle}", endings=(ending,), at_ms=self._now_ms()
        )
        await self._coordinator.submit(command, timeout_ms=RELEASE_PATIENCE_MS)
        return True

    @property
    def records_lineage(self) -> bool:
        return self._coordinator.state.feature_level >= LINEAGE_LEVEL

    async def heirs(self, told: member_pb2.HeirsRequest) -> Group:
        """Notes who may follow an owner, or (without a term) only looks. Raises NotFound, Conflict,
        Unavailable, OutcomeUnknown."""
        calling().may_join(told.group)
        name = GroupName(told.group)
        if len(told.heirs) > HEIRS_MAX or any(
            len(word) > 200 for word in (told.data, told.request_id, *told.heirs)
        ):
            raise InvalidArgument(f"at most {HEIRS_MAX} heirs, and 200 characters for each name")
        if told.lineage.ByteSize() > LINEAGE_MAX_BYTES:
            raise InvalidArgument(f"a lineage record has at most {LINEAGE_MAX_BYTES} bytes")
        if told.replaces_data and (not told.data or len(told.replaces_data) > 200):
            raise InvalidArgument("replaces_data needs data, and has at most 200 characters")
        if told.slot_term.term:
            if not self.records_lineage and (told.HasField("lineage") or told.replaces_data):
                await self._coordinator.confirm()  # This node may not have applied the level yet.
            lineage = Lineage(
                term=Term(told.slot_term.term),
                sequence=told.lineage.sequence,
                writer=told.lineage.writer,
                position=told.lineage.position,
                confirmed=told.lineage.confirmed,
                settled=tuple(told.lineage.settled),
            )
            command = SetHeirs(
                request_id=f"heirs/{name}/{told.request_id or self._chance.token(12).hex()}",
                group=name,
                slot=SlotIndex(told.slot_term.slot),
                term=Term(told.slot_term.term),
                data=told.data,
                heirs=tuple(MemberId(heir) for heir in told.heirs),
                lineage=lineage if self.records_lineage and told.HasField("lineage") else None,
                replaces_data=told.replaces_data if self.records_lineage else "",
            )
            await self._coordinator.submit(command, timeout_ms=HEIRS_PATIENCE_MS)
        else:
            await self._coordinator.confirm()
        group = self._coordinator.state.groups.get(name)
        if group is None:
            raise NotFound(f"there is no group '{told.group[:100]}'")
        return group

    async def _submit(self, transfer: Transfer) -> None:
        named = replace(
            transfer, request_id=f"member/{self._chance.token(12).hex()}", at_ms=self._now_ms()
        )
        await self._coordinator.submit(named, timeout_ms=RELEASE_PATIENCE_MS)

    async def _handle(self, session: SessionId) -> Handle:
        """The session's handle. This node may lag: others are asked before it is called unknown."""
        coordinator = self._coordinator
        if session not in coordinator.state.handles:
            await coordinator.confirm()
        handle = coordinator.state.handles.get(session)
        if handle is None:
            raise SessionLost("the session has ended already; nothing is left to give up")
        calling().may_speak_for(coordinator.state.sessions[handle].identity)
        return handle


def _same_process(known: Opening | Session, asking: Opening) -> bool:
    """Whether a session that had to wait for its predecessor is the asker's, who may have asked at
    another node before and got another id there. The request id is the same, or we were not here;
    the incarnation excludes a second process that knows the member's resume token as well."""
    if known.id == asking.id:
        return True
    return known.id != asking.resume and "" != known.incarnation == asking.incarnation
